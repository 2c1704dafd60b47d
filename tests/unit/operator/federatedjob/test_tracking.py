"""A job's trackers: what the sidecar may see and reach, and that nothing about it holds up the job."""

from __future__ import annotations

import json
import subprocess
import sys
from dataclasses import replace
from datetime import timedelta

import pytest

from fedjob.api import Tracker
from fedjob.sidecar import config
from fedjob_operator import names
from fedjob_operator.controllers.federatedjob.manifests.tracker import candidates
from fedjob_operator.destinations import tracking
from fedjob_operator.names import SERVER
from fedjob_operator.resources.observed import stamp

MLFLOW = [{"type": "MLflow"}]
RUNS = {"state": {"running": {}}, "ready": True}
DONE = json.dumps({"reason": "RoundsCompleted", "message": ""})


def rule(port):
    return {"to": [{"ipBlock": {"cidr": "10.1.0.0/16"}}], "ports": [{"port": port, "protocol": "TCP"}]}


def destination(name, port, namespace="team-a", **more):
    where = {"address": f"https://{name}.example", "namespaces": [namespace], "egress": [rule(port)]}
    return {"name": name, "type": "MLflow", "secret": f"fj-tracking-{name}", **where, **more}


def offer(world, *destinations):
    resources = {"requests": {"cpu": "10m"}, "limits": {"memory": "512Mi"}}
    given = tracking(json.dumps({"destinations": destinations, "resources": resources}))
    world.settings = replace(world.settings, tracking=given)


@pytest.fixture
def world(world):
    offer(world, destination("ours", 1, caBundle={"configMap": "ca"}), destination("theirs", 2, "team-b"))
    return world


def said(world, key):
    found = next(c for c in world.status(key)["conditions"] if c["type"] == "Tracking")
    return found["status"], found["reason"], found["message"]


def pod_spec(world):
    return max(world.jobs(SERVER), key=lambda job: job["metadata"]["name"])["spec"]["template"]["spec"]


def opened(world, key):
    """Return the egress rules of the server's pod beyond DNS and the hub."""
    base = world.status(key)["server"]["endpoint"].partition(".")[0]
    return world.objects[(names.NETWORK_POLICY.name, key.namespace, base)]["spec"]["egress"][2:]


def exits(code, message="", reason="Error", **more):
    return {"state": {"terminated": {"exitCode": code, "reason": reason, "message": message, **more}}}


def kubelet(world, server, sidecar, phase="Running"):
    status = {"phase": phase, "containerStatuses": [{"name": SERVER, **server}]}
    status["initContainerStatuses"] = [{"name": names.TRACKER, **sidecar}]
    world.put(names.POD, "team-a", world.pods(SERVER)[-1]["metadata"]["name"], status=status)
    world.settle()


def refuse(world, words):
    """Have the API server refuse the pod of the server's Job."""
    world.store.refusals({job["metadata"]["uid"]: words for job in world.jobs(SERVER)})
    world.settle()


@pytest.mark.security
def test_only_the_sidecar_has_the_token_and_it_has_neither_key_nor_updates(world):
    key = world.submit(tracking=MLFLOW, model={"initial": {"object": "train:Net"}})
    world.up(key)
    pod = pod_spec(world)
    *others, sidecar = pod["initContainers"]
    volumes = {volume.pop("name"): volume for volume in pod["volumes"]}
    assert volumes["mlflow-secret"]["secret"]["secretName"] == "fj-tracking-ours"
    for container in (*others, *pod["containers"]):
        assert not {"mlflow-secret", "tracker-scratch"} & {mount["name"] for mount in container["volumeMounts"]}
    mounts = {mount["name"]: mount for mount in sidecar["volumeMounts"]}
    assert not {"tls", "scratch"} & mounts.keys()
    assert (mounts["state"]["subPath"], mounts["state"]["readOnly"]) == ("run", True)
    assert opened(world, key) == [rule(1)]
    [place] = config.read(sidecar["command"][-1]).trackers
    assert (place.address, place.project) == ("https://ours.example", "digits")
    assert mounts["mlflow-secret"]["mountPath"] == f"{place.folder}-secret"
    # The pod starts without a second pull, and whatever its namespace lacks.
    assert sidecar["image"] == pod["containers"][0]["image"]
    assert volumes["mlflow-secret"]["secret"]["optional"]
    assert volumes["mlflow-ca"]["configMap"]["optional"]
    for (kind, _, _), raw in world.objects.items():
        assert kind not in (names.SITE_JOB.name, names.CONFIG_MAP.name) or "tracking" not in json.dumps(raw)


