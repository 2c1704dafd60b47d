"""A client's audit log, on real files."""

from __future__ import annotations

import json
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from fedjob.api import config as configuration
from fedjob.api.config import AUDIT_VARIABLE, SiteConfig
from fedjob.api.limits import AUDIT_ENTRY
from fedjob.client.outbound.audit import ClientAudit
from fedjob.errors import AuditUnwritable
from fedjob.trust.audit import chain

CONFIG = SiteConfig(job="j", uid="u", attempt=1, trust_domain="d", site="a", sites=("a",), workflow={"type": "FedAvg"},
                    params_type="FULL", server="s:1", server_name="s", tls=Path(), work=Path(), server_lost_seconds=1)  # fmt: skip
IN_POD = CONFIG.model_copy(update={"log": "json"})
REQUIRED = IN_POD.model_copy(update={"require_audit": True})


@pytest.fixture
def file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv(AUDIT_VARIABLE, str(path := tmp_path / "audit" / "a.jsonl"))
    return path


def one_chain(lines: list[bytes]) -> list[chain.Entry]:
    entries = [chain.read(line) for line in lines]
    assert [entry.seq for entry in entries] == list(range(1, len(entries) + 1))
    assert [entry.previous for entry in entries] == ["", *(entry.hash for entry in entries[:-1])]
    return entries


def printed(capfd: pytest.CaptureFixture[str]) -> list[chain.Entry]:
    lines = (line for line in capfd.readouterr().err.splitlines() if line.startswith('{"audit"'))
    return [chain.entry_of(json.loads(line)["audit"]) for line in lines]


def test_threads_and_restarts_keep_one_chain(file: Path) -> None:
    audit = ClientAudit(CONFIG)
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda number: audit.record("release", round=number, digest=b"\1\2"), range(100)))
    ClientAudit(CONFIG).record("start")
    entries = one_chain(file.read_bytes().splitlines())
    assert sorted(entry.facts["round"] for entry in entries[:-1]) == list(range(100))
    assert entries[0].facts["digest"] == "0102"


@pytest.mark.integration
def test_a_process_and_its_replacement_keep_one_chain(file: Path, tmp_path: Path) -> None:
    configuration.write(tmp_path / "config.json", CONFIG)
    code = (
        "import sys; from fedjob.client.outbound.audit import ClientAudit; from fedjob.api.config import read_site\n"
        "audit = ClientAudit(read_site(sys.argv[1])); print(flush=True); input()\n"
        "for _ in range(500): audit.record('release')"
    )
    command = [sys.executable, "-c", code, str(tmp_path / "config.json")]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as other:
        other.stdout.readline()
        other.stdin.write(b"\n"), other.stdin.flush()
        audit = ClientAudit(CONFIG)
        for _ in range(500):
            audit.record("release")
    assert len(one_chain(file.read_bytes().splitlines())) == 1000


def test_a_write_that_was_cut_at_any_byte_is_dropped_and_recorded(file: Path) -> None:
    for event in ("start", "release"):
        ClientAudit(CONFIG).record(event)
    first, second = file.read_bytes().splitlines(keepends=True)
    zeros = [b"\0" * 100 + second[100:], b"\0" * 5000]  # of a file that grew before its blocks were written
    for rest in [*(second[:size] for size in range(1, len(second) - 1)), *zeros]:
        file.write_bytes(first + rest)
        ClientAudit(CONFIG).record("start")
        entries = one_chain(file.read_bytes().splitlines())
        assert [entry.event for entry in entries] == ["start", "torn", "start"]
        assert entries[1].facts["bytes"] == len(rest)
    file.write_bytes(first + second[:-1])
    ClientAudit(CONFIG).record("start")
    assert [entry.event for entry in one_chain(file.read_bytes().splitlines())] == ["start", "release", "start"]


def test_an_edited_last_entry_stays_in_the_file(file: Path) -> None:
    ClientAudit(CONFIG).record("release", round=1)
    file.write_bytes(edited := file.read_bytes().replace(b'"round":1', b'"round":2'))
    ClientAudit(CONFIG).record("start")
    assert file.read_bytes().startswith(edited)
    assert one_chain(file.read_bytes().splitlines()[1:])[0].event == "start"


def test_a_file_that_is_rotated_during_a_run_continues_its_chain(file: Path) -> None:
    audit = ClientAudit(CONFIG)
    audit.record("start")
    rotated = file.rename(file.with_suffix(".1"))
    audit.record("release")
    assert len(one_chain((rotated.read_bytes() + file.read_bytes()).splitlines())) == 2


def test_entries_are_bounded_whatever_the_facts(file: Path) -> None:
    audit = ClientAudit(CONFIG)
    for _ in range(3):
        audit.record("warning", text="\x1b\ud800\n" * 9999, many=["é" * 400] * 999, loss=float("nan"))
        audit.record("release", sites=["s" * 100] * 256)
    lines = file.read_bytes().splitlines()
    assert max(map(len, lines)) < AUDIT_ENTRY.value
    assert all(line.decode("ascii").isprintable() for line in lines)
    assert len(one_chain(lines)[-1].facts["sites"]) == 256


def test_a_pod_prints_what_it_stores(file: Path, capfd: pytest.CaptureFixture[str]) -> None:
    ClientAudit(REQUIRED).record("start")
    assert printed(capfd) == one_chain(file.read_bytes().splitlines())


def test_an_unwritable_log_stops_only_a_site_that_requires_it(
    file: Path, capfd: pytest.CaptureFixture[str], caplog: pytest.LogCaptureFixture
) -> None:
    file.mkdir(parents=True)
    with pytest.raises(AuditUnwritable, match=r"a\.jsonl: Is a directory.*audit\.claim"):
        ClientAudit(REQUIRED).record("release")
    audit = ClientAudit(IN_POD)
    audit.record("start")
    audit.record("release")
    assert [(entry.seq, entry.event) for entry in printed(capfd)] == [(1, "start"), (2, "release")]
    assert caplog.text.count("cannot write the audit log") == 1


def test_a_required_log_cannot_be_left_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv(AUDIT_VARIABLE, raising=False)
    with pytest.raises(AuditUnwritable, match="started without it"):
        ClientAudit(REQUIRED).record("release")
