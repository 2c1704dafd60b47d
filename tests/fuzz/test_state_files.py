"""Altered files of a run: each reader returns a value or raises its documented error, with bounded memory."""

from __future__ import annotations

import contextlib
import json
import os
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from fedjob.api import FederatedJob
from fedjob.api.config import read_server, read_site
from fedjob.api.limits import ANSWER_TEXT
from fedjob.base.text.formatting import count_text, metric_text, seconds_text
from fedjob.errors import ConfigError, StateError
from fedjob.jobfile import loads
from fedjob.local import processes
from fedjob.local.run import Run
from fedjob.local.scripts import Scripts
from fedjob.model.header import Header, read_header
from fedjob.server.state import checkpoint
from fedjob.telemetry.records import (
    LoggedValue,
    RoundRecord,
    Status,
    append,
    read_history,
    read_metrics,
    read_status,
    to_json,
)
from fedjob.trust.security import certificates
from harness.fuzz.bounds import allocating_at_most
from harness.fuzz.mutate import BOMBS, JSON, altered
from harness.fuzz.parsers import AUTHORITY, GOOD, NOW

EXAMPLES = int(os.environ.get("FUZZ_EXAMPLES", "8"))  # for longer runs: FUZZ_EXAMPLES=2000 pytest tests/fuzz
MULTIPLE, CONSTANT = 48, 1 << 20  # allowed bytes: for each byte of the file, and fixed
PYDANTIC = 512  # measured 390, as its errors keep the input; acceptable, as only fedjob writes these files
RECORD = to_json(RoundRecord(3, contributors=("a",), metrics={"m": 1.0}))


@dataclass(frozen=True)
class State:
    """A workflow's state."""

    round: int


def manifest() -> dict[str, Any]:
    return {"version": checkpoint.VERSION, "runningSeconds": 1.0, "plain": {"round": 1}, "trees": {}}


def job() -> FederatedJob:
    text = (Path(__file__).parents[1] / "unit" / "jobfile" / "ten-lines.yaml").read_text()
    return loads(text)


def resumed(path: Path) -> None:
    folder = path.parent
    (folder / "state").mkdir(exist_ok=True)
    (folder / "state" / "run.json").write_bytes(path.read_bytes())
    processes._prepare_resume(Run(job(), folder, folder, {}), Scripts())


def loaded(path: Path) -> None:
    (path.parent / "checkpoint.json").write_bytes(path.read_bytes())
    checkpoint.load(path.parent, State)


READERS: dict[str, tuple[Callable[[Path], object], type[Exception], Any]] = {
    "history": (read_history, ValueError, RECORD),
    "metrics": (read_metrics, ValueError, to_json(LoggedValue("a", 1, 2, "k", 0.5))),
    "status": (read_status, ValueError, to_json(Status())),
    "checkpoint": (loaded, StateError, manifest()),
    "run.json": (resumed, ConfigError, {"format": 1, "uid": "c0ffee", "attempt": 1, "keys": ""}),
    "server's configuration": (read_server, ConfigError, {"uid": "a", "attempt": 1, "trust_domain": "d"}),
    "site's configuration": (lambda path: read_site(str(path)), ConfigError, {"uid": "a", "attempt": 1, "sites": ["a"]}),
}  # fmt: skip


def read_or_refuse(name: str, path: Path, data: bytes) -> None:
    read, error, _ = READERS[name]
    path.write_bytes(data)
    multiple = PYDANTIC if "configuration" in name else MULTIPLE
    with allocating_at_most(CONSTANT + multiple * len(data)), contextlib.suppress(error):
        read(path)


@pytest.fixture(scope="module")
def path(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("state") / "file"


@pytest.mark.sample(16)
@pytest.mark.parametrize("ending", [b"", b"\n"], ids=["torn", "whole"])
@pytest.mark.parametrize("bomb", BOMBS)
@pytest.mark.parametrize("name", READERS)
def test_a_bomb_is_refused_within_bounds(name: str, bomb: str, ending: bytes, path: Path) -> None:
    read_or_refuse(name, path, BOMBS[bomb] + ending)


@pytest.mark.parametrize("name", READERS)
@settings(max_examples=EXAMPLES)
@given(data=st.data())
def test_any_json_is_read_or_rejected(name: str, path: Path, data: st.DataObject) -> None:
    document = data.draw(JSON | altered(READERS[name][2]))
    read_or_refuse(name, path, json.dumps(document).encode() + b"\n")


@pytest.mark.parametrize("name", READERS)
@settings(max_examples=EXAMPLES)
@given(data=st.binary(max_size=200))
def test_any_bytes_are_read_or_rejected(name: str, path: Path, data: bytes) -> None:
    read_or_refuse(name, path, data)


@pytest.mark.parametrize("bomb", BOMBS)
def test_a_line_can_be_appended_after_a_torn_one(bomb: str, path: Path) -> None:
    path.write_bytes(BOMBS[bomb][:-1])
    append(path, LoggedValue("a", 1, 2, "k", 0.5))
    assert read_metrics(path) == [LoggedValue("a", 1, 2, "k", 0.5)]


@settings(max_examples=EXAMPLES)
@given(JSON | altered(json.loads(Header().to_json())))
def test_the_header_of_an_update_is_read_or_rejected(document: Any) -> None:
    text = json.dumps(document)
    with allocating_at_most(CONSTANT + MULTIPLE * min(len(text), ANSWER_TEXT.value)):
        read_header(text)


@settings(max_examples=EXAMPLES)
@given(st.floats())
def test_every_number_can_be_formatted(value: float) -> None:
    assert all(text(value) for text in (seconds_text, count_text, metric_text))


@settings(max_examples=EXAMPLES)
@given(st.sampled_from(["key_pem", "cert_pem", "ca_pem"]), st.integers(0, 10_000), st.binary(max_size=4))
def test_altered_certificates_and_keys_give_a_list_of_problems(which: str, at: int, inserted: bytes) -> None:
    """`problems` returns a list for any content."""
    files = {name: getattr(GOOD, name) for name in ("key_pem", "cert_pem", "ca_pem")}
    pem = files[which]
    at %= len(pem)
    files[which] = pem[:at] + inserted + pem[at + len(inserted) :]
    assert isinstance(certificates.problems(certificates.Credentials(**files), NOW, AUTHORITY.site("a")), list)