@pytest.mark.security
@pytest.mark.parametrize(
    ("tracker", "reason", "message"),
    [
        ({"type": "MLflow", "destination": "theirs"}, "NoDestination", 'got "theirs", expected one of ours'),
        ({"type": "WandB", "destination": "ours"}, "NoDestination", "no WandB destination for namespace team-a"),
        ({"type": "TensorBoard"}, "NoEventFiles", "TensorBoard"),
    ],
)
def test_a_job_without_a_destination_trains_and_reaches_no_tracker(world, tracker, reason, message):
    key = world.submit(tracking=[tracker])
    world.up(key)
    assert said(world, key)[:2] == ("False", reason)
    assert message in said(world, key)[2]
    assert (world.status(key)["state"], world.condition(key, "Ready")[0]) == ("Training", "True")
    assert opened(world, key) == []
    assert "initContainers" not in pod_spec(world)


@pytest.mark.parametrize(
    ("folder", "project", "experiment"),
    [
        (None, "/Users/me@example.org/digits", "/Users/me@example.org/digits"),
        ("/Shared/team-a", None, "/Shared/team-a/digits"),
        ("/Shared/team-a", "study", "/Shared/team-a/study"),
        ("/Shared/team-a", "/Shared/team-a/2030/study", "/Shared/team-a/2030/study"),
    ],
)
def test_an_experiment_is_a_path_in_the_folder_of_its_destination(world, folder, project, experiment):
    offer(world, destination("ours", 1, experimentFolder=folder))
    world.up(world.submit(tracking=[{"type": "MLflow", "project": project}]))
    [place] = config.read(pod_spec(world)["initContainers"][-1]["command"][-1]).trackers
    assert place.project == experiment


@pytest.mark.security
@pytest.mark.parametrize("project", ["/Shared/team-b/study", "/Shared/team-a2/study", "/Shared/team-a"])
def test_a_job_with_an_experiment_outside_the_folder_trains_and_reaches_no_tracker(world, project):
    offer(world, destination("ours", 1, experimentFolder="/Shared/team-a"))
    key = world.submit(tracking=[{"type": "MLflow", "project": project}])
    world.up(key)
    message = f'spec.tracking[0].project: got "{project}", expected a name, or a path in /Shared/team-a'
    assert said(world, key) == ("False", "NoDestination", message)
    assert (world.status(key)["state"], opened(world, key)) == ("Training", [])
    assert "initContainers" not in pod_spec(world)


@pytest.mark.security
@pytest.mark.parametrize("rest", ["../team-b/study", "./study", "/study", "%2e%2e/study", " ../study", "study/"])
def test_a_path_cannot_lead_out_of_its_folder(rest):
    with pytest.raises(ValueError, match="project"):
        Tracker(type="MLflow", project=f"/Shared/team-a/{rest}")


@pytest.mark.security
def test_a_destination_that_is_withdrawn_is_closed_to_a_running_job(world):
    key = world.submit(tracking=MLFLOW)
    world.up(key)
    offer(world, destination("ours", 1, "team-b"))
    world.settle()
    assert (opened(world, key), said(world, key)[1]) == ([], "NoDestination")


def test_a_tracker_that_is_added_or_corrected_starts_at_once(world):
    offer(world, destination("ours", 1), destination("shared", 3, "*"))
    key = world.submit()
    world.up(key)
    assert "Tracking" not in {condition["type"] for condition in world.status(key)["conditions"]}
    world.edit(key, tracking=MLFLOW)
    world.settle()
    assert said(world, key)[2] == "spec.tracking[0].destination: not set, expected one of ours, shared"
    world.edit(key, tracking=[{"type": "MLflow", "destination": "shared"}])
    world.settle()
    world.orphans_die()
    world.up(key)
    assert world.status(key)["server"]["run"] == 1
    assert (pod_spec(world)["initContainers"][-1]["name"], opened(world, key)) == (names.TRACKER, [rule(3)])


def test_the_condition_follows_the_sidecar_and_the_result_does_not_wait_for_it(world):
    key = world.submit(tracking=MLFLOW)
    world.up(key)
    kubelet(world, RUNS, RUNS)
    assert said(world, key)[1:] == ("SidecarFailed", "the server's image is of a release without trackers")
    for reason, status in (("TrackerFailed", "False"), ("Sending", "True")):
        world.report(key, tracking={"type": "Tracking", "reason": reason, "message": "words"})
        world.settle()
        assert said(world, key) == (status, reason, "words")
    died = {"state": {"waiting": {"reason": "CrashLoopBackOff"}}, "lastState": exits(137, "", "OOMKilled")["state"]}
    kubelet(world, RUNS, died)
    assert said(world, key) == ("False", "SidecarFailed", "container tracker was OOM-killed")
    assert (world.status(key)["state"], world.status(key)["server"]["restarts"]) == ("Training", 0)
    ended = exits(0, DONE, finishedAt=stamp(world.now))
    kubelet(world, ended, RUNS)
    assert (world.status(key)["state"], said(world, key)[1]) == ("Complete", "Pending")
    world.now += timedelta(seconds=45)
    world.settle()
    assert world.jobs(SERVER), "a slow tracker does not cost the server's log"
    for phase in ("Running", "Succeeded"):  # the pod's phase follows its containers, and the Job's follows the pod's
        kubelet(world, ended, exits(0, json.dumps({"reason": "Delivered", "message": ""})), phase)
        assert world.jobs(SERVER), phase
    world.edit(key, cleanPodPolicy="All")
    world.settle()
    world.orphans_die()
    world.settle()
    assert said(world, key)[:2] == ("True", "Delivered")


