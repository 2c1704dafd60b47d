"""A namespace that admits the pods of a job admits the pods that read and write its volumes."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from e2e.control_plane.operator.cli.conftest import CLI_SECONDS, Fedjob
from e2e.control_plane.operator.cli.test_audit_storage import store_old_segments
from e2e.control_plane.operator.cli.test_namespace_rules import quota
from e2e.control_plane.operator.cli.test_permissions import CLAIM, create_account, may, write_kubeconfig
from e2e.control_plane.operator.cli.test_results import Hands, finished, volume  # noqa: F401 - a fixture
from e2e.control_plane.operator.conftest import ADMISSION, sites_of
from fedjob.api.limits import AUDIT_LIVE_SEGMENTS
from fedjob.cluster.volumes import reader_pod
from fedjob.transport.objects.tensor_file import file_digest
from fedjob.trust.audit import SEGMENT_LABEL
from fedjob_operator import names
from fedjob_operator.controllers.audit import archive_job
from fedjob_operator.names import CLIENT, SERVER
from harness.kubernetes.control_plane import ADMIN, ControlPlane
from harness.kubernetes.kube import Kube, RefusedError, until

pytestmark = pytest.mark.timeout(CLI_SECONDS)

GPU = "nvidia.com/gpu"
POOL = {"key": "example.com/pool", "operator": "Exists"}
BARE = {"spec": {"containers": [{}]}}


@pytest.fixture
def demand(admin: Kube, namespace: str) -> Iterator[Callable[..., None]]:
    """Make the namespace refuse pods for which one of some CEL expressions is false. exempt: a role of pods."""

    def refuses() -> bool:
        (probe, *_) = reader_pod.candidates(reader_pod.Purpose("probe"), "probe", BARE)
        try:
            admin.call("POST", names.POD.path(namespace), probe, dryRun="All")
        except RefusedError as e:
            return "ValidatingAdmissionPolicy" in e.message
        return False

    def create(*expressions: str, exempt: str = "none") -> None:
        rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}
        constraints = {
            "resourceRules": [rule],
            "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": namespace}},
            "objectSelector": {
                "matchExpressions": [{"key": names.ROLE_LABEL, "operator": "NotIn", "values": [exempt]}]
            },
        }
        policy = {"matchConstraints": constraints, "validations": [{"expression": each} for each in expressions]}
        binding = {"policyName": namespace, "validationActions": ["Deny"]}
        for kind, spec in (("policies", policy), ("policybindings", binding)):
            body = {"metadata": {"name": namespace}, "spec": spec}
            admin.call("POST", f"{ADMISSION}/validatingadmission{kind}", body)
        until("the policy to take effect", refuses)

    yield create
    for kind in ("policies", "policybindings"):
        admin.call("DELETE", f"{ADMISSION}/validatingadmission{kind}/{namespace}")


@pytest.fixture
def classes(admin: Kube) -> Iterator[None]:
    """The PriorityClass and the RuntimeClass `research`."""
    paths = {"/apis/scheduling.k8s.io/v1/priorityclasses": {"value": 5}, "/apis/node.k8s.io/v1/runtimeclasses": {"handler": "runc"}}  # fmt: skip
    for path, fields in paths.items():
        admin.call("POST", path, {"metadata": {"name": "research"}, **fields})
    yield
    for path in paths:
        admin.call("DELETE", f"{path}/research")


@pytest.mark.usefixtures("classes")
def test_a_sites_administrator_reads_its_claims_under_the_rules_for_clients_also_after_the_job_is_deleted(
    plane: ControlPlane, admin: Kube, start_operator: Any, submit: Any, kubelet: Any, fedjob: Fedjob, demand: Any,
    volume: Path, namespace: str, tmp_path: Path,  # noqa: F811
) -> None:  # fmt: skip
    pods = {
        "labels": {"cost-centre": "radiology"},
        "annotations": {"owner": "imaging"},
        "nodeSelector": {"zone": "clinic"},
        "runtimeClassName": "research",
        "imageMirrors": [{"source": "docker.io/example", "mirror": "mirror.test/hub", "pullSecret": "mirror"}],
    }
    limits = {"pod": {"priorityClassNames": ["research"], "tolerations": [POOL]}}
    policy = {"pods": pods, "limits": limits, "outputs": {"claim": "kept"}, "audit": {"claim": "kept"}}
    admin.patch(names.SITE_POLICY, namespace, "default", {"spec": policy})
    admin.create(names.VOLUME_CLAIM, namespace, "kept", spec=CLAIM)
    demand(
        "object.metadata.labels['cost-centre'] == 'radiology' && object.metadata.labels['team'] == 'a'",
        "'fedjob.dev/job' in object.metadata.labels && object.metadata.annotations['owner'] == 'imaging'",
        "object.spec.nodeSelector['zone'] == 'clinic' && object.spec.runtimeClassName == 'research'",
        "object.spec.priorityClassName == 'research' && object.spec.tolerations.exists(t, t.key == 'example.com/pool')",
        "object.spec.securityContext.runAsUser == 1000680000 && object.spec.serviceAccountName == 'default'",
        "object.spec.containers.all(c, c.image.startsWith('mirror.test/'))",
        "['hub', 'mirror'].all(name, object.spec.imagePullSecrets.exists(s, s.name == name))",
        exempt=SERVER,
    )
    bounds = {"min": {"memory": "300Mi"}, "max": {"cpu": "1", GPU: "1"}, "maxLimitRequestRatio": {"cpu": "1100m"}}
    admin.create(names.LIMIT_RANGE, namespace, "tight", spec={"limits": [{"type": "Container", **bounds}]})
    installed = {"labels": {"team": "a"}, "security": {"runAsUser": 1000680000}}
    start_operator("--job-pods", json.dumps(installed), "--image-pull-secrets", "hub")
    resources = {"limits": {"cpu": "1", "memory": "1Gi"}}
    job = submit(
        sites=[{"name": sites_of(namespace)[0]}],
        scheduling={"priorityClassName": "research", "tolerations": [POOL]},
        server={"resources": resources},
        trainer={"files": {"train.py": ""}, "resources": {"limits": {**resources["limits"], GPU: "1"}}},
    )
    kubelet.run(SERVER, 1)
    kubelet.run(CLIENT, 1)
    quota(admin, namespace, "no-more-gpus", {f"requests.{GPU}": "0", "limits.cpu": "3"})
    (script := volume / "outputs" / "digits" / "team.20260101T000000Z.a" / "script").mkdir(parents=True)
    (script / "notes.txt").write_text("kept")
    until("the defaults", lambda: "podDefaults" in admin.get(names.SITE_POLICY, namespace, "default").get("status", {}))

    token, user = create_account(admin, namespace, "own"), f"system:serviceaccount:{namespace}:own"
    plane.kubectl("create", "role", "policy", "-n", namespace, "--verb=get", "--resource=sitepolicies")  # as the chart
    for name, role in (("admin", "--clusterrole=admin"), ("policy", "--role=policy")):
        plane.kubectl("create", "rolebinding", name, "-n", namespace, role, f"--serviceaccount={namespace}:own")
    until("the roles", lambda: may(admin, user, namespace, "get", "fedjob.dev", "sitepolicies"))
    where = ("-n", namespace, "--kubeconfig", write_kubeconfig(plane, token, tmp_path / "own"))
    with Hands(admin, namespace) as hands:
        fedjob("audit", "show", "--clients", *where, where=False)
        admin.delete(names.FEDERATED_JOB, namespace, job.name)
        until("the Jobs to go", lambda: kubelet.bury() or not admin.list(names.JOB, namespace))
        fedjob("site", "download", "digits", "-o", "got", *where, where=False)
    assert (tmp_path / "got" / "script" / "notes.txt").read_text() == "kept"
    containers = [pod["spec"]["containers"][0] for pod in hands.pods]
    assert [(each["image"], each["resources"]["limits"][GPU]) for each in containers] == [
        ("mirror.test/hub/server:1", "0")
    ] * 2
    assert all(f"/namespaces/{namespace}/" in request["requestURI"] for request in plane.audit(user))


@pytest.mark.parametrize(
    "entries",
    [
        [{"type": "Container", "max": {"cpu": "50m", "memory": "200Mi"}}],
        [{"type": "Container", "min": {"cpu": "3", "memory": "1G", "ephemeral-storage": "2Gi"}}],
        [{"type": "Container", "maxLimitRequestRatio": {"cpu": "1", "memory": "3", "ephemeral-storage": "2"}}],
        [{"type": "Pod", "max": {"cpu": "1", "ephemeral-storage": "1Gi", GPU: "2", "hugepages-2Mi": "1Gi"}}],
        [{"type": "Container", "default": {"cpu": "10m", GPU: "1"}, "defaultRequest": {"ephemeral-storage": "9Gi"}}],
        [{"type": "Container", "min": {"cpu": "333m"}}, {"type": "Pod", "maxLimitRequestRatio": {"cpu": "3500m"}}],
    ],
    ids=["max", "min", "ratio", "pod", "defaults", "several"],
)
def test_every_size_of_a_reader_fits_a_limit_range(admin: Kube, namespace: str, entries: list[Any]) -> None:
    admin.create(names.LIMIT_RANGE, namespace, "range", spec={"limits": entries})
    ranges = admin.list(names.LIMIT_RANGE, namespace)
    of_job = {"spec": {"containers": [{"resources": {"limits": {"cpu": "8", "memory": "32Gi", GPU: "1"}}}]}}
    for template in (BARE, of_job):
        for pod in reader_pod.candidates(reader_pod.Purpose("claim"), "image", template, ranges):
            admitted = admin.call("POST", names.POD.path(namespace), pod, dryRun="All")
            assert admitted["spec"]["containers"][0]["resources"].get("limits", {}).get(GPU, "0") == "0"


@pytest.mark.nightly
def test_a_rule_that_is_newer_than_a_job_admits_its_reader_and_the_copy_of_its_model(
    admin: Kube, start_operator: Any, submit: Any, kubelet: Any, fedjob: Fedjob, demand: Any, volume: Path, namespace: str  # noqa: F811
) -> None:  # fmt: skip
    earlier = start_operator()
    finished(kubelet, admin, submit(), namespace, file_digest(volume / "run" / "model.safetensors"))
    assert earlier.stop() == 0
    demand("object.metadata.labels['team'] == 'a'", "object.spec.containers.all(c, has(c.readinessProbe))")
    assert "refuses a pod like the job's own" in fedjob("download", "digits", token=ADMIN, code=3).stderr
    start_operator("--job-pods", json.dumps({"labels": {"team": "a"}}))
    submit("tuned", model={"initial": {"fromJob": "digits"}})
    kubelet.run(names.COPY, 1)
    older = next(raw for raw in admin.list(names.VOLUME_CLAIM, namespace) if "digits" in raw["metadata"]["name"])
    time.sleep(1.1)  # creation times have whole seconds
    copy = {"labels": {names.ROLE_LABEL: names.SERVER}, "annotations": older["metadata"]["annotations"]}
    admin.create(names.VOLUME_CLAIM, namespace, "restored-last", metadata=copy, spec=older["spec"])
    with Hands(admin, namespace) as hands:
        fedjob("download", "digits", token=ADMIN)
    assert hands.pods[0]["metadata"]["labels"][names.JOB_LABEL] == "digits"


@pytest.mark.nightly
@pytest.mark.usefixtures("classes")
def test_the_pod_that_archives_the_audit_log_passes_the_rules_for_clients(
    admin: Kube, start_operator: Any, submit: Any, kubelet: Any, demand: Any, namespace: str
) -> None:
    store_old_segments(admin, namespace, AUDIT_LIVE_SEGMENTS.value + 4)
    limits = {"pod": {"priorityClassNames": ["research"], "tolerations": [POOL]}}
    admin.patch(names.SITE_POLICY, namespace, "default", {"spec": {"limits": limits}})
    demand(
        "'fedjob.dev/job' in object.metadata.labels && object.spec.priorityClassName == 'research'",
        "object.spec.tolerations.exists(t, t.key == 'example.com/pool')",
        exempt=SERVER,
    )
    try:
        start_operator()
        submit(scheduling={"priorityClassName": "research", "tolerations": [POOL]})
        kubelet.run(SERVER, 1)
        kubelet.run(CLIENT, 2)
        admin.create(names.VOLUME_CLAIM, namespace, "kept", spec=CLAIM)
        admin.patch(names.SITE_POLICY, namespace, "default", {"spec": {"audit": {"claim": "kept"}}})
        kubelet.run(archive_job.ROLE, 1)
    finally:  # later operators would list them
        admin.call("DELETE", names.CONFIG_MAP.path(namespace), labelSelector=SEGMENT_LABEL)


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("hard", "scopes"),
    [({"limits.cpu": "200m", "limits.memory": "200Mi"}, []), ({"pods": "0"}, ["Terminating"]), ({"pods": "0"}, ["NotBestEffort"])],
    ids=["small", "no-deadlines", "best-effort"],
)  # fmt: skip
def test_a_sites_reader_fits_a_quota(
    admin: Kube, fedjob: Fedjob, volume: Path, namespace: str, hard: dict[str, str], scopes: list[str]  # noqa: F811
) -> None:  # fmt: skip
    admin.create(names.VOLUME_CLAIM, namespace, "kept", spec=CLAIM)
    (volume / "outputs" / "digits" / "team.20260101T000000Z.a" / "script").mkdir(parents=True)
    quota(admin, namespace, "quota", hard, scopes=scopes)
    with Hands(admin, namespace):
        done = fedjob("site", "download", "digits", "--claim", "kept", "--image", "python", token=ADMIN)
    assert "waiting" not in done.stderr


@pytest.mark.nightly
def test_without_published_images_a_sites_reader_is_like_the_sites_own_operator(
    admin: Kube, fedjob: Fedjob, volume: Path, namespace: str  # noqa: F811
) -> None:  # fmt: skip
    admin.create(names.VOLUME_CLAIM, namespace, "kept", spec=CLAIM)
    (volume / "outputs" / "digits" / "team.20260101T000000Z.a" / "script").mkdir(parents=True)
    download = ("site", "download", "digits", "--claim", "kept")
    assert "--image" in fedjob(*download, token=ADMIN, code=3).stderr
    own = {"imagePullSecrets": [{"name": "own"}], "securityContext": {"runAsUser": 7}, **BARE["spec"]}
    (operator, *_) = reader_pod.candidates(reader_pod.Purpose("kept"), "site-operator:1", {"spec": own})
    metadata = {"name": "operator", "labels": {"app.kubernetes.io/name": "fedjob-site-operator"}}
    admin.call("POST", names.POD.path(namespace), {**operator, "metadata": metadata})
    with Hands(admin, namespace) as hands:
        fedjob(*download, token=ADMIN)
    (spec,) = (pod["spec"] for pod in hands.pods)
    assert spec["containers"][0]["image"] == "site-operator:1"
    assert (spec["imagePullSecrets"], spec["securityContext"]["runAsUser"]) == (own["imagePullSecrets"], 7)
