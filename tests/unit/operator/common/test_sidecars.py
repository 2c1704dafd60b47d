"""A process has ended when its container has, whatever an admission webhook has added to the pod."""

from __future__ import annotations

import json
from datetime import timedelta

import pytest

from fedjob_operator import names
from fedjob_operator.kube.cache import Store
from fedjob_operator.names import CLIENT, SERVER
from fedjob_operator.resources.observed import BatchJob, Pod, read_pod, stamp
from harness.script_errors import raised

RUNS = {"state": {"running": {}}, "ready": True}
DONE = json.dumps({"reason": "RoundsCompleted", "message": ""})


def exits(code, reason="Error", **more):
    return {"state": {"terminated": {"exitCode": code, "reason": reason, **more}}, "ready": False}


def waits(reason):
    return {"state": {"waiting": {"reason": reason, "message": "no luck"}}, "ready": False, "image": "agent:1"}


SIDECARS = {
    "ready": ("Running", RUNS),
    "never ready": ("Running", {**RUNS, "ready": False}),
    "crashed": ("Running", exits(1)),
    "OOM-killed": ("Running", exits(137, "OOMKilled")),
    "no image": ("Pending", waits("ImagePullBackOff")),
    "no command": ("Running", exits(128, "StartError")),
}


def status(phase, role, own, sidecar):
    return {
        "phase": phase,
        "conditions": [{"type": "Ready", "status": "False", "reason": "ContainersNotReady"}],
        "containerStatuses": [{"name": "agent", **sidecar}, {"name": role, **own}],
        "ephemeralContainerStatuses": [{"name": "debugger", **exits(1)}],
    }


def parsed(status, role=CLIENT, **spec):
    return read_pod(
        {"metadata": {"name": "p", "uid": "p", "labels": {names.ROLE_LABEL: role}}, "spec": spec, "status": status}
    )


def ends_beside_a_sidecar(world, raw, code, words=""):
    metadata = raw["metadata"]
    own = exits(code, message=words, finishedAt=stamp(world.now))
    told = status("Running", metadata["labels"][names.ROLE_LABEL], own, RUNS)
    world.put(names.POD, metadata["namespace"], metadata["name"], status=told)
    world.settle()


def after(world, seconds):
    world.now += timedelta(seconds=seconds)
    world.settle()


@pytest.mark.parametrize("kind", SIDECARS)
def test_the_state_of_a_sidecar_is_not_that_of_the_process(kind):
    phase, sidecar = SIDECARS[kind]
    running = parsed(status(phase, CLIENT, RUNS, sidecar))
    assert (running.phase, running.ready, running.problem, running.out_of_memory) == ("Running", True, "", False)
    lingers = "terminated" not in sidecar["state"]
    for code, expected in ((0, "Succeeded"), (3, "Failed")):
        over = parsed(status(phase if lingers else "Failed", CLIENT, exits(code, message="bye"), sidecar))
        assert (over.phase, over.lingers, over.words, over.problem) == (expected, lingers, "bye", "")


def test_a_complete_server_completes_the_job_and_then_loses_its_pod(world):
    key = world.submit()
    world.up(key)
    ends_beside_a_sidecar(world, world.pods(SERVER)[0], 0, DONE)
    assert world.condition(key, "Complete") == ("True", "RoundsCompleted")
    assert len(world.jobs(SERVER)) == 1
    assert world.plan(key).again == 30
    after(world, 30)
    assert world.jobs(SERVER) == []


def test_a_finished_script_loses_its_pod(world):
    key = world.submit()
    world.up(key)
    ends_beside_a_sidecar(world, world.script("a"), 0)
    assert world.status(key)["sites"][0]["state"] == "Finished"
    after(world, 30)
    assert [job["metadata"]["labels"][names.SITE_LABEL] for job in world.jobs(CLIENT)] == ["b"]
    assert world.status(key)["sites"][0]["state"] == "Finished"


@pytest.mark.parametrize("role", [SERVER, CLIENT])
def test_a_crash_counts_once_and_the_next_run_waits_for_the_sidecar(world, role):
    key = world.submit(sites=[{"name": "a"}])
    world.up(key)
    ends_beside_a_sidecar(world, world.pods(role)[0], 70, raised("KeyError"))
    after(world, 1)
    assert world.jobs(role) == []
    world.store = Store()  # a new operator
    for (kind, _, _), found in world.objects.items():
        world.store.see(kind, found)
    after(world, 1)
    assert world.jobs(role) == []
    assert "KeyError" in json.dumps(world.status(key))
    world.orphans_die()
    after(world, 1)
    assert [job["metadata"]["labels"][names.RUN_LABEL] for job in world.jobs(role)] == ["2"]
    told = world.status(key)
    assert (told["server"]["counted"], told["sites"][0]["restarts"]) == ((1, 0) if role == SERVER else (0, 1))


def lingering(code, **fields):
    return Pod("p", "p", 1, "Failed" if code else "Succeeded", exit_code=code, **{"lingers": True, **fields})


@pytest.mark.parametrize(
    ("job", "pods", "finished"),
    [
        ({"finished": "Failed"}, [lingering(0, lingers=False)], "Complete"),  # only the sidecar failed
        ({"completions": 2}, [lingering(0), Pod("q", "q", 1, "Running")], ""),
        ({"completions": 2}, [lingering(0), lingering(0)], "Complete"),
        ({"completions": 2}, [lingering(1), Pod("q", "q", 1, "Running")], "Failed"),
        ({"suspended": True}, [lingering(143)], ""),  # preempted by Kueue
        ({}, [lingering(143, deleted=True)], ""),  # and admitted again
        ({"finished": "Complete"}, [lingering(0, lingers=False, killed="Evicted")], "Failed"),
        ({"finished": "Complete"}, [lingering(0, lingers=False, disrupted=True)], "Failed"),
        (
            {"finished": "Failed"},
            [lingering(0, lingers=False, killed="Evicted", verdict="RoundsCompleted")],
            "Complete",
        ),
    ],
)
def test_a_job_is_finished_by_its_processes(job, pods, finished):
    assert BatchJob("j", "j", 1, **job).by_processes(pods).finished == finished


def test_an_aggregator_that_restarts_in_its_pod_has_not_ended():
    found = parsed(status("Running", names.AGGREGATOR, exits(1), RUNS), names.AGGREGATOR, restartPolicy="OnFailure")
    assert (found.live, found.lingers) == (True, False)


def test_injected_init_containers_are_named_until_the_process_starts():
    def behind(phase, own, **inits):
        told = [{"name": name, **state} for name, state in inits.items()]
        return parsed({"phase": phase, "initContainerStatuses": told, "containerStatuses": [{"name": CLIENT, **own}]})

    unborn = waits("PodInitializing")
    assert behind("Pending", unborn, mesh=RUNS, vault={**RUNS, "ready": False}).awaited == "vault"
    assert behind("Pending", unborn, vault=waits("ErrImagePull")).words.startswith("injected container vault: agent:1")
    failed = behind("Failed", unborn, mesh=exits(143), vault=exits(137, "OOMKilled"))
    assert (failed.words, failed.out_of_memory) == ("container vault ended with exit code 137: OOMKilled", False)
    assert behind("Running", RUNS, mesh=exits(128, "StartError")).problem == ""