def test_a_sidecar_that_vanishes_at_the_end_has_confirmed_nothing(world):
    key = world.submit(tracking=MLFLOW, cleanPodPolicy="All")
    world.up(key)
    kubelet(world, exits(0, DONE, finishedAt=stamp(world.now)), RUNS)
    world.orphans_die()
    world.settle()
    assert (world.status(key)["state"], said(world, key)[1]) == ("Complete", "Incomplete")


QUOTA = "exceeded quota: q, requested: limits.memory=1536Mi, used: limits.memory={}, limited: limits.memory=2Gi"


@pytest.mark.parametrize(
    ("words", "dropped"),
    [
        (QUOTA.format("1Gi"), True),
        ("minimum cpu usage per Container is 50m, but request is 10m", True),
        (QUOTA.format("1025Mi"), False),
        ("exceeded quota: q, requested: pods=1, used: pods=2, limited: pods=2", False),
        ("failed quota: q: must specify limits.cpu for: server", False),
    ],
)
def test_a_pod_that_is_refused_for_its_sidecar_starts_without(world, words, dropped):
    key = world.submit(tracking=MLFLOW)
    world.settle()
    refuse(world, words)
    assert ("initContainers" not in pod_spec(world)) == dropped
    if dropped:
        world.up(key)
        assert (world.status(key)["state"], said(world, key)[1:]) == ("Training", ("SidecarRefused", words))
        world.end_pod(world.pods(SERVER)[0], 137)
        world.next_run(timedelta(minutes=1))
        assert "initContainers" in pod_spec(world), "the next run tries again"


def test_a_refused_sidecar_stays_if_its_job_is_replaced_anyway(world):
    key = world.submit(tracking=MLFLOW)
    world.settle()
    (refused,) = world.jobs(SERVER)
    offer(world, destination("moved", 1))
    refuse(world, QUOTA.format("1Gi"))
    (replacement,) = world.jobs(SERVER)
    assert replacement["metadata"]["uid"] != refused["metadata"]["uid"]
    assert "initContainers" in pod_spec(world)
    assert said(world, key)[1] != "SidecarRefused"


def test_a_sidecar_that_cannot_start_is_dropped_and_costs_no_restart(world):
    key = world.submit(tracking=MLFLOW)
    world.settle()
    world.start_pods()
    stuck = {"state": {"waiting": {"reason": "CreateContainerConfigError", "message": "failed to prepare subPath"}}}
    kubelet(world, {"state": {"waiting": {"reason": "PodInitializing"}}}, stuck, "Pending")
    world.orphans_die()
    world.up(key)
    assert "initContainers" not in pod_spec(world)
    assert said(world, key)[1:] == ("SidecarRefused", "container tracker cannot start: failed to prepare subPath")
    assert (world.status(key)["state"], world.status(key)["server"]["restarts"]) == ("Training", 0)


def test_a_sidecar_that_cannot_start_waits_instead_of_crashing(world, tmp_path):
    world.up(world.submit(tracking=MLFLOW))
    _, *arguments = pod_spec(world)["initContainers"][-1]["command"]
    (tmp_path / "fedjob.py").touch()
    with subprocess.Popen([sys.executable, "-S", *arguments], cwd=tmp_path, stderr=subprocess.PIPE) as process:
        assert any(b"No module named 'fedjob.sidecar'" in line for line in process.stderr)
        with pytest.raises(subprocess.TimeoutExpired):
            process.wait(0.1)
        process.terminate()
    assert process.returncode == 1, "a container's first process ignores a signal without a handler"


def test_a_plugin_goes_only_to_the_destination_of_that_plugin():
    places = [destination(name, 1, type="Plugin", plugin=name) for name in ("aim", "comet")]
    offered = tracking(json.dumps({"destinations": places}))
    assert [each.name for each in candidates(Tracker(type="Plugin", plugin="aim"), "team-a", offered)] == ["aim"]
    assert candidates(Tracker(type="Plugin", plugin="aim", destination="comet"), "team-a", offered) == []
