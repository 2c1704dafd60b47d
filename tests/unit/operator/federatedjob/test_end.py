"""Final status of a job: Failed and the other conditions keep the last messages of the server and the sites."""

from __future__ import annotations

import json
from datetime import timedelta
from typing import Any

import pytest

from fedjob.api.result import JobResult
from fedjob_operator import names
from fedjob_operator.controllers.common.conditions import State
from fedjob_operator.controllers.federatedjob import end
from fedjob_operator.controllers.federatedjob.sites import SiteView
from fedjob_operator.names import CLIENT, SERVER
from fedjob_operator.resources.observed import condition

WAITS = {
    "phase": "Pending",
    "containerStatuses": [
        {"name": "server", "state": {"waiting": {"reason": "ImagePullBackOff", "message": "no such tag"}}}
    ],
}


def conditions(world: Any, key: Any) -> dict[str, tuple[str, str, str]]:
    """Return status, reason and message of each condition."""
    return {c["type"]: (c["status"], c["reason"], c["message"]) for c in world.status(key)["conditions"]}


def sites(world: Any, key: Any) -> dict[str, tuple[str, str]]:
    """Return state and reason of each site."""
    return {site["name"]: (site["state"], site["reason"]) for site in world.status(key)["sites"]}


def wait(world: Any, seconds: float) -> None:
    """Advance the time and reconcile."""
    world.now += timedelta(seconds=seconds)
    world.settle()


def test_a_missed_start_deadline_names_the_servers_problem(world: Any) -> None:
    key = world.submit(startDeadlineSeconds=100)
    world.settle()
    world.add_pod(world.jobs(SERVER)[0], WAITS)
    world.settle()
    before = conditions(world, key)["ServerReady"]
    assert before[1] == "ImagePull"
    for _ in range(3):
        wait(world, 100)
        now = conditions(world, key)
        assert now["Failed"][:2] == ("True", "StartDeadlineExceeded")
        assert "server: ImagePull" in now["Failed"][2]
        assert "no such tag" in now["Failed"][2]
        assert now["ServerReady"] == before
        assert now["QuorumReached"][1] == "WaitingForSites"
        assert sites(world, key) == {"a": ("Stopped", "JobEnded"), "b": ("Stopped", "JobEnded")}


def test_a_missed_start_deadline_names_the_api_servers_refusal(world: Any) -> None:
    key = world.submit(startDeadlineSeconds=100)
    world.settle()
    world.store.last_error[key] = "PATCH persistentvolumeclaims: 403 Forbidden: exceeded quota: small"
    wait(world, 100)
    assert "exceeded quota: small" in conditions(world, key)["Failed"][2]
    assert "exceeded quota: small" in conditions(world, key)["Admitted"][2]


def test_the_previous_run_makes_room_in_a_quota_of_jobs(world: Any) -> None:
    def runs() -> list[str]:
        return sorted(name[-2:] for kind, _, name in world.objects if kind == names.JOB.name and name[-2] == "s")

    key = world.submit()
    world.up(key)
    world.end_pod(world.pods(SERVER)[0], 70, "out of luck")
    world.settle()
    wait(world, 100)
    assert runs() == ["s1", "s2"]
    world.store.last_error[key] = "POST jobs: 403 Forbidden: exceeded quota: q, requested: count/jobs.batch=1"
    wait(world, 1)
    assert runs() == ["s2"]


def test_a_missed_start_deadline_names_the_missing_sites(world: Any) -> None:
    world.add_site("b", namespace="hospital-b")
    key = world.submit(startDeadlineSeconds=100)
    world.settle()
    for _ in range(3):
        wait(world, 100)
        now = conditions(world, key)
        assert now["Failed"][1] == "StartDeadlineExceeded"
        assert "sites: b (NoPolicy" in now["Failed"][2]
        assert now["QuorumReached"][:2] == ("False", "WaitingForSites")
        assert "b (NoPolicy" in now["QuorumReached"][2]
        assert now["Degraded"][:2] == ("True", "SiteAbsent")
        assert sites(world, key)["b"] == ("Stopped", "NoPolicy")
    assert sites(world, key)["a"] == ("Stopped", "JobEnded")


def test_a_job_refused_by_every_site_is_degraded(world: Any) -> None:
    world.put(names.SITE_POLICY, "team-a", "default", spec={"rules": []})
    key = world.submit()
    world.settle()
    now = conditions(world, key)
    assert now["Failed"][:2] == ("True", "QuorumUnreachable")
    assert now["Degraded"][:2] == ("True", "SiteRefused")
    assert sites(world, key) == {"a": ("Refused", "Refused"), "b": ("Refused", "Refused")}
    why = "0 of 2 sites remain, quorum is 2; a, b: Refused: the SitePolicy has no rules"
    assert now["Failed"][2] == why, "what the verdict says already is not said again"


