"""Both charts under a user ID that no image lists, and their `helm test` for a leader without watches."""

from __future__ import annotations

import hashlib
import json

import pytest
import yaml

from fedjob.api.limits import AUDIT_LIVE_SEGMENTS
from fedjob.trust.audit import SEGMENT_LABEL
from fedjob_operator import names
from fedjob_operator.controllers.audit import segments
from harness.kubernetes.audit_log import store_old_segments
from harness.kubernetes.cluster import installation, job_fixture, remote_site
from harness.kubernetes.cluster.cluster import running
from harness.kubernetes.cluster.installation import SYSTEM
from harness.kubernetes.cluster.job_fixture import TEAM
from harness.kubernetes.helm import ROOT, HelmError
from harness.kubernetes.kube import until

from .conftest import NAME

pytestmark = pytest.mark.nightly

ID = 1000680000
USER = {"runAsUser": ID, "runAsGroup": ID}
RBAC = "/apis/rbac.authorization.k8s.io/v1"


def upgrade(helm, release, chart, namespace, values):
    given = [f"--set-json={name}={json.dumps(value)}" for name, value in values.items()]
    helm.run("upgrade", release, str(ROOT / "charts" / chart), "-n", namespace, "--reset-then-reuse-values", *given)


def replace_pods(cluster, namespace, *deployments):
    """Wait until the Deployments have only pods of their latest template."""
    for name in deployments:
        cluster.plane.kubectl("rollout", "status", f"deployment/{name}", "-n", namespace, "--timeout=50s")
    until(
        "the previous pods to go",
        lambda: not any("deletionTimestamp" in pod["metadata"] for pod in cluster.admin.list(names.POD, namespace)),
    )


@pytest.fixture(scope="module")
def cluster(binaries, images):
    with running(f"{NAME[:8]}-u", binaries) as made:
        for archive in images.archives_of("operator", "server", "runtime", "gateway"):
            made.import_image(archive)
        yield made


@pytest.fixture(scope="module")
def hub(cluster, images):
    """The hub, whose jobs have no fsGroup that could make files accessible."""
    helm = installation.install(cluster, images)
    job_fixture.found(cluster, images)
    remote_site.expose(cluster, helm)
    values = {"podSecurityContext": USER, "jobs.podSecurityContext": {**USER, "fsGroup": None}}
    upgrade(helm, "fedjob", "fedjob", SYSTEM, values)
    replace_pods(cluster, SYSTEM, installation.NAME, "fedjob-gateway")
    return helm


@pytest.fixture(scope="module")
def far(cluster, hub, images, binaries, tmp_path_factory):
    with running(f"{NAME[:8]}-v", binaries) as site:
        for archive in images.archives_of("operator", "runtime"):
            site.import_image(archive)
        made = remote_site.join(cluster, site, images, tmp_path_factory.mktemp("far"))
        upgrade(
            made.helm, "site", "fedjob-site", remote_site.NAMESPACE, {"podSecurityContext": {**USER, "fsGroup": ID}}
        )
        replace_pods(site, remote_site.NAMESPACE, "site-operator")
        yield made


def users(cluster, namespace):
    """Return the user ID of each kind of pod."""
    found = set()
    for pod in cluster.admin.list(names.POD, namespace):
        labels = pod["metadata"]["labels"]
        kind = labels.get(names.ROLE_LABEL) or labels["app.kubernetes.io/name"]
        found.add((kind, pod["spec"]["securityContext"]["runAsUser"]))
    return found


