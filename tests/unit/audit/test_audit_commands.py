"""`fedjob audit` on files."""

from __future__ import annotations

import gzip
import json
import os
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner

from fedjob.base.text.last_error import last_error
from fedjob.cli.commands import app
from fedjob.telemetry.records import SiteStatus, Status, write_status
from fedjob.trust.audit import chain
from fedjob.trust.audit.logs import Logs

START = datetime(2030, 1, 1, tzinfo=UTC)


def made(head: chain.Head, *events: tuple[str, dict[str, Any]]) -> list[chain.Entry]:
    entries = []
    for event, facts in events:
        entries.append(chain.following(head, START + timedelta(days=head.seq % 100), event, facts))
        head = entries[-1].head
    return entries


ENTRIES = made(chain.Head("client/a/uid/1"), *(("release", {"job": "audit", "round": n, "é": "é"}) for n in range(5)))
LINES = [entry.line for entry in ENTRIES]
TEXT, HEAD = "".join(LINES), ENTRIES[-1].hash
REWRITTEN = [entry.line for entry in made(ENTRIES[1].head, *[("release", {})] * 3)]


@pytest.fixture
def audit(tmp_path: Path) -> Callable[..., Any]:
    """Run a subcommand on a file with some content."""

    def run(command: str, content: str | bytes | list[str], *words: str) -> Any:
        data = content if isinstance(content, bytes) else "".join(content).encode()
        (tmp_path / "a.jsonl").write_bytes(data)
        return CliRunner().invoke(app, ["audit", command, str(tmp_path / "a.jsonl"), *words], catch_exceptions=False)

    return run


@pytest.mark.parametrize(
    ("lines", "problem"),
    [
        ([TEXT.replace('"round":4', '"round":9')], "a.jsonl:5: entry 5 was changed"),
        ([TEXT.replace('"round":4', '"round":9,"round":4')], "a.jsonl:5: the entry has a field twice"),
        ([*LINES[:2], *LINES[3:]], "entry 3 is missing"),
        (LINES[2:], "entries 1 to 2 are missing"),
        ([LINES[1], LINES[0], *LINES[2:]], "a.jsonl:2: entry 1 is out of order"),
        ([*LINES, LINES[2]], "a.jsonl:6: entry 3 is out of order"),
        ([*LINES[:2], REWRITTEN[0], *LINES[3:]], "entry 4 does not follow entry 3"),
        ([*LINES, chain.read(REWRITTEN[0]).log_line], "entry 3 of client/a/uid/1 exists in two versions"),
        ([*LINES[:2], "x" * 200_000 + "\n", *LINES[2:]], "a.jsonl:3: the line is longer than any entry"),
        ([*LINES, LINES[0].replace('"format":1', '"format":2')], "version 2"),
        ([*LINES[:4], LINES[4].replace('"seq":5', '"seq":"5"')], "a.jsonl:5: the entry has no valid field seq"),
        ([*LINES, made(chain.Head("client/a/uid/2", 2**53), ("end", {}))[0].line], "no valid position"),
    ],
)
def test_damage_is_found_and_located(audit: Any, lines: list[str], problem: str) -> None:
    result = audit("verify", lines)
    assert (result.exit_code, problem in result.stderr) == (1, True), result.stderr


@pytest.mark.parametrize("lines", [LINES[:4], [TEXT[:-9]], [*LINES[:2], *REWRITTEN]])
def test_a_cut_or_rewritten_end_shows_only_against_a_head_or_an_anchor(
    audit: Any, tmp_path: Path, lines: list[str]
) -> None:
    alone = audit("verify", lines)
    assert (alone.exit_code, "without --head" in alone.stderr) == (0, True)
    assert audit("verify", lines, "--head", HEAD).exit_code == 1
    assert audit("verify", lines, "--head", ENTRIES[1].hash).exit_code == 0
    (anchor,) = made(chain.Head("operator/a/1"), ("anchor", {"head": vars(ENTRIES[-1].head)}))
    (operator := tmp_path / "operator.jsonl").write_text(anchor.line)
    assert "names entry 5" in audit("verify", lines, str(operator)).stderr
    assert "unnoticed in 1 of them" in audit("verify", LINES, str(operator), "--head", HEAD).stderr
    whole = json.loads(audit("verify", LINES, str(operator), "-ojson").stdout)
    assert (whole["intact"], [each["anchored"] for each in whole["chains"]]) == (True, [True, False])
    assert "1 anchor not checked" in audit("verify", anchor.line).stderr


