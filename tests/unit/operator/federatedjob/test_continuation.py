"""A failed job that is continued, and a stopped one whose sites change."""

from __future__ import annotations

import json
from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest

from fedjob.base.failure import RAN_SECONDS
from fedjob.server import hub_reporter
from fedjob.server.state.job_record import termination_message
from fedjob.telemetry.records import Status
from fedjob_operator import names
from fedjob_operator.names import CLIENT, SERVER


def wait(world: Any, seconds: float) -> None:
    world.now += timedelta(seconds=seconds)
    world.settle()
    world.orphans_die()
    world.settle()


def objects(world: Any, kind: names.Kind) -> list[Any]:
    return [raw for (found, _, _), raw in world.objects.items() if found == kind.name]


def assignments(world: Any) -> dict[str, Any]:
    return {raw["spec"]["site"]: raw for raw in objects(world, names.SITE_JOB)}


def server_config(world: Any) -> Any:
    [raw] = [raw for raw in objects(world, names.CONFIG_MAP) if raw["metadata"]["labels"][names.ROLE_LABEL] == SERVER]
    return json.loads(raw["data"][names.CONFIG_FILE])


def message(world: Any, key: Any, kind: str) -> str:
    return str(next(c for c in world.status(key)["conditions"] if c["type"] == kind)["message"])


def states(world: Any, key: Any) -> dict[str, str]:
    return {site["name"]: site["state"] for site in world.status(key)["sites"]}


def training(world: Any, **spec: Any) -> Any:
    key = world.submit(**spec)
    world.up(key)
    world.report(key, completed=2, attempt=1)
    world.settle()
    return key


def end_server(world: Any, code: int, reason: str = "", words: str = "") -> None:
    [pod] = [pod for pod in world.pods(SERVER) if pod["status"]["phase"] == "Running"]
    world.end_pod(pod, code, json.dumps({"reason": reason, "message": words}) if reason else "")
    wait(world, 0)


def crash_script(world: Any, site: str) -> None:
    world.end_pod(world.script(site), 1)
    world.next_run(timedelta(seconds=40))


def start_again(world: Any, key: Any) -> None:
    for _ in range(3):
        wait(world, 1)
        world.start_pods()
    world.report(key, completed=2, attempt=world.status(key)["attempt"])
    world.settle()


@pytest.mark.integration
@pytest.mark.sample(1)
@pytest.mark.parametrize("clean", ["Running", "All", "None"])
def test_a_failed_job_continues_once_with_full_budgets_and_without_its_ttl(world: Any, clean: str) -> None:
    policy = {"siteRestarts": 1, "serverRestarts": 1, "onQuorumLost": "Fail"}
    key = training(world, failurePolicy=policy, cleanPodPolicy=clean, ttlSecondsAfterFinished=200_000)
    end_server(world, 70)
    world.next_run(timedelta(seconds=40))
    for _ in range(2):
        crash_script(world, "b")
    wait(world, 30)
    assert world.condition(key, "Failed") == ("True", "QuorumUnreachable")
    claim, before = objects(world, names.VOLUME_CLAIM), assignments(world)
    wait(world, 199_000)  # longer than both deadlines

    world.edit(key, resumeAfterAttempt=1)
    wait(world, 0)
    status = world.status(key)
    assert (status["attempt"], status["progress"]["state"], status["server"]["counted"]) == (2, "Interrupted", 0)
    assert status["progress"]["reason"] == "Resuming"
    assert not status.keys() & {"completionTime", "failure", "duration"}
    start_again(world, key)
    wait(world, 2000)
    assert (world.status(key)["state"], states(world, key)) == ("Training", {"a": "Running", "b": "Running"})
    assert len(world.live_servers()) == 1
    assert [raw["metadata"]["uid"] for raw in objects(world, names.VOLUME_CLAIM)] == [claim[0]["metadata"]["uid"]]
    assert all(assignments(world)[site]["metadata"]["uid"] == raw["metadata"]["uid"] for site, raw in before.items())
    assert (server_config(world)["attempt"], server_config(world)["continued_after"]) == (2, 1)
    assert "resumeAfterAttempt" not in server_config(world)["job"]["spec"]

    crash_script(world, "b")
    assert states(world, key)["b"] == "Running", "it has a restart again"
    end_server(world, 1, "QuorumNotMet")
    wait(world, 60)
    assert (world.status(key)["state"], world.status(key)["attempt"]) == ("Failed", 2)


