"""Suspending and resuming a job."""

from __future__ import annotations

from datetime import timedelta
from typing import Any

from fedjob_operator import names
from fedjob_operator.names import CLIENT, SERVER


def test_suspend_finishes_the_round_and_deletes_pods_and_resume_starts_a_new_attempt(world: Any) -> None:
    key = world.submit()
    world.up(key)
    world.edit(key, suspend=True)
    world.settle()
    assert world.condition(key, "Admitted") == ("False", "Suspending")
    assert len(world.live_servers()) == 1
    world.end_pod(world.pods(SERVER)[0], 143)
    world.settle()
    world.orphans_die()
    assert world.condition(key, "Admitted") == ("False", "Suspended")
    assert world.jobs(CLIENT) == []
    world.now += timedelta(days=3)
    world.edit(key, suspend=False)
    world.settle()
    world.start_pods()
    world.settle()
    status = world.status(key)
    assert (status["attempt"], status["server"]["run"], status["server"]["restarts"]) == (2, 2, 0)
    assert status["suspendedSeconds"] == 3 * 86_400
    world.start_pods()
    world.settle()
    assert len(world.jobs(CLIENT)) == 2
    assert all(job["metadata"]["labels"][names.RUN_LABEL] == "2" for job in world.jobs(CLIENT))


def test_resuming_before_the_server_stops_keeps_the_attempt(world: Any) -> None:
    key = world.submit()
    world.up(key)
    world.edit(key, suspend=True)
    world.settle()
    world.edit(key, suspend=False)
    world.settle()
    assert (world.status(key)["attempt"], world.status(key)["server"]["run"]) == (1, 1)
    world.end_pod(world.pods(SERVER)[0], 143)  # it was told to suspend
    world.now += timedelta(seconds=1)
    world.settle()
    assert (world.status(key)["attempt"], world.status(key)["server"]["run"]) == (1, 2)
    assert world.condition(key, "Failed")[0] == "False"


def test_a_job_that_is_suspended_in_its_last_round_delivers_its_model_and_completes(world):
    key = world.submit()
    world.up(key)
    world.edit(key, suspend=True)
    world.settle()
    world.report(key, "Complete", completed=3)
    world.settle()
    assert (len(world.live_servers()), len(world.jobs(CLIENT))) == (1, 2)
    world.end_pod(world.pods(SERVER)[0], 0)
    world.settle()
    assert world.condition(key, "Complete") == ("True", "RoundsCompleted")
    assert (world.status(key)["state"], world.status(key)["attempt"]) == ("Complete", 1)
    assert world.condition(key, "Suspended")[0] == "False"


def test_an_overlong_round_is_interrupted(world: Any) -> None:
    key = world.submit(workflow={"type": "FedAvg", "rounds": 3, "roundTimeoutSeconds": 100})
    world.up(key)
    world.edit(key, suspend=True)
    world.settle()
    world.now += timedelta(seconds=200)
    world.settle()
    assert world.jobs(SERVER) == []
    assert world.condition(key, "Admitted") == ("False", "Suspended")


def test_a_job_created_suspended_asks_its_sites_and_has_neither_pods_nor_a_deadline(world: Any) -> None:
    key = world.submit(suspend=True)
    world.settle()
    assert world.jobs(SERVER) == world.jobs(CLIENT) == []
    assert [site["state"] for site in world.status(key)["sites"]] == ["Accepted", "Accepted"]
    world.now += timedelta(days=30)
    world.edit(key, suspend=False)
    world.settle()
    status = world.status(key)
    assert (status["attempt"], status["server"]["run"]) == (1, 1)
    assert world.condition(key, "Failed")[0] == "False"


def test_suspending_between_two_server_runs_takes_effect_at_once(world: Any) -> None:
    key = world.submit()
    world.up(key)
    world.end_pod(world.pods(SERVER)[0], 1)
    world.settle()
    world.now += timedelta(minutes=5)
    world.settle()  # the next run has no ready pod yet
    world.edit(key, suspend=True)
    world.settle()
    assert world.condition(key, "Admitted") == ("False", "Suspended")
    assert world.condition(key, "ServerReady")[0] == "False"


def test_certificates_are_renewed_while_the_last_round_before_a_suspension_runs(world: Any) -> None:
    long = {"type": "FedAvg", "rounds": 3, "roundTimeoutSeconds": 600_000}
    key = world.submit(workflow=long, startDeadlineSeconds=10_000_000, activeDeadlineSeconds=10_000_000)
    world.up(key)
    world.report(key, completed=1)
    world.edit(key, suspend=True)
    world.settle()
    assert world.condition(key, "Admitted") == ("False", "Suspending")
    world.writes.clear()
    world.now += timedelta(days=7 * 0.78)
    world.settle()
    assert world.condition(key, "Admitted") == ("False", "Suspending")
    assert world.writes.count("issue") == 3  # of the server and two sites
