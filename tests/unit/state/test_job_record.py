"""The job's record on disk, as a restarted server reads it."""

from __future__ import annotations

import json
import os
from pathlib import Path

import pytest

from fedjob.api.result import Absence, JobResult
from fedjob.errors import StateError
from fedjob.server.state.job_record import JobRecord, termination_message
from fedjob.telemetry import records

COMPLETE, FAILED = JobResult("Complete", "RoundsCompleted"), JobResult("Failed", "QuorumNotMet", "too few")
SPENT, ENDED = Absence("RestartBudgetExhausted", "3 restarts used up"), Absence("ScriptEnded", "it ended")


@pytest.mark.parametrize(
    ("end", "attempt", "job", "expected"),
    [
        pytest.param(COMPLETE, 1, "job", COMPLETE, id="the same attempt"),
        pytest.param(FAILED, 1, "job", FAILED, id="the same attempt, failed"),
        pytest.param(COMPLETE, 2, "job", COMPLETE, id="a resumed job that was complete stays so"),
        pytest.param(COMPLETE, 2, "another", None, id="unless it was changed"),
        pytest.param(FAILED, 2, "job", None, id="a job that failed is tried again"),
    ],
)
def test_a_result_belongs_to_an_attempt(
    end: JobResult, attempt: int, job: str, expected: JobResult | None, tmp_path: Path
) -> None:
    assert JobRecord(tmp_path, 1).result("job") is None
    JobRecord(tmp_path, 1).conclude(end, "job")
    assert JobRecord(tmp_path, attempt).result(job) == expected


@pytest.mark.parametrize(
    "text",
    [
        b"",
        b"{",
        b"[]",
        b'{"version": 1}',
        b'{"version": 9, "initialModel": "", "departed": {"attempt": 1, "sites": {}}, "end": {}}',
        b'{"version": 1, "initialModel": "", "departed": {"attempt": 1, "sites": {}}, "end": {"state": "Complete"}}',
        b'{"version": 1, "initialModel": "", "departed": {"attempt": 1, "sites": {"a": "gone"}}, "end": {}}',
    ],
)
def test_a_damaged_record_is_not_taken_for_none(text: bytes, tmp_path: Path) -> None:
    (tmp_path / "job.json").write_bytes(text)
    with pytest.raises(StateError, match=r"job\.json"):
        JobRecord(tmp_path, 1)


def test_a_departed_site_stays_so_until_it_returns_or_a_new_attempt_begins(tmp_path: Path) -> None:
    record = JobRecord(tmp_path, 1)
    record.depart("a", SPENT)
    record.depart("b", ENDED)
    record.rejoin("b")
    record.rejoin("c")
    assert record.departed == JobRecord(tmp_path, 1).departed == {"a": SPENT}
    assert JobRecord(tmp_path, 2).departed == {}


def test_one_change_leaves_what_others_have_noted(tmp_path: Path) -> None:
    JobRecord(tmp_path, 1).begin("c0ffee")
    JobRecord(tmp_path, 1).depart("a", SPENT)
    JobRecord(tmp_path, 1).conclude(FAILED, "job")
    record = JobRecord(tmp_path, 1)
    assert (record.initial_model, record.departed, record.result("job")) == ("c0ffee", {"a": SPENT}, FAILED)
    assert JobRecord(tmp_path, 2).initial_model == "c0ffee"


def test_what_a_killed_process_left_half_written_is_removed(tmp_path: Path) -> None:
    (tmp_path / ".job.json.abc").touch()
    JobRecord(tmp_path, 1).depart("a", SPENT)
    assert [p.name for p in tmp_path.iterdir()] == ["job.json"]


@pytest.mark.parametrize("letter", ["x", "é", "漢", "\U0001f600", "\x00", '"'])
def test_a_termination_message_is_whole_json_of_what_a_kubelet_keeps(letter: str) -> None:
    text = termination_message("QuorumNotMet", letter * 5000)
    assert len(text) <= 4096
    said = json.loads(text)
    assert said["reason"] == "QuorumNotMet"
    assert len(said["message"]) > 400
    assert set(said["message"]) == {letter}
    assert json.loads(termination_message("RoundsCompleted", "")) == {"reason": "RoundsCompleted", "message": ""}


def test_a_path_that_is_not_utf_8_can_be_told(tmp_path: Path) -> None:
    end = JobResult("Failed", "StateDamaged", os.fsdecode(b"/caf\xe9/w: damaged"))
    assert end.message == "/caf\\udce9/w: damaged"
    message = os.fsdecode(b"/caf\xe9: no room")
    records.write_status(tmp_path / "status.json", records.Status(records.JobRef("j", "u", 1), message=message))
    status = records.read_status(tmp_path / "status.json")
    assert status is not None
    assert status.message == "/caf\\udce9: no room"


def test_revoked_sites_outlast_an_attempt_and_do_not_count_as_departed_once_approved(tmp_path: Path) -> None:
    record = JobRecord(tmp_path, 1)
    record.depart("a", Absence("RestartBudgetExhausted", ""))
    assert "revoked" not in (tmp_path / "job.json").read_text(), "as earlier releases wrote it"
    assert JobRecord(tmp_path, 1).revoked == frozenset()
    record.revoke(["a", "b"])
    assert JobRecord(tmp_path, 2).revoked == {"a", "b"}
    record.revoke(["b"])
    assert (JobRecord(tmp_path, 1).revoked, JobRecord(tmp_path, 1).departed) == ({"b"}, {})