def test_a_job_with_a_remote_site_gives_the_bytes_of_a_local_run(cluster, hub, far, tmp_path):
    assert "watches are established" in hub.run("test", "fedjob", "-n", SYSTEM, "--logs")
    assert "watches are established" in far.helm.run("test", "site", "-n", remote_site.NAMESPACE, "--logs")
    path = tmp_path / "job.yaml"
    path.write_text(yaml.safe_dump(remote_site.steady("stranger", ("hospital-a", remote_site.NAME), 3)))
    expected = job_fixture.local_model(path, tmp_path)

    job = job_fixture.applied(cluster, path)
    clients = f"{names.ROLE_LABEL}={names.CLIENT}"
    until(
        "both clients",
        lambda: job.pods(names.CLIENT) and far.cluster.admin.list(names.POD, remote_site.NAMESPACE, clients),
    )
    assert users(cluster, SYSTEM) == {("fedjob-operator", ID), ("gateway", ID), ("fedjob-test", ID)}
    assert users(cluster, TEAM) == {(names.SERVER, ID), (names.CLIENT, ID)}
    of_site = {("fedjob-site-operator", ID), ("fedjob-site-test", ID), (names.CLIENT, ID)}
    assert users(far.cluster, remote_site.NAMESPACE) == of_site
    job.complete()
    assert job.model() == expected
    assert (job.run / "model.safetensors").stat().st_uid == ID
    far.paste(cluster, tmp_path, f"fedjob download stranger -n {TEAM} --output downloaded.safetensors")
    assert hashlib.sha256((tmp_path / "downloaded.safetensors").read_bytes()).hexdigest() == expected


def test_a_site_archives_its_audit_log_on_a_claim_of_its_own_and_reads_it_back(far, tmp_path):
    site, namespace = far.cluster, remote_site.NAMESPACE
    operator = "app.kubernetes.io/name=fedjob-site-operator"
    site.plane.kubectl("scale", "deployment/site-operator", "-n", namespace, "--replicas=0")
    until("the operator to stop", lambda: not site.admin.list(names.POD, namespace, operator))
    site.admin.call("DELETE", names.CONFIG_MAP.path(namespace), labelSelector=SEGMENT_LABEL)
    hashes = store_old_segments(site.admin, namespace, AUDIT_LIVE_SEGMENTS.value)
    site.plane.kubectl("scale", "deployment/site-operator", "-n", namespace, "--replicas=1")

    until("32 segments to go", lambda: not site.admin.get(names.CONFIG_MAP, namespace, segments.name_of(32)), 180.0)
    assert site.admin.get(names.VOLUME_CLAIM, namespace, "fj-audit-archive")["status"]["phase"] == "Bound"
    far.paste(site, tmp_path, f"fedjob audit verify -n {namespace} --head {hashes[0]}")
    shown = far.paste(site, tmp_path, f"fedjob audit show -n {namespace} -o json")
    assert [json.loads(line)["hash"] for line in shown.splitlines()][: len(hashes)] == hashes


def forbid_watches_of_pods(cluster, path):
    role = cluster.admin.call("GET", path)
    [rule] = [rule for rule in role["rules"] if rule["resources"] == ["pods"]]
    rule["verbs"].remove("watch")
    cluster.admin.call("PUT", path, role)


def test_helm_test_of_both_charts_names_a_forbidden_watch(cluster, hub, far):
    """Afterwards, the hub's leader fails its liveness probe, and the other replica takes over."""
    forbid_watches_of_pods(cluster, f"{RBAC}/clusterroles/fedjob-operator")
    forbid_watches_of_pods(far.cluster, f"{RBAC}/namespaces/{remote_site.NAMESPACE}/roles/site-operator")
    charts = ((cluster, hub, "fedjob", SYSTEM), (far.cluster, far.helm, "site", remote_site.NAMESPACE))

    def leader(of, namespace):
        return of.admin.get(names.LEASE, namespace, names.OPERATOR_LEASE)["spec"]["holderIdentity"]

    for of, _, _, namespace in charts:  # open watches outlast their permission
        of.plane.kubectl("delete", "pod", leader(of, namespace), "-n", namespace)
    for _, helm, release, namespace in charts:
        with pytest.raises(HelmError, match=r"FAIL the leader \S+ is not ready: cannot watch .*403 Forbidden"):
            helm.run("test", release, "-n", namespace, "--logs")

    first = leader(cluster, SYSTEM)
    pods = cluster.admin.list(names.POD, SYSTEM, installation.SELECTOR)
    ready = {pod["metadata"]["name"]: pod["status"]["containerStatuses"][0]["ready"] for pod in pods}
    assert not ready.pop(first)
    assert list(ready.values()) == [True], "the standby keeps the hub's Service available"
    until("the standby to take over", lambda: leader(cluster, SYSTEM) in ready, 240.0)
