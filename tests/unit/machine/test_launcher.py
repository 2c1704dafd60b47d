"""The launcher's decisions: which pods and jobs a machine refuses, and which GPUs a pod gets."""

import pytest

from fedjob.api import SiteJobSpec
from fedjob_site.engines import images
from fedjob_site.engines.engine import EngineError
from fedjob_site.launcher.pod_spec import GPU, MEMORY, Resources, UnsupportedError, read_pod_spec
from fedjob_site.launcher.scheduling import Capacity, NoRoom, place
from fedjob_site.launcher.statuses import check_job
from fedjob_site.obstacles import Abilities
from harness.kubernetes.samples import sample

POD = {
    "restartPolicy": "Never",
    "automountServiceAccountToken": False,
    "enableServiceLinks": False,
    "terminationGracePeriodSeconds": 30,
    "securityContext": {"runAsNonRoot": True, "seccompProfile": {"type": "RuntimeDefault"}},
    "containers": [
        {
            "name": "client",
            "image": "trainer:1",
            "command": ["python"],
            "terminationMessagePolicy": "FallbackToLogsOnError",
            "securityContext": {
                "allowPrivilegeEscalation": False,
                "readOnlyRootFilesystem": True,
                "capabilities": {"drop": ["ALL"]},
            },
        }
    ],
}


@pytest.mark.parametrize(
    ("further", "field"),
    [
        ({"runtimeClassName": "kata"}, "runtimeClassName"),
        ({"activeDeadlineSeconds": 5}, "activeDeadlineSeconds"),
        ({"securityContext": POD["securityContext"] | {"appArmorProfile": {}}}, "securityContext.appArmorProfile"),
        ({"volumes": [{"name": "host", "hostPath": {"path": "/"}}]}, r"volumes\[0\].hostPath"),
        ({"containers": 2 * POD["containers"]}, "containers"),
    ],
)
def test_a_field_that_a_machine_would_not_carry_out_is_refused_by_name(further, field):
    assert read_pod_spec(POD).container.image == "trainer:1"
    with pytest.raises(UnsupportedError, match=field):
        read_pod_spec(POD | further)


def test_so_is_a_field_of_the_job():
    assert check_job({"spec": {"template": {}, "backoffLimit": 0}}) == ""
    assert "suspend" in check_job({"spec": {"template": {}, "suspend": True}})


def test_each_gpu_goes_to_one_pod():
    capacity, one = Capacity(4, 8 << 30, ("0", "2", "5")), Resources(limits={GPU: "1"})
    first = place(one, [], capacity)
    second = place(Resources(limits={GPU: "2"}), [first], capacity)
    assert (first.gpus, second.gpus) == (("0",), ("2", "5"))
    assert place(one, [first, second], capacity) == NoRoom((GPU,))
    assert place(one, [second], capacity).gpus == ("0",)
    assert place(Resources(), [first, second], capacity).gpus == ()


def test_requested_memory_is_reserved():
    capacity, half = Capacity(4, 8 << 30, ()), Resources(requests={MEMORY: "5Gi"})
    assert place(half, [place(half, [], capacity)], capacity) == NoRoom((MEMORY,))


@pytest.mark.parametrize(
    ("trainer", "message"),
    [
        ({"resources": {"limits": {"memory": "1Gi", GPU: "1"}, "requests": {"cpu": "2"}}}, ""),
        ({"nodes": 2}, "trainer.nodes"),
        ({"resources": {"limits": {"cpu": "1"}}}, "trainer.resources.limits.cpu: Podman cannot enforce it"),
        ({"resources": {"limits": {"amd.com/gpu": "1"}}}, "this site has no amd.com/gpu"),
        ({"resources": {"limits": {GPU: "2"}}}, "2 nvidia.com/gpu exceeds the 1 of this site"),
        ({"resources": {"requests": {"memory": "9Gi"}}}, "9Gi memory exceeds"),
    ],
)
def test_what_the_engine_cannot_enforce_or_give_is_an_obstacle(trainer, message):
    spec = sample("SiteJob")["spec"] | {"trainer": {"image": "trainer:1", "command": ["python"], **trainer}}
    abilities = Abilities("Podman", frozenset({MEMORY}), gpus=1, cpus=4, memory_bytes=8 << 30)
    found = list(abilities.find_obstacles(SiteJobSpec.model_validate(spec)))
    assert [message in each for each in found] == ([True] if message else [])


@pytest.mark.parametrize(
    ("name", "qualified"),
    [
        ("python", "docker.io/library/python:latest"),
        ("team/trainer:1", "docker.io/team/trainer:1"),
        ("localhost:5000/trainer:1", "localhost:5000/trainer:1"),
        (f"registry.example/trainer:1@sha256:{64 * 'a'}", f"registry.example/trainer@sha256:{64 * 'a'}"),
    ],
)
def test_an_image_is_pulled_from_the_registry_that_the_policy_assumes(name, qualified):
    assert images.qualify(name) == qualified


@pytest.mark.parametrize("name", ["dir:/home/fedjob", "--privileged", "oci-archive:/tmp/a.tar", "a/../b:1", "/a.sif"])
def test_an_image_name_cannot_be_a_path_or_an_option(name):
    with pytest.raises(EngineError, match="invalid reference"):
        images.qualify(name)
