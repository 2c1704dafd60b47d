"""A waiting pod's events reach the job's status, within the site's limits on outbound text."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from fedjob_operator import names
from fedjob_operator.kube.pod_events import PodEvents
from fedjob_operator.resources.pod_waits import Clues
from fedjob_operator.resources.provisioning import unbound

NO_GPU = "0/2 nodes are available: 2 Insufficient nvidia.com/gpu."
UNSCHEDULED = {
    "phase": "Pending",
    "conditions": [{"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": NO_GPU}],
}
CREATING = {"phase": "Pending", "conditions": [{"type": "PodReadyToStartContainers", "status": "False"}]}
HAS_SANDBOX = {"phase": "Pending", "conditions": [{"type": "PodReadyToStartContainers", "status": "True"}]}
NORMAL = {"Scheduled", "Pulling", "Pulled", "SandboxChanged", "TriggeredScaleUp", "NotTriggerScaleUp", "Nominated"}
TIMED_OUT = "Unable to attach or mount volumes: unmounted volumes=[data]: context deadline exceeded"


def event(reason, second, **fields):
    kind = "Normal" if reason in NORMAL else "Warning"
    time = f"2030-01-01T00:00:{second:02}Z"
    return {"type": kind, "reason": reason, "message": f"private text of {reason}", "lastTimestamp": time, **fields}


def read_events(world, pod, events):
    about = {key: pod["metadata"][key] for key in ("name", "uid")}

    async def pages(*_, **__):
        yield [{"involvedObject": about, **each} for each in events], 1

    reader = PodEvents(SimpleNamespace(pages=pages), world.store)
    for _ in range(2):
        asyncio.run(reader.check())
    world.settle()


def report_on(world, status, events, last_words=None):
    """Return what the hub learns of a site whose script's pod has this status and these events."""
    if last_words:
        policy = world.objects[(names.SITE_POLICY.name, "team-a", "default")]["spec"]
        limits = {"exchange": {"lastWords": last_words}}
        world.put(names.SITE_POLICY, "team-a", "default", spec={**policy, "limits": limits})
    key = world.submit()
    world.up(key)
    pod = world.script("a")
    world.put(names.POD, "team-a", pod["metadata"]["name"], status=status)
    read_events(world, pod, events)
    site = world.status(key)["sites"][0]
    return site["reason"], site["message"]


@pytest.mark.sample(7)
@pytest.mark.parametrize(("status", "events", "reason", "text"), [
    (CREATING, [event("FailedCreatePodSandBox", 1)], "PodSetupFailed", "of FailedCreatePodSandBox"),
    (CREATING, [event("SomethingNew", 1)], "PodSetupFailed", "of SomethingNew"),
    (CREATING, [event("FailedAttachVolume", 1)], "MountFailed", "of FailedAttachVolume"),
    (CREATING, [event("NetworkNotReady", 2), event("FailedMount", 1)], "PodSetupFailed", "of NetworkNotReady"),
    (CREATING, [event("FailedMount", 1), event("FailedMount", 2, message=TIMED_OUT)], "MountFailed", "of FailedMount"),
    (CREATING, [event("FailedMount", 2, message=TIMED_OUT)], "MountFailed", TIMED_OUT),
    (CREATING, [event("FailedMount", 1), event("Scheduled", 1)], "MountFailed", "of FailedMount"),
    (CREATING, [event("FailedMount", 1), event("SandboxChanged", 2)], "MountFailed", "of FailedMount"),
    (CREATING, [event("FailedMount", 1), event("Pulling", 2)], "Pending", "pulling an image"),
    (CREATING, [event("Pulling", 1), event("FailedMount", 1)], "Pending", "pulling an image"),
    (CREATING, [event("Pulling", 1), event("DNSConfigForming", 2)], "Pending", "pulling an image"),
    (CREATING, [event("Pulled", 1), event("Pulling", 1)], "Pending", "is starting"),
    (CREATING, [event("FailedScheduling", 1), event("FailedScaleUp", 2)], "Pending", "is starting"),
    (CREATING, [event("FailedMount", 1, involvedObject={"name": "another"})], "Pending", "is starting"),
    (HAS_SANDBOX, [event("FailedMount", 1)], "Pending", "is starting"),
    (UNSCHEDULED, [event("TriggeredScaleUp", 1), event("FailedScheduling", 2)], "WaitingForNode", "of TriggeredScaleUp"),
    (UNSCHEDULED, [event("Nominated", 1)], "WaitingForNode", "of Nominated"),
    (UNSCHEDULED, [event("TriggeredScaleUp", 1), event("FailedScaleUp", 2)], "Unschedulable", "of FailedScaleUp"),
    (UNSCHEDULED, [event("NotTriggerScaleUp", 1)], "Unschedulable", "of NotTriggerScaleUp"),
    (UNSCHEDULED, [event("FailedScheduling", 1, source={"component": "karpenter"})], "Unschedulable", "of FailedScheduling"),
    (UNSCHEDULED, [event("FailedScheduling", 1, reportingComponent="default-scheduler")], "Unschedulable", NO_GPU),
])  # fmt: skip
def test_the_newest_relevant_event_explains_the_wait(world, status, events, reason, text):
    found, message = report_on(world, status, events, last_words="Full")
    assert found == reason
    assert message.endswith(text)