def test_a_script_can_forge_neither_the_operators_entries_nor_the_fields_of_its_own() -> None:
    logs = Logs()
    logs.read("claim", [made(chain.Head("operator/a/1"), ("decision", {}))[0].line], stored=True, writer="client")
    assert (logs.chains, len(logs.problems)) == ({}, 1)
    with pytest.raises(ValueError, match="seq: reserved"):
        made(ENTRIES[-1].head, ("release", {"seq": 1}))


def test_an_archive_and_the_rest_verify_together_or_apart(audit: Any, tmp_path: Path) -> None:
    (archive := tmp_path / "archive").write_text(audit("show", LINES[:3], "-ojson").stdout)
    assert audit("verify", LINES[2:], str(archive), "--head", HEAD).exit_code == 0
    assert audit("verify", LINES[3:], "--after", ENTRIES[2].hash).exit_code == 0
    assert audit("verify", LINES[1:], "--after", ENTRIES[2].hash).exit_code == 0
    assert audit("verify", LINES[4:], "--after", ENTRIES[2].hash).exit_code == 1
    assert audit("verify", "", "--head", HEAD).exit_code == 1
    assert audit("verify", LINES, "--head", HEAD[:12]).exit_code == 2


@pytest.mark.parametrize(
    "content",
    [
        TEXT.replace("\n", "\r\n").encode("utf-8-sig"),
        TEXT.encode("utf-16"),
        gzip.compress(TEXT.encode()),
        TEXT.rstrip(),
        TEXT + "\n\n",
        [json.dumps(entry.document, sort_keys=True, ensure_ascii=False) + "\n" for entry in ENTRIES],
        [f'epoch 1 {{\n{{"format": 7}}\n[pod/a] 2030-01-01T00:00:00Z {{50%{entry.log_line}' for entry in ENTRIES],
        [json.dumps({"line": 1, "audit": entry.document}) + "\n" for entry in (*reversed(ENTRIES), ENTRIES[0])],
    ],
    ids=["Notepad", "PowerShell", "gzip", "no line end", "blank lines", "jq", "a pod's log", "a log system"],
)
def test_a_log_verifies_as_people_save_it(audit: Any, content: Any) -> None:
    result = audit("verify", content, "--head", HEAD.upper())
    assert (result.exit_code, result.stderr) == (0, "1 chain intact\n")


@pytest.mark.parametrize("content", ["", "kind: List\n", '{"round": 1}\n', b"\x89PNG\0", "[" * 50_000])
def test_another_file_is_not_called_intact(audit: Any, content: Any) -> None:
    result = audit("verify", content)
    assert (result.exit_code, result.stderr.startswith("no audit entries in ")) == (2, True)


def test_of_a_folder_of_runs_only_the_audit_logs_are_read(tmp_path: Path) -> None:
    (folder := tmp_path / "job-01" / "audit").mkdir(parents=True)
    (folder.parent / "history.jsonl").write_text("{}\n")

    def verified(path: Path) -> Any:
        return CliRunner().invoke(app, ["audit", "verify", str(path)])

    assert "this run has no" in verified(folder.parent).stderr
    (folder / "a.jsonl").write_text(TEXT)
    os.mkfifo(folder / "pipe.jsonl")
    assert [verified(path).exit_code for path in (tmp_path, folder.parent, folder, tmp_path / "no")] == [0, 0, 0, 2]
    write_status(folder.parent / "status.json", Status(sites=(SiteStatus("a"), SiteStatus("b"))))
    assert [line[:20] for line in verified(folder.parent).stderr.splitlines()[:-1]] == ["note: site b: has no"]
    (folder / "b.jsonl").write_text("overwritten\n")
    assert verified(tmp_path).exit_code == 1


def test_the_table_is_filtered_and_a_hubs_text_stays_text(audit: Any) -> None:
    hostile = {"job": "[bold]\x1b[2J", "site": "b", "submitter": "a approver=chief\n\u202e"}
    lines = [*LINES, made(chain.Head("operator/b/1"), ("decision", hostile))[0].line]

    def rows(*words: str) -> list[str]:
        return list(audit("show", lines, *words).stdout.splitlines()[1:])

    filters = ("--job=audit", "--job=uid", "--site=a", "--since=2030-01-04T01:00+01:00", "--event=decision", "--job=x")
    assert [len(rows(each)) for each in filters] == [5, 5, 5, 2, 1, 0]
    assert "their events are decision, " in audit("show", lines, "--event=decisions").stderr
    (row,) = rows("--site=b")
    assert row.isascii()
    assert row.isprintable()
    assert "[bold]\\x1b[2J" in row
    assert 'submitter="a approver=chief ' in row


def test_entries_in_a_pods_log_are_not_its_last_words() -> None:
    line = ENTRIES[0].log_line
    assert last_error(f"no data in /data\n{line}") == "no data in /data"
    assert last_error(line[40:] + line) == ""
