"""Join codes survive terminals and mail programs, and damaged ones get one clear error."""

from __future__ import annotations

import base64
import contextlib
import json
import zlib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fedjob.errors import IdentityError
from fedjob.trust.security import join_code
from fedjob.trust.security.join_code import JoinCode

CODE = JoinCode("hospital-b", "hub.example:443", "hub.example", "-----BEGIN CERTIFICATE-----\nMII…\n", "s" * 43)


def test_a_code_survives_line_breaks_and_keeps_its_secret_out_of_logs() -> None:
    text = join_code.write(CODE)
    assert join_code.read(text) == CODE
    assert join_code.read(f"  {text}\r\n") == CODE
    assert join_code.read("\n".join(text[i : i + 40] for i in range(0, len(text), 40))) == CODE
    assert CODE.secret not in repr(CODE)
    assert CODE.secret not in text


def test_a_text_that_is_no_code_says_so() -> None:
    with pytest.raises(IdentityError, match=r"no join code: it must start with fedjob1\."):
        join_code.read("hospital-b")


@pytest.mark.parametrize(
    "fields",
    [
        {"site": "a"},
        {**vars(CODE), "more": "x"},
        {**vars(CODE), "site": ""},
        {**vars(CODE), "site": 7},
        [],
        {**vars(CODE), "ca_bundle": "x" * 100_000},
    ],
    ids=["missing", "unknown", "empty", "number", "list", "bomb"],
)
def test_damaged_codes_are_refused(fields: object) -> None:
    packed = base64.urlsafe_b64encode(zlib.compress(json.dumps(fields).encode())).decode()
    with pytest.raises(IdentityError, match="damaged"):
        join_code.read(f"fedjob1.{packed}")


@given(st.text(max_size=300), st.integers(0, 400))
def test_no_text_causes_another_error(text: str, cut: int) -> None:
    for candidate in (f"fedjob1.{text}", join_code.write(CODE)[:cut]):
        with contextlib.suppress(IdentityError):
            assert join_code.read(candidate) == CODE
