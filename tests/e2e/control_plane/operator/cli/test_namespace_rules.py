"""Quotas, limit ranges and admission policies of a namespace: refusals, their corrections, and the reader pod."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from e2e.control_plane.operator.cli.conftest import CLI_SECONDS, Fedjob
from e2e.control_plane.operator.cli.test_results import Hands, finished, volume  # noqa: F401 - a fixture
from e2e.control_plane.operator.conftest import ADMISSION
from fedjob.transport.objects.tensor_file import file_digest
from fedjob_operator import names
from fedjob_operator.names import CLIENT, SERVER
from harness.kubernetes import pages
from harness.kubernetes.kube import Kube, RefusedError, until

pytestmark = pytest.mark.timeout(CLI_SECONDS)


def quota(admin: Kube, namespace: str, name: str, hard: dict[str, str], **spec: Any) -> None:
    path = f"/api/v1/namespaces/{namespace}/resourcequotas"
    admin.call("POST", path, {"metadata": {"name": name}, "spec": {"hard": hard, **spec}})
    until("the quota to count", lambda: "used" in admin.call("GET", f"{path}/{name}").get("status", {}))


@pytest.fixture
def labelled(admin: Kube, namespace: str) -> Iterator[None]:
    """A policy, named like the namespace, that demands the label `team` of its pods."""
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}
    here = {"matchLabels": {"kubernetes.io/metadata.name": namespace}}
    check = {"expression": "'team' in object.metadata.?labels.orValue({})", "message": "the label team is required"}
    specs = {
        "policies": {"matchConstraints": {"resourceRules": [rule], "namespaceSelector": here}, "validations": [check]},
        "policybindings": {"policyName": namespace, "validationActions": ["Deny"]},
    }
    for kind, spec in specs.items():
        admin.call("POST", f"{ADMISSION}/validatingadmission{kind}", {"metadata": {"name": namespace}, "spec": spec})

    def refuses() -> bool:
        pod = {"metadata": {"name": "probe"}, "spec": {"containers": [{"name": "a", "image": "a"}]}}
        try:
            admin.call("POST", names.POD.path(namespace), pod, dryRun="All")
        except RefusedError as e:
            return "label team" in e.message
        return False

    enforce = "pod-security.kubernetes.io/enforce"
    for level in ("privileged", "restricted"):  # Pod Security would refuse the probe first
        patch = {"metadata": {"labels": {enforce: level}}}
        admin.call("PATCH", f"/api/v1/namespaces/{namespace}", patch, "application/merge-patch+json")
        if level == "privileged":
            until("the policy to take effect", refuses)
    yield
    for kind in specs:
        admin.call("DELETE", f"{ADMISSION}/validatingadmission{kind}/{namespace}")


def told(job: Any, *parts: str) -> None:
    def messages() -> list[str]:
        return [each.get("message", "") for key in ("conditions", "sites") for each in job.status.get(key) or ()]

    until(f"a message with {parts}", lambda: any(all(part in said for part in parts) for said in messages()))


@pytest.mark.nightly
@pytest.mark.usefixtures("scientist", "labelled")
def test_a_refused_server_is_corrected_and_its_reader_passes_the_same_rules(
    admin: Kube, start_operator: Any, submit: Any, kubelet: Any, fedjob: Fedjob, volume: Path, namespace: str, tmp_path: Path,  # noqa: F811
) -> None:  # fmt: skip
    bounds = {"min": {"memory": "300Mi"}, "maxLimitRequestRatio": {"memory": "1500m"}}
    admin.create(names.LIMIT_RANGE, namespace, "tight", spec={"limits": [{"type": "Container", **bounds}]})
    admin.create(names.LIMIT_RANGE, namespace, "other", spec={"limits": [{"type": "Pod", "min": {"cpu": "1m"}}]})
    quota(admin, namespace, "one-server", {"pods": "1", "limits.cpu": "500m"})
    quota(admin, namespace, "no-deadlines", {"pods": "0"}, scopes=["Terminating"])
    start_operator("--job-pods", json.dumps({"labels": {"team": "a"}}))
    job, model = submit(), volume / "run" / "model.safetensors"
    told(job, "LimitRange tight: ", "set spec.server.resources.limits.memory to at most 1.5 times requests.memory")
    job.edit(server={"resources": {"limits": {"memory": "512Mi", "cpu": "500m"}}})
    finished(kubelet, admin, job, namespace, file_digest(model))
    with Hands(admin, namespace) as hands:
        fedjob("download", "digits", "-o", "got.safetensors")
    assert (tmp_path / "got.safetensors").read_bytes() == model.read_bytes()
    assert hands.pods[0]["spec"]["containers"][0]["resources"]["limits"]["memory"] == "300Mi"


@pytest.mark.nightly
@pytest.mark.usefixtures("scientist")
def test_the_reader_of_an_earlier_versions_volume_is_like_its_server_and_a_refusal_is_named(
    admin: Kube, start_operator: Any, submit: Any, kubelet: Any, fedjob: Fedjob, volume: Path, namespace: str,  # noqa: F811
) -> None:  # fmt: skip
    start_operator("--job-pods", json.dumps({"labels": {"team": "a"}}))
    finished(kubelet, admin, submit(), namespace, file_digest(volume / "run" / "model.safetensors"))
    (claim,) = admin.list(names.VOLUME_CLAIM, namespace)
    without = {"metadata": {"annotations": {names.TEMPLATE_ANNOTATION: None}}}
    admin.patch(names.VOLUME_CLAIM, namespace, claim["metadata"]["name"], without)
    with Hands(admin, namespace) as hands:
        fedjob("download", "digits")
    labels = hands.pods[0]["metadata"]["labels"]
    assert labels["team"] == "a"
    assert "job-name" not in labels
    for name, bound in (("later", {"max": {"memory": "100Mi"}}), ("contrary", {"min": {"memory": "200Mi"}})):
        admin.create(names.LIMIT_RANGE, namespace, name, spec={"limits": [{"type": "Pod", **bound}]})
    assert "LimitRange contrary: " in fedjob("report", "digits", code=3).stderr


@pytest.mark.nightly
def test_an_initial_model_gets_limits_where_a_quota_demands_them_and_an_unbound_volume_may_grow(
    admin: Kube, start_operator: Any, submit: Any, kubelet: Any, namespace: str
) -> None:
    quota(admin, namespace, "jobs", {"limits.memory": "8Gi", "limits.cpu": "8"})
    start_operator("--server-bounds", json.dumps({"initialModel": {"inlineCode": "Allow"}}))
    job = submit(model={"initial": {"object": "train:model"}})
    told(job, "for ResourceQuota jobs, set spec.server.resources.limits.cpu")
    job.edit(server={"resources": {"limits": {"cpu": "1"}}, "storage": {"size": "100Gi"}})
    (pod,) = kubelet.run(SERVER, 1)
    assert pod["spec"]["initContainers"][0]["resources"]["limits"] == {"cpu": "1", "memory": "1Gi"}
    told(job, "once it is bound")
    told(job, "set spec.trainer.resources.limits.cpu and spec.trainer.resources.limits.memory")
    job.edit(trainer={"resources": {"limits": {"cpu": "1", "memory": "1Gi"}}})
    kubelet.run(CLIENT, 2)


@pytest.mark.nightly
@pytest.mark.usefixtures("labelled")
def test_a_corrected_policy_of_a_site_takes_effect_and_a_missing_node_of_a_site_is_reported(
    admin: Kube, start_operator: Any, submit: Any, kubelet: Any, namespace: str
) -> None:
    quota(admin, namespace, "few", {"pods": "4"})
    operator = start_operator("--job-pods", json.dumps({"labels": {"team": "a"}}))
    job = submit(trainer={"files": {"train.py": ""}, "nodes": 2}, suspend=False)
    (server,) = until("the server's pod", lambda: kubelet.live(SERVER))
    operator.kill()
    start_operator()
    kubelet.start(server)
    told(job, f"ValidatingAdmissionPolicy '{namespace}'", "set spec.pods.labels of the SitePolicy")
    admin.patch(names.SITE_POLICY, namespace, "default", {"spec": {"pods": {"labels": {"team": "b"}}}})
    kubelet.run(CLIENT, 3)
    told(job, "for ResourceQuota few, ", "raise pods")


@pytest.mark.nightly
def test_the_quota_that_the_guide_recommends_admits_a_default_job(
    admin: Kube, plane: Any, start_operator: Any, submit: Any, kubelet: Any, namespace: str, tmp_path: Path
) -> None:
    (block,) = (
        each for each in pages.read("guides/site-admin/kubernetes.md").split("```") if "kind: ResourceQuota" in each
    )
    (tmp_path / "quota.yaml").write_text(block.removeprefix("yaml").replace("hospital-a", namespace))
    plane.kubectl("apply", "-f", str(tmp_path / "quota.yaml"))
    path = f"/api/v1/namespaces/{namespace}/resourcequotas/jobs"
    until("the quota to count", lambda: "used" in admin.call("GET", path).get("status", {}))
    start_operator()
    submit()
    kubelet.run(SERVER, 1)
    kubelet.run(CLIENT, 2)
