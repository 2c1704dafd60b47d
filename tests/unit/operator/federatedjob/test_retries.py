"""Scripts that have used up their quick restarts: the long back-off, the retry on request, and who waits for them."""

from __future__ import annotations

from datetime import timedelta
from typing import Any

import pytest

from fedjob.api import retries
from fedjob_operator import names
from fedjob_operator.hub_api.progress import answer
from fedjob_operator.names import CLIENT
from harness.script_errors import raised

SECOND = timedelta(seconds=1)


def job_of(world: Any, key: Any) -> Any:
    return world.objects[(names.FEDERATED_JOB.name, key.namespace, key.name)]


def submit(world: Any, *, quorum: int = 2, completed: int = 1, **policy: Any) -> Any:
    workflow = {"type": "FedAvg", "rounds": 99, "quorum": quorum}
    key = world.submit(workflow=workflow, failurePolicy={"siteRestarts": 0, "onQuorumLost": "Wait", **policy})
    world.settle()
    world.approve_all()
    world.up(key)
    world.report(key, completed=completed)
    world.settle()
    return key


def crash(world: Any, site: str = "b") -> None:
    world.end_pod(world.script(site), 1, raised("ValueError: x", "lib.py"))
    world.settle()


def running(world: Any) -> list[str]:
    pods = (pod for pod in world.pods(CLIENT) if pod["status"]["phase"] == "Running")
    return sorted(pod["metadata"]["labels"][names.SITE_LABEL] for pod in pods)


def ask_for_retry(world: Any, key: Any) -> None:
    job = job_of(world, key)
    annotations = retries.write_request(retries.find_failed_scripts(job))
    world.put(names.FEDERATED_JOB, key.namespace, key.name, metadata={**job["metadata"], "annotations": annotations})


def assert_retry_after(world: Any, seconds: int) -> None:
    world.next_run((seconds - 1) * SECOND)
    assert "b" not in running(world)
    world.next_run(SECOND)
    assert "b" in running(world)


def test_the_back_off_doubles_up_to_a_quarter_of_an_hour_and_the_server_waits(world: Any) -> None:
    key = submit(world)
    for seconds in (60, 120, 240, 480, 900, 900):
        crash(world)
        assert world.status(key)["sites"][1]["message"] == "ValueError (no restarts allowed)"
        assert answer(job_of(world, key), 1)["gone"] == {}
        assert_retry_after(world, seconds)
    assert (world.condition(key, "Failed")[0], world.status(key)["attempt"]) == ("False", 1)


def test_a_round_with_the_site_ends_the_long_back_off(world: Any) -> None:
    key = submit(world, siteRestarts=1)
    crash(world)
    world.next_run(SECOND)
    crash(world)
    assert_retry_after(world, 60)
    world.report(key, completed=2)
    world.settle()
    crash(world)
    world.next_run(SECOND)
    assert running(world) == ["a", "b"]


def test_rounds_that_do_not_need_the_site_go_on_and_do_not_shorten_its_back_off(world: Any) -> None:
    key = submit(world, quorum=1)
    for missed, seconds in enumerate((60, 120, 240), start=1):
        crash(world)
        assert list(answer(job_of(world, key), 1)["gone"]) == ["b"]
        world.report(key, completed=1 + missed)
        status = world.status(key)
        status["sites"][1]["missed"] = missed
        world.put(names.FEDERATED_JOB, key.namespace, key.name, status=status)
        assert_retry_after(world, seconds)
        assert answer(job_of(world, key), 1)["gone"] == {}


@pytest.mark.parametrize("quick_restarts", [0, 2])
def test_a_request_retries_once_at_once_without_an_approval_or_a_restart_elsewhere(
    world: Any, quick_restarts: int
) -> None:
    [rule] = world.objects[(names.SITE_POLICY.name, "team-a", "default")]["spec"]["rules"]
    world.put(names.SITE_POLICY, "team-a", "default", spec={"rules": [{**rule, "approval": "Manual"}]})
    key = submit(world, siteRestarts=quick_restarts)
    other = world.script("a")
    for _ in range(2):
        for _ in range(quick_restarts):
            crash(world)
            world.next_run(SECOND)
        crash(world)
        world.next_run(10 * SECOND)
        assert running(world) == ["a"]
        ask_for_retry(world, key)
        world.next_run(SECOND)
        assert running(world) == ["a", "b"]
    assert world.script("a") == other


def test_raising_the_restarts_ends_the_back_off(world: Any) -> None:
    key = submit(world)
    crash(world)
    world.edit(key, failurePolicy={"siteRestarts": 20, "onQuorumLost": "Wait"})
    world.next_run(SECOND)
    assert running(world) == ["a", "b"]


@pytest.mark.parametrize(
    ("settings", "crashing", "fails"),
    [
        ({"onQuorumLost": "Fail"}, "b", True),
        ({"completed": 0}, "ab", True),  # the script has never worked anywhere
        ({"completed": 0}, "b", False),
        ({}, "ab", False),
        ({"rules": [{"name": "final", "onExitCodes": {"values": [1]}, "action": "FailSite"}]}, "b", True),
    ],
)
def test_a_job_fails_at_once_only_if_no_retry_is_worth_a_wait(
    world: Any, settings: dict[str, Any], crashing: str, fails: bool
) -> None:
    key = submit(world, **settings)
    for site in crashing:
        crash(world, site)
    world.next_run(30 * SECOND)
    assert world.condition(key, "Failed") == (("True", "QuorumUnreachable") if fails else ("False", "NotFinished"))
    if fails:
        world.edit(key, resumeAfterAttempt=1)
        world.settle()
        world.orphans_die()
        world.up(key)
        assert (world.status(key)["state"], running(world)) == ("Training", ["a", "b"])


def test_a_job_that_asks_to_wait_starts_once_a_site_lifts_its_refusal(world: Any) -> None:
    world.put(names.SITE_POLICY, "team-a", "default", spec={"rules": []})
    key = world.submit(failurePolicy={"onQuorumLost": "Wait"})
    world.next_run(60 * SECOND)
    world.allow_all()
    world.up(key)
    assert world.status(key)["state"] == "Training"


def test_a_malformed_request_is_ignored() -> None:
    annotations = {"fedjob.dev/retry": f"a=3,b,c=x,=1,d={'9' * 5000},e=-1"}
    assert retries.read_request({"metadata": {"annotations": annotations}}) == {"a": 3}


def test_no_retry_is_requested_of_a_site_that_has_given_up() -> None:
    site = {"name": "a", "state": "Failed", "reason": "RestartBudgetExhausted", "restarts": 3}
    assert retries.find_failed_scripts({"status": {"sites": [site]}}) == {}