def test_an_exhausted_restart_budget_keeps_the_servers_last_message(world: Any) -> None:
    key = world.submit(failurePolicy={"serverRestarts": 0})
    world.up(key)
    world.end_pod(world.pods(SERVER)[0], 70, "out of luck")
    world.settle()
    wait(world, 100)
    now = conditions(world, key)
    assert now["Failed"][:2] == ("True", "RestartBudgetExhausted")
    assert now["Failed"][2].count("out of luck") == 1
    assert now["ServerReady"][:2] == ("False", "Restarting")
    assert "out of luck" in now["ServerReady"][2]


@pytest.mark.parametrize("policy", ["Running", "All", "None"])
def test_every_site_of_an_ended_job_has_a_final_state(world: Any, policy: str) -> None:
    key = world.submit(cleanPodPolicy=policy)
    world.up(key)
    world.end_pod(next(p for p in world.pods(CLIENT) if p["metadata"]["labels"][names.SITE_LABEL] == "a"), 0)
    world.settle()
    world.end_pod(world.pods(SERVER)[0], 0, json.dumps({"reason": "RoundsCompleted", "message": ""}))
    world.settle()
    wait(world, 600)
    stays = ("Running", "Running") if policy == "None" else ("Stopped", "JobEnded")
    assert sites(world, key) == {"a": ("Finished", "Succeeded"), "b": stays}
    now = conditions(world, key)
    assert {now[kind][1] for kind in ("Admitted", "ServerReady", "QuorumReached", "Progressing")} == {"Finished"}
    warnings = world.status(key).get("progress", {}).get("warnings", [])
    expected = [] if policy == "None" else [("ScriptCutOff", ["b"], 1)]
    assert [(each["reason"], each["sites"], each["siteCount"]) for each in warnings] == expected


@pytest.mark.parametrize(("exit_code", "reason"), [(0, "ScriptCutOff"), (1, "Suspended")])
def test_a_site_reports_a_cut_off_script_only_after_a_complete_job(world: Any, exit_code: int, reason: str) -> None:
    key = world.submit(failurePolicy={"serverRestarts": 0})
    world.up(key)
    world.end_pod(world.pods(SERVER)[0], exit_code)
    for seconds in (0, 61, 600):
        wait(world, seconds)
    site_jobs = [raw for (kind, *_), raw in world.objects.items() if kind == names.SITE_JOB.name]
    assert [condition(raw, "Running")[1] for raw in site_jobs] == [reason, reason]
    assert ("ScriptCutOff" in str(world.status(key))) == (exit_code == 0)


@pytest.mark.integration
def test_a_site_failure_after_the_last_round_does_not_fail_the_job(world: Any) -> None:
    """The script may be evaluating the model, which is optional."""
    key = world.submit(failurePolicy={"siteRestarts": 0, "onQuorumLost": "Fail"})
    world.up(key)
    for completed, failed in ((3, "False"), (2, "True")):
        world.report(key, completed=completed)
        world.end_pod(world.script("a"), 1)
        world.settle()
        world.now += timedelta(seconds=20)  # the server has time to react
        world.settle()
        assert conditions(world, key)["Failed"][0] == failed
        key = world.submit("another", failurePolicy={"siteRestarts": 0, "onQuorumLost": "Fail"})
        world.up(key)


def test_a_server_that_stays_starting_delays_the_failure_by_20_seconds(world):
    key = world.submit(failurePolicy={"siteRestarts": 0, "onQuorumLost": "Fail"})
    world.up(key)
    world.report(key, "Starting")
    world.end_pod(world.script("a"), 1)
    for seconds, failed in ((0, "False"), (19, "False"), (1, "True")):
        world.now += timedelta(seconds=seconds)
        world.settle()
        assert conditions(world, key)["Failed"][0] == failed


@pytest.mark.parametrize(("state", "completed"), [("Running", 1), ("Starting", 0)])
def test_a_running_server_decides_on_departed_sites(world: Any, state: str, completed: int) -> None:
    """The last round may be complete, with its report still under way."""
    key = world.submit(failurePolicy={"siteRestarts": 0, "onQuorumLost": "Fail"})
    world.up(key)
    world.report(key, state, completed)
    world.end_pod(world.script("a"), 1)
    world.settle()
    assert conditions(world, key)["Failed"][0] == "False"
    world.end_pod(world.pods(SERVER)[0], 0, json.dumps({"reason": "RoundsCompleted", "message": ""}))
    world.settle()
    assert conditions(world, key)["Complete"][:2] == ("True", "RoundsCompleted")


def test_a_failure_does_not_blame_a_script_that_ended_because_of_it() -> None:
    told = SiteView("a", False, "Running", "Running", "restarted: pod p ended with exit code 80: JobFailed")
    crashed = SiteView("b", False, "Running", "Running", "restarted: pod q ended with exit code 1: KeyError")
    failure = end.explained(
        JobResult("Failed", "DeadlineExceeded", "too long"), State("True", "Ready"), [told, crashed]
    )
    assert failure.message == f"too long; sites: b (Running: {crashed.message})"