@pytest.mark.security
@pytest.mark.parametrize(("status", "reason", "told"), [
    (CREATING, "FailedCreatePodSandBox", "the node cannot set up the pod (FailedCreatePodSandBox); the site's admin"),
    (CREATING, "patient 17", "the node cannot set up the pod (Warning)"),
    (CREATING, "FailedMount", "a volume cannot be mounted; the site's admin"),
    (CREATING, "FailedAttachVolume", "a volume cannot be attached to the node; the site's admin"),
    (CREATING, "Pulling", "its node is pulling an image"),
    (UNSCHEDULED, "TriggeredScaleUp", "an autoscaler is adding a node"),
    (UNSCHEDULED, "FailedScaleUp", "the autoscaler adds no node (FailedScaleUp); the site's admin"),
])  # fmt: skip
def test_by_default_the_text_of_an_event_stays_at_the_site(world, status, reason, told):
    _, message = report_on(world, status, [event(reason, 1)])
    assert told in message
    assert not [raw["kind"] for raw in world.objects.values() if "private text" in str(raw)]


@pytest.mark.security
def test_by_default_the_text_of_a_claims_event_stays_at_the_site(world):
    key = world.submit()
    world.up(key)
    pod = world.script("a")["metadata"]
    volumes = [{"persistentVolumeClaim": {"claimName": "state"}}]
    world.put(names.POD, "team-a", pod["name"], spec={"volumes": volumes}, status={"phase": "Pending"})
    why = unbound("team-a", ["state"], [event("ProvisioningFailed", 1, involvedObject={"name": "state"})])
    world.store.set_clues({pod["uid"]: Clues(unbound=why)})
    world.settle()
    message = world.status(key)["sites"][0]["message"]
    assert message.endswith("state in namespace team-a is not bound; the site's administrator can read why")


def test_a_servers_event_is_reported_until_its_pod_runs(world):
    key = world.submit()
    world.settle()
    world.add_pod(world.jobs(names.SERVER)[0], CREATING)
    [pod] = world.pods(names.SERVER)
    read_events(world, pod, [event("FailedCreatePodSandBox", 1)])
    assert world.status(key)["state"] == "PodSetupFailed"
    runs = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
    world.put(names.POD, "team-a", pod["metadata"]["name"], status=runs)
    world.settle()
    assert (world.condition(key, "ServerReady"), world.store.waiting_pods()) == (("True", "Ready"), [])


@pytest.mark.parametrize(
    ("second", "reason"), [(UNSCHEDULED, "Unschedulable"), (CREATING, "Pending"), (None, "NotStarted")]
)
def test_a_site_with_several_nodes_runs_only_when_all_of_them_do(world, second, reason):
    key = world.submit(sites=[{"name": "a"}], trainer={"files": {"train.py": ""}, "nodes": 2})
    world.settle()
    world.start_pods()
    world.settle()
    [job] = world.jobs(names.CLIENT)
    world.add_pod(job, {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]})
    if second:
        world.add_pod(job, second)
    world.settle()
    [site] = world.status(key)["sites"]
    assert (site["state"], site["reason"]) == ("Starting", reason)
    assert not second or world.pods(names.CLIENT)[1]["metadata"]["name"] in site["message"]