def test_a_job_that_never_began_gets_a_new_attempt_and_its_start_deadline_again(world: Any) -> None:
    world.remove((names.SITE_POLICY.name, "team-a", "default"))
    key = world.submit(startDeadlineSeconds=100)
    wait(world, 0)
    wait(world, 101)
    assert world.status(key)["state"] == "Failed"
    world.edit(key, resumeAfterAttempt=1)
    world.allow_all()
    wait(world, 500)
    wait(world, 99)
    assert (world.condition(key, "Failed")[0], world.status(key)["attempt"]) == ("False", 2)
    wait(world, 2)
    assert (world.status(key)["failure"], world.status(key)["attempt"]) == ("StartDeadlineExceeded", 2)


def test_a_complete_job_stays_complete(world: Any) -> None:
    key = training(world, resumeAfterAttempt=1)
    end_server(world, 0, "RoundsCompleted")
    wait(world, 100)
    assert (world.status(key)["state"], world.status(key)["attempt"]) == ("Complete", 1)


@pytest.mark.parametrize("cause", ["deadline", "revocation", "volume", "invalid"])
def test_a_job_that_would_fail_again_stays_failed_and_is_kept_until_the_cause_is_gone(world: Any, cause: str) -> None:
    key = training(world, activeDeadlineSeconds=600, ttlSecondsAfterFinished=60)
    reason = "DeadlineExceeded" if cause == "deadline" else "QuorumNotMet"
    end_server(world, 1, reason, "the job has run for 600 s (spec.activeDeadlineSeconds)")
    [claim] = objects(world, names.VOLUME_CLAIM)
    place = claim["metadata"]["namespace"], claim["metadata"]["name"]
    if cause == "revocation":
        world.add_site("b", approved=False)
    if cause == "volume":
        world.remove((names.VOLUME_CLAIM.name, *place))
    world.edit(key, resumeAfterAttempt=1, **({"workflow": {"rounds": 0}} if cause == "invalid" else {}))
    wait(world, 100)
    assert (world.status(key)["state"], world.condition(key, "Accepted")) == ("Failed", ("False", "NotResumable"))
    said = {
        "deadline": "raise it",
        "revocation": "b: SiteNotApproved",
        "volume": "restore the claim",
        "invalid": "rounds",
    }
    assert said[cause] in message(world, key, "Accepted")

    world.add_site("b")
    world.put(names.VOLUME_CLAIM, *place, metadata=claim["metadata"], spec=claim["spec"])
    world.edit(key, activeDeadlineSeconds=601, workflow={"rounds": 3})
    start_again(world, key)
    assert (world.status(key)["state"], world.status(key)["attempt"]) == ("Training", 2)


@pytest.mark.parametrize("words", ["time is up", "the job has run for 5 s"])
def test_the_seconds_of_a_deadline_come_from_the_servers_values_and_not_its_words(world: Any, words: str) -> None:
    key = training(world, activeDeadlineSeconds=600)
    [pod] = world.pods(SERVER)
    figures = hub_reporter.figures(Status(state="Failed"))
    world.end_pod(pod, 1, termination_message("DeadlineExceeded", words, figures, {RAN_SECONDS: 600}).decode())
    wait(world, 0)
    assert world.status(key)["failureValues"] == {"ranSeconds": 600}
    world.edit(key, resumeAfterAttempt=1)
    wait(world, 100)
    assert world.condition(key, "Accepted") == ("False", "NotResumable")

    world.edit(key, activeDeadlineSeconds=601)
    start_again(world, key)
    assert (world.status(key)["attempt"], "failureValues" in world.status(key)) == (2, False)


@pytest.mark.parametrize("values", [{RAN_SECONDS: -1}, {RAN_SECONDS: 2**64}, {RAN_SECONDS: "x"}, {"other": 1}, [1]])
def test_invalid_values_of_a_server_do_not_reach_the_status(world: Any, values: Any) -> None:
    key = training(world)
    [pod] = world.pods(SERVER)
    figures = hub_reporter.figures(Status(state="Failed"))
    world.end_pod(pod, 1, termination_message("DeadlineExceeded", "", figures, values).decode())
    wait(world, 0)
    assert (world.status(key)["failure"], "failureValues" in world.status(key)) == ("DeadlineExceeded", False)


