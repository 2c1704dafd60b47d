"""Which restarts count, and what the status of a failed job says about them."""

from __future__ import annotations

import json
import re
from dataclasses import replace
from datetime import timedelta

import pytest

from fedjob.api.restart_policy import Budget
from fedjob.api.v1alpha1.reasons import JOB_CONDITIONS, SITE_JOB_CONDITIONS, SITE_REASONS, Reason
from fedjob.cluster.status.job_view import obstacles
from fedjob_operator import names
from fedjob_operator.controllers.common.run import Limits, run_failure
from fedjob_operator.names import CLIENT, SERVER
from fedjob_operator.resources.observed import BatchJob, read_pod

PROMISE = re.compile(r"automatically|\b(is|are) (starting|retried|restarted)|\b(starts|resumes|continues|takes part)\b")
DISK = 'Usage of EmptyDir volume "scratch" exceeds the limit "50Mi". '
LOW = "The node was low on resource: memory. Threshold quantity: 100Mi, available: 9Mi. Container client was using 9Gi"
BY_KUBELET = [{"type": "DisruptionTarget", "status": "True", "reason": "TerminationByKubelet"}]


def over(role, code=143, why="Error", **of_the_pod):
    own = {"name": role, "state": {"terminated": {"exitCode": code, "reason": why}}}
    return {"phase": "Failed", "containerStatuses": [own], **of_the_pod}


def failure(status, **job):
    pod = read_pod({"metadata": {"name": "p", "uid": "p", "labels": {names.ROLE_LABEL: CLIENT}}, "status": status})
    limits = Limits({"ephemeral-storage": "50Mi"}, "resources")
    return run_failure(replace(BatchJob("j", "j", 1, "Failed"), **job), [pod], "Client", (), limits, Budget(3, 1))


def dies(world, raw, status):
    world.end_pod(raw, 1)
    world.put(names.POD, raw["metadata"]["namespace"], raw["metadata"]["name"], status=status)


def failed(world, key):
    found = next(c for c in world.status(key)["conditions"] if c["type"] == "Failed")
    assert found["status"] == "True"
    return found["message"]


@pytest.mark.parametrize(
    ("status", "job", "action", "said"),
    [
        (over(CLIENT, reason="Evicted", message=DISK), {}, "Restart", "50Mi (resources.limits.ephemeral-storage)"),
        (over(CLIENT, 137, reason="Evicted", message=DISK), {}, "Restart", "evicted: Usage of EmptyDir"),
        (over(CLIENT, 0, reason="Evicted", message=DISK), {}, "Restart", "evicted: Usage of EmptyDir"),
        (
            over(CLIENT, reason="Evicted", message=LOW, conditions=BY_KUBELET),
            {},
            "Restart",
            "resources.requests.memory",
        ),
        (over(CLIENT, reason="DeadlineExceeded", message="too long"), {}, "Restart", "activeDeadlineSeconds"),
        (over(CLIENT), {"reason": "DeadlineExceeded"}, "Restart", "activeDeadlineSeconds"),
        (over(CLIENT, reason="Terminated", conditions=BY_KUBELET), {"run": 99}, "Ignore", "exit code 143"),
        (over(CLIENT), {"run": 5}, "Ignore", "exit code 143"),
        (over(CLIENT), {"run": 6}, "Restart", "exit code 143"),
    ],
)
def test_only_ends_from_outside_are_free(status, job, action, said):
    end = failure(status, **job)
    assert end.action == action
    assert said in end.message


def test_the_disk_of_a_sidecar_is_not_the_jobs_limit():
    words = 'Container agent exceeded its local ephemeral storage limit "1Mi". '
    assert "resources" not in failure(over(CLIENT, reason="Evicted", message=words)).message


@pytest.mark.parametrize("role", [SERVER, CLIENT])
@pytest.mark.parametrize(
    ("end", "field"),
    [({"code": 137, "why": "OOMKilled"}, "memory"), ({"reason": "Evicted", "message": DISK}, "ephemeral-storage")],
)
def test_the_final_message_has_cause_and_remedy_and_the_state_never_returns_to_starting(world, role, end, field):
    key = world.submit(sites=[{"name": "a"}], failurePolicy={"serverRestarts": 1, "siteRestarts": 1})
    for _ in range(2):
        world.settle()
        world.start_pods()
    for _ in range(2):
        dies(world, next(raw for raw in world.pods(role) if raw["status"]["phase"] == "Running"), over(role, **end))
        world.next_run(timedelta(seconds=1))
        assert world.status(key)["state"] != "Starting"
    assert re.search(rf"resources\.limits\.{field}.* → Raise the", failed(world, key))
    assert failed(world, key).count("→") == 1


@pytest.mark.parametrize("second", ["restarts", "runs again", "fails later"])
def test_a_second_site_keeps_its_cause(world, second):
    sites = [{"name": "a", "required": True}, {"name": "b"}]
    rule = {"name": "data", "role": "Client", "onExitCodes": {"operator": "In", "values": [9]}, "action": "FailSite"}
    key = world.submit(sites=sites, failurePolicy={"siteRestarts": int(second != "fails later"), "rules": [rule]})
    for _ in range(2):
        world.settle()
        world.start_pods()
    if second != "fails later":
        dies(world, world.script("b"), over(CLIENT, 137, "OOMKilled"))
    if second == "runs again":
        world.next_run(timedelta(seconds=1))
    world.end_pod(world.script("a"), 9)
    if second == "fails later":
        while world.condition(key, "Failed")[0] != "True":
            for each in world.store.all_keys():
                world.one_pass(each)
        world.one_pass(key)  # suspends the sites
        dies(world, world.script("b"), over(CLIENT, 137, "OOMKilled"))
    world.settle()
    assert "OOM-killed" in world.status(key)["sites"][1]["message"]
    assert second == "fails later" or "OOM-killed" in failed(world, key)


def test_no_remedy_promises_a_start_after_the_end():
    tables = (SITE_REASONS, *(c.reasons for c in (*JOB_CONDITIONS.values(), *SITE_JOB_CONDITIONS.values())))
    for reason in (reason for table in tables for reason in table.values()):
        assert reason.action or not reason.promise
        assert not PROMISE.search(reason.remedy(ended=True)), reason


def test_a_promise_is_left_out_after_the_end_whatever_its_words():
    reason = Reason("The pod waits.", "Fix it. It is not fixed automatically.", promise="All will be well.")
    assert reason.remedy() == f"{reason.action} {reason.promise}"
    assert reason.remedy(ended=True) == reason.action


@pytest.mark.parametrize("waits_for", ["a site", "the server", "a script"])
def test_the_status_of_a_job_that_never_started_promises_no_start(world, waits_for):
    if waits_for == "a site":
        world.remove((names.SITE_POLICY.name, "team-a", "default"))
    key = world.submit(startDeadlineSeconds=60)
    world.settle()
    if waits_for == "a script":
        world.start_pods()
        world.report(key, "Starting")
        world.settle()
    for job in world.jobs(CLIENT if waits_for == "a script" else SERVER):
        world.add_pod(job, {"phase": "Pending"})
    world.settle()
    world.now += timedelta(seconds=61)
    events = [event.text for event in world.plan(key).events]
    world.settle()
    assert world.condition(key, "Failed") == ("True", "StartDeadlineExceeded")
    remedies = [obstacle.remedy for obstacle in obstacles({"status": world.status(key)})]
    assert not PROMISE.search(json.dumps([world.status(key), events, remedies]))
