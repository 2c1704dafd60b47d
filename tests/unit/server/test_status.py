"""The server's status of a job."""

from __future__ import annotations

import threading
from pathlib import Path

import pytest

from fedjob.api.result import Absence
from fedjob.server.rounds.clock import Clock
from fedjob.server.rounds.coordinator import Coordinator
from fedjob.server.rounds.limits import Limits
from fedjob.server.rounds.membership import JOB_OVER
from fedjob.server.state.job_record import JobRecord
from fedjob.server.status import JobProgress, status
from fedjob.telemetry.events import RoundCompleted
from fedjob.telemetry.records import Condition, Evaluation, FinalModel, JobRef, RoundRecord, to_json
from fedjob.workflows.peers import Message


def test_a_condition_is_in_the_status_from_when_it_is_set_until_it_is_cleared(tmp_path: Path) -> None:
    coordinator = Coordinator("a", frozenset(), Limits(1.0, 0.0, 1.0, 1.0, 1.0), tmp_path)
    progress = JobProgress(JobRef("digits"), total_rounds=3)
    coordinator.conditions.set(Condition("DiskFull", "NoSpaceLeft", "12 MiB left"))
    coordinator.conditions.set(Condition("ClockSkew", "Ahead", "an hour"))
    coordinator.conditions.set(Condition("DiskFull", "NoSpaceLeft", "11 MiB left"))
    assert to_json(status(progress, coordinator))["conditions"] == [
        {"type": "ClockSkew", "reason": "Ahead", "message": "an hour"},
        {"type": "DiskFull", "reason": "NoSpaceLeft", "message": "11 MiB left"},
    ]
    coordinator.conditions.clear("DiskFull")
    coordinator.conditions.clear("DiskFull")
    assert status(progress, coordinator).conditions == (Condition("ClockSkew", "Ahead", "an hour"),)


def test_conditions_are_set_from_any_thread(tmp_path: Path) -> None:
    coordinator = Coordinator("a", frozenset(), Limits(1.0, 0.0, 1.0, 1.0, 1.0), tmp_path)
    start = threading.Barrier(4)

    def change(number: int) -> None:
        start.wait(10)
        for _ in range(200):
            coordinator.conditions.set(Condition(f"C{number}", "R", ""))
            assert len(coordinator.conditions.now()) >= 1
            coordinator.conditions.clear(f"C{number}")
        coordinator.conditions.set(Condition(f"C{number}", "R", ""))

    threads = [threading.Thread(target=change, args=(n,)) for n in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(10)
    assert [c.type for c in coordinator.conditions.now()] == ["C0", "C1", "C2", "C3"]


def test_a_server_that_is_started_again_still_says_why_a_site_left(tmp_path: Path) -> None:
    for site, why in (("a", Absence("ScriptEnded", "by itself")), ("b", JOB_OVER)):
        JobRecord(tmp_path, 1).depart(site, why)
    coordinator = Coordinator("ab", frozenset(), Limits(1.0, 0.0, 1.0, 1.0, 1.0), tmp_path)
    sites = status(JobProgress(JobRef("digits"), total_rounds=3), coordinator).sites
    assert [(site.state, site.message) for site in sites] == [("Left", "ScriptEnded: by itself"), ("Left", "")]


def test_the_final_evaluation_is_in_the_status_once_it_ends(tmp_path: Path) -> None:
    coordinator = Coordinator("ab", frozenset(), Limits(1.0, 0.0, 1.0, 1.0, 1.0), tmp_path)
    progress = JobProgress(JobRef("digits"), total_rounds=1)
    rounds = (RoundRecord(0), RoundRecord(1, "Evaluate", seconds=2.5, contributors=("a",)))
    progress.recall(rounds)
    assert status(progress, coordinator).evaluation is None, "an earlier process reported it"
    for record in rounds:
        progress.apply(RoundCompleted(record))
    assert status(progress, coordinator).evaluation == Evaluation(complete=True, contributors=1, seconds=2.5)
    assert status(progress, coordinator).progress.completed_rounds == 1


class _StoppedClock(Clock):
    """A clock that a test sets."""

    seconds = 0.0

    def now(self) -> float:
        return self.seconds


@pytest.mark.parametrize(
    ("completed", "at", "elapsed", "model", "eta"),
    [
        pytest.param(2, 2, 3.0, FinalModel(), 17.0, id="what is left of this round, and the next"),
        pytest.param(2, 1, 10.0, FinalModel(), 20.0, id="a round that is complete takes nothing off the next"),
        pytest.param(2, 2, 15.0, FinalModel(), 10.0, id="a slow round takes nothing off the next"),
        pytest.param(3, 3, 12.0, FinalModel(), None, id="a slow last round"),
        pytest.param(4, 3, 0.0, FinalModel(), None, id="the final evaluation"),
        pytest.param(2, 2, 0.0, FinalModel("d", 1), None, id="the final evaluation, after a stop condition held"),
    ],
)
def test_the_eta_is_of_the_rounds_that_are_left(
    tmp_path: Path, completed: int, at: int, elapsed: float, model: FinalModel, eta: float | None
) -> None:
    clock = _StoppedClock()
    coordinator = Coordinator("a", frozenset(), Limits(1.0, 0.0, 1.0, 1.0, 1.0), tmp_path, clock=clock)
    coordinator.ask_all(["a"], Message("Train", at))
    clock.seconds = elapsed
    progress = JobProgress(JobRef("digits"), 4, completed, "Running", round_seconds=[10.0] * completed, model=model)
    assert status(progress, coordinator).progress.eta_seconds == eta
