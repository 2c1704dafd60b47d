"""What earlier releases stored only as text becomes the same data as what this one writes."""

from __future__ import annotations

import json

import pytest

from fedjob.api.result import Absence, JobResult
from fedjob.base.failure import RAN_SECONDS, Failure
from fedjob.server import hub_reporter
from fedjob.server.rounds.task import TaskKey, TaskState, absence_facts, restore
from fedjob.server.state.job_record import FILE, JobRecord
from fedjob.telemetry.records import (
    FeatureStatistics,
    Missing,
    Participation,
    RoundRecord,
    SiteStatus,
    from_json,
    to_json,
)

DEATH = Failure("RestartBudgetExhausted", "KeyError: 'x' (3 restarts used up)")
BAD_BATCH = Failure("BadBatch", "NaN: in a batch", "b")
CHAINS = [
    ("PeerLost", "RestartBudgetExhausted: KeyError: 'x' (3 restarts used up)", DEATH),
    ("PeerLost", "Revoked: by the hub", Failure("Revoked", "by the hub")),
    ("PeerLost", "KeyError: 'x' (not connected for 5 s)", None),
    ("Declined", "b: BadBatch: NaN: in a batch", BAD_BATCH),
    ("Declined", "no data: none: at all", None),
    ("NotFinite", "params: Weights: NaN", None),
]


def restored(facts):
    task = TaskState(TaskKey("Train", 0), frozenset("a"), None)
    restore(task, [{"event": "out", "ask": task.key.entry, "site": "a", **json.loads(json.dumps(facts))}], ())
    return task.out["a"]


@pytest.mark.parametrize(("reason", "message", "cause"), CHAINS)
def test_journals_and_histories_of_earlier_releases_get_their_causes(reason, message, cause):
    assert restored({"reason": reason, "message": message}).cause == cause
    assert restored(absence_facts(Absence(reason, message, cause))).cause == cause
    assert from_json(Missing, {"site": "a", "reason": reason, "message": message}).cause == cause


def test_a_stored_cause_wins_over_the_text():
    misleading = "a: Interrupted: other words"
    cause = restored(absence_facts(Absence("Declined", misleading, BAD_BATCH))).cause
    assert (cause.site, cause.reason) == ("b", "BadBatch")
    assert restored(absence_facts(Absence("Declined", misleading))).cause is None
    assert from_json(Missing, to_json(Missing("a", "Declined", misleading, BAD_BATCH))).cause == BAD_BATCH


def test_a_record_without_a_cause_is_written_as_earlier_releases_write_it():
    assert to_json(Missing("a", "Declined", "why")) == {"site": "a", "reason": "Declined", "message": "why"}


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        (f"PeerLost: {DEATH}", DEATH),
        (str(DEATH), DEATH),
        ("PeerLost: not connected", Failure("PeerLost", "not connected")),
        ("the connection closed: reset", None),
        ("", None),
    ],
)
def test_the_status_of_an_earlier_server_gets_its_causes(text, cause):
    assert from_json(SiteStatus, {"name": "a", "message": text}).cause == cause
    assert from_json(Participation, {"why": text}).cause == cause


def test_the_seconds_of_a_deadline_survive_a_restart_of_the_server(tmp_path):
    JobRecord(tmp_path, 1).conclude(JobResult("Failed", "DeadlineExceeded", "time is up", {RAN_SECONDS: 60}), "")
    assert JobRecord(tmp_path, 1).result("").values == {RAN_SECONDS: 60}
    earlier = json.loads((tmp_path / FILE).read_text())
    del earlier["end"]["values"]
    earlier["end"]["message"] = "the job has run for 70 s (spec.activeDeadlineSeconds)"
    (tmp_path / FILE).write_text(json.dumps(earlier))
    assert JobRecord(tmp_path, 1).result("").values == {RAN_SECONDS: 70}


def test_sites_that_were_only_named_as_suppressed_are_left_out():
    feature = from_json(FeatureStatistics, {"name": "age", "suppressedAt": ["b"]})
    assert feature.left_out == (Missing("b", "Suppressed", "too few values"),)


def test_a_round_that_was_named_after_its_last_task_is_a_training_round():
    assert from_json(RoundRecord, {"round": 0, "kind": "Probe"}).kind == "Train"


def test_a_server_takes_the_reason_of_a_departure_only_from_the_hubs_field():
    gone = {"a": "Evicted: the node is full"}
    assert hub_reporter._read({"gone": gone, "goneReasons": {"a": "Refused"}}).gone["a"].reason == "Refused"
    assert hub_reporter._read({"gone": gone}).gone == {}
    assert hub_reporter._read({"gone": gone, "goneReasons": {"a": 3}}).gone == {}