def test_a_continued_job_waits_for_its_turn(world: Any) -> None:
    world.settings, world.store.jobs_at_once = replace(world.settings, jobs_at_once=1), 1
    key = training(world)
    end_server(world, 1, "QuorumNotMet")
    world.submit("other")
    wait(world, 0)
    world.edit(key, resumeAfterAttempt=1)
    wait(world, 0)
    assert (world.status(key)["state"], list(states(world, key))) == ("WaitingForTurn", ["a", "b"])


@pytest.mark.integration
@pytest.mark.sample(1)
@pytest.mark.parametrize("stopped", ["suspended", "failed"])
def test_other_sites_mean_new_approvals_a_new_default_quorum_and_the_hubs_server(world: Any, stopped: str) -> None:
    policy = objects(world, names.SITE_POLICY)[0]["spec"]
    world.put(names.SITE_POLICY, "team-a", "default", spec={"rules": [{**policy["rules"][0], "approval": "Manual"}]})
    key = world.submit(failurePolicy={"defaultQuorum": "Majority"})
    world.settle()
    world.approve_all()
    world.up(key)
    kept = assignments(world)["a"]["metadata"]["uid"]
    world.edit(key, suspend=stopped == "suspended")
    world.report(key, "Interrupted", 2, attempt=1)
    end_server(world, *((75,) if stopped == "suspended" else (1, "QuorumNotMet")))
    assert world.status(key)["state"] == stopped.title()
    world.upgrade_the_hub("next")
    for name in "cd":
        world.add_site(name)

    world.edit(key, sites=[{"name": name} for name in "acde"], suspend=False, resumeAfterAttempt=1)
    wait(world, 10_000)
    assert (world.condition(key, "Accepted"), world.live_servers()) == (("False", "SiteNotFound"), [])
    world.add_site("e")
    wait(world, 1)
    world.start_pods()
    wait(world, 1)
    assert states(world, key) == {**dict.fromkeys("acde", "Assigned"), "b": "Removed"}
    assert world.status(key)["state"] == "NeedsApproval"
    assert not [job for job in world.jobs(CLIENT) if not world.finished(job)]
    assert (sorted(assignments(world)), assignments(world)["a"]["metadata"]["uid"]) == (list("acde"), kept)

    world.approve_all()
    start_again(world, key)
    status = world.status(key)
    assert states(world, key) == dict.fromkeys("acde", "Running")
    assert (status["attempt"], status["quorum"], status["siteSummary"]["text"]) == (2, 3, "4/4")
    assert (status["server"]["image"], status["runtimeImage"]) == ("fedjob-server:next", "fedjob-runtime:test")
    assert server_config(world)["job"]["spec"]["workflow"]["quorum"] == 3


@pytest.mark.integration
@pytest.mark.parametrize("how", ["cleaned", "removed"])
def test_a_denial_holds_when_the_job_returns_to_the_site(world: Any, how: str) -> None:
    world.add_site("c")
    everyone = [{"name": name} for name in "abc"]
    cleaning = "All" if how == "cleaned" else "Running"
    key = training(world, sites=everyone, cleanPodPolicy=cleaning, failurePolicy={"defaultQuorum": "Majority"})
    raw = assignments(world)["b"]
    denial = {"decision": "Denied", "digest": "0" * 8}
    world.put(names.SITE_JOB, "team-a", raw["metadata"]["name"], spec={**raw["spec"], "approval": denial})
    wait(world, 1)
    end_server(world, 1, "QuorumNotMet")
    wait(world, 60)
    if how == "removed":
        world.edit(key, sites=everyone[::2], resumeAfterAttempt=1)
        start_again(world, key)
        end_server(world, 1, "QuorumNotMet")
    else:
        assert list(assignments(world)) == ["b"]
    world.edit(key, sites=everyone, resumeAfterAttempt=world.status(key)["attempt"])
    start_again(world, key)
    assert states(world, key) == {"a": "Running", "b": "Refused", "c": "Running"}
    assert "b" not in {job["metadata"]["labels"][names.SITE_LABEL] for job in world.jobs(CLIENT)}
