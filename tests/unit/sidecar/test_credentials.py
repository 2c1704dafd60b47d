"""A destination's Secret and CA bundle, as administrators really create them."""

from __future__ import annotations

from pathlib import Path

import pytest

from fedjob.errors import ConfigError
from fedjob.sidecar.config import Destination, environment


def mounted(folder: Path, secret: dict[str, bytes], kind: str = "MLflow", **more: str) -> Destination:
    (folder / "a-secret").mkdir()
    for key, value in secret.items():
        (folder / "a-secret" / key).write_bytes(value)
    return Destination(kind, "digits", "research", "https://a.example", str(folder / "a"), "fj-tracking-a", **more)


@pytest.mark.parametrize("saved", [b"abc", b"abc\n", b"\xef\xbb\xbfabc\r\n"])
def test_a_token_loses_what_an_editor_has_added_and_other_keys_set_nothing(tmp_path: Path, saved: bytes) -> None:
    place = mounted(tmp_path, {"token": saved, "WANDB_BASE_URL": b"https://b.example"}, "WandB", entity="team")
    variables = {"WANDB_BASE_URL": "https://a.example", "WANDB_API_KEY": "abc", "WANDB_ENTITY": "team"}
    assert environment(place) == (variables, ["abc"])


@pytest.mark.parametrize(
    ("secret", "more", "message"),
    [
        ({}, {}, "no Secret fj-tracking-a with the key token, or username and password"),
        ({"MLFLOW_TRACKING_TOKEN": b"abc"}, {}, "with the key token"),
        ({"username": b"abc"}, {}, "username and password"),
        ({"token": "abc".encode("utf-16")}, {}, "key token of Secret fj-tracking-a: expected one line of UTF-8"),
        ({"token": b"abc\nabc"}, {}, "expected one line"),
        ({"token": b"abc" * 6000}, {}, "at most 16384 bytes"),
        ({"token": b"abc"}, {"ca_bundle": "company"}, "ConfigMap company"),
    ],
)
def test_an_unusable_secret_is_named_and_not_quoted(
    tmp_path: Path, secret: dict[str, bytes], more: dict[str, str], message: str
) -> None:
    with pytest.raises(ConfigError, match=message) as refused:
        environment(mounted(tmp_path, secret, **more))
    assert "abc" not in str(refused.value)
