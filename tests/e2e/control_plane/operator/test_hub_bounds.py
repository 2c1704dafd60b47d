"""Bounds of servers on a real control plane: nothing starts on the hub that its administrator has not allowed."""

from __future__ import annotations

import json
from typing import Any

import pytest

from fedjob_operator import names
from fedjob_operator.names import SERVER, Kind

pytestmark = pytest.mark.security

PRIORITY = Kind("PriorityClass", "scheduling.k8s.io", "v1", "priorityclasses")


def accepted(job: Any) -> str:
    """Return the message of the job's condition Accepted."""
    return str(next(c["message"] for c in job.status["conditions"] if c["type"] == "Accepted"))


def test_a_server_starts_only_within_the_hubs_bounds(
    admin: Any, namespace: str, start_operator: Any, submit: Any, kubelet: Any
) -> None:
    name = f"high-{namespace}"[:63].rstrip("-")
    admin.create(PRIORITY, "", name, value=1000, description="of a test")
    start_operator("--server-bounds", json.dumps({"priorityClassNames": [name]}))
    refused = submit("refused", server={"scheduling": {"priorityClassName": "system-cluster-critical"}})
    refused.wait("Accepted", "False", "ServerNotAllowed")
    assert "spec.server.scheduling.priorityClassName: system-cluster-critical is not allowed" in accepted(refused)
    assert "server.allowed.priorityClassNames of the hub's chart" in accepted(refused)
    listed = submit("listed", server={"scheduling": {"priorityClassName": name}})
    (pod,) = kubelet.run(SERVER, 1)
    assert (pod["spec"]["priorityClassName"], pod["metadata"]["labels"][names.JOB_LABEL]) == (name, "listed")
    listed.wait("ServerReady", "True", "Ready")
    jobs = admin.list(names.JOB, namespace, f"{names.JOB_LABEL}=refused")
    assert [*jobs, *admin.list(names.SITE_JOB, namespace, f"{names.JOB_LABEL}=refused")] == []


def test_code_for_an_initial_model_needs_an_allowed_image_and_sees_neither_volume_nor_key(
    namespace: str, shared_operator: Any, submit: Any, kubelet: Any
) -> None:
    initial = {"model": {"initial": {"object": "train:model"}}, "trainer": {"files": {"train.py": "x"}}}
    other = submit("other", **{**initial, "trainer": {**initial["trainer"], "image": "example/other:1"}})
    other.wait("Accepted", "False", "ServerNotAllowed")
    assert "image example/other:1 is not in server.allowed.initialModel.images" in accepted(other)
    submit("own", **initial)
    (pod,) = kubelet.run(SERVER, 1)
    code = next(c for c in pod["spec"]["initContainers"] if c["name"] == "initial-model")
    volumes = {v["name"]: v for v in pod["spec"]["volumes"]}
    seen = [volumes[mount["name"]] for mount in code["volumeMounts"]]
    assert not any("persistentVolumeClaim" in volume or "secret" in volume for volume in seen)
    assert "serviceAccountToken" not in json.dumps(seen)
