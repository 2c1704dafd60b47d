"""A hub, a site in its own cluster and a machine site of 0.5.0 upgrade by the guides, in the middle of a job."""

import json
import re

import pytest
import yaml

from fedjob import __version__
from fedjob_operator import names
from harness import releases
from harness.kubernetes import pages
from harness.kubernetes.cluster import cluster as clusters
from harness.kubernetes.cluster import containerd, job_fixture, release_image, remote_site
from harness.kubernetes.cluster.installation import SYSTEM
from harness.kubernetes.cluster.job_fixture import TEAM
from harness.kubernetes.helm import Helm
from harness.kubernetes.kube import until
from harness.machine import daemons, host
from harness.machine.consortium import IMAGE, STEADY, train_locally
from harness.machine.site import DATA, SERVICE, describe_job, prepared
from harness.sources import ROOT

from .conftest import NAME

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(2400)]
OLD = "0.5.0"
FAR, MACHINE = remote_site.NAME, "hospital-m"
RULE = {"name": "study", "images": [{"repository": IMAGE[:-2]}], "inlineCode": "Allow", "env": ["ROUND_SECONDS"]}


@pytest.fixture
def old_archives(images, tmp_path_factory):
    """The release's images by role. The server's is also the training image."""
    return {
        role: release_image.write(images, releases.V0_5, tmp_path_factory.mktemp(role), role, tag=OLD, is_whole=True)[1]
        for role in ("operator", "server")
    }


@pytest.fixture
def hub_cluster(binaries, images, old_archives):
    with clusters.running(f"{NAME[:6]}-u", binaries) as made:
        for archive in (*images.archives_of("operator", "server", "gateway"), *old_archives.values()):
            made.import_image(archive)
        containerd.tag(made.nodes[0], f"localhost/fedjob-gateway:{images.tag}", f"localhost/fedjob-gateway:{OLD}")
        yield made


@pytest.fixture
def far(binaries, images, old_archives, hub_cluster):
    with clusters.running(f"{NAME[:6]}-v", binaries) as made:
        for archive in (*images.archives_of("operator"), *old_archives.values()):
            made.import_image(archive)
        containerd.tag(made.nodes[0], f"localhost/fedjob-server:{OLD}", IMAGE)
        yield remote_site.RemoteSite(
            FAR, hub_cluster, made, Helm(binaries / "helm", made.layout.folder, made.kubeconfig)
        )


@pytest.fixture
def machine(hub_cluster, old_archives):
    if why := host.lacking("Podman"):
        pytest.skip(why)
    with prepared(hub_cluster, MACHINE, "Podman", 7) as made:
        daemons.serve_image(made.host, old_archives["server"], IMAGE, "Podman")
        yield made


def install_release(old, far, machine):
    """Install the hub and connect both sites, with the release's charts and commands. Every job needs approval."""
    hub = far.hub
    address = hub.nodes[0].address
    far.paste(hub, old, f"""
        kubectl create namespace {TEAM}
        helm install fedjob charts/fedjob -n {SYSTEM} --create-namespace --wait --set 'rbac.namespaces={{{TEAM}}}' \\
          --set gateway.address={address}:30443,gateway.service.type=NodePort,gateway.service.nodePort=30443
    """)  # fmt: skip
    values = {
        "policy": {"rules": [RULE], "pods": {"stateClaim": "state"}},
        "claims": [{"name": "state", "size": "1Gi", "accessModes": ["ReadWriteOnce"]}],
        "networkPolicy": {"hubCIDRs": [f"{address}/32"]},
    }
    (old / "site.yaml").write_text(yaml.safe_dump(values))
    far.paste(far.cluster, old, far.invite(old))
    far.approve(old)
    machine.join(policy={"rules": [RULE]})


def approve(job, far, machine, folder):
    def count_waiting():
        return sum("NeedsApproval" in str(site) for site in job.raw.get("status", {}).get("sites", ()))

    job.wait("to wait for both approvals", lambda: count_waiting() == 2)
    shown = far.paste(far.cluster, folder, f"fedjob approvals {job.name} -n fedjob -o json")
    far.paste(far.cluster, folder, f"fedjob approve {job.name} -n fedjob --digest {json.loads(shown)['digest']}")
    shown = machine.host.run("fedjob-site", "approvals", job.name, "-o", "json").stdout
    machine.run("approve", job.name, "--digest", json.loads(shown)["digest"])


def list_operator_images(cluster, namespace):
    pods = cluster.admin.list(names.POD, namespace)
    images = {pod["spec"]["containers"][0]["image"] for pod in pods if pod["status"]["phase"] == "Running"}
    return {image for image in images if "fedjob-operator" in image}


def upgrade_hub(far, clone):
    upgrade, check, *_ = re.findall(r"(?s)```sh\n(.*?)```", pages.read("guides/hub-admin/upgrade.md"))
    far.paste(far.hub, clone, upgrade + check)
    await_operator(far.hub, SYSTEM)


def upgrade_far_site(far, clone):
    [commands] = pages.blocks_under(remote_site.SITE_GUIDE, "Upgrade")
    far.paste(far.cluster, clone, commands[commands.index("kubectl") :])  # with the chart of the clone
    await_operator(far.cluster, remote_site.NAMESPACE)


def await_operator(cluster, namespace):
    current = {f"localhost/fedjob-operator:{__version__}"}
    until("only the new operator to run", lambda: list_operator_images(cluster, namespace) == current, 120)


def test_the_model_keeps_its_bytes_and_no_script_restarts(hub_cluster, far, machine, tmp_path, monkeypatch):
    def describe(name, rounds):
        trainer = {"command": ["python", "train.py", "--keep"]}
        return describe_job(
            name, IMAGE, STEADY, {FAR: None, MACHINE: DATA}, workflow={"rounds": rounds}, trainer=trainer
        )

    def train_until(rounds):
        machine.gate.let(rounds)
        job.round_reached(rounds)

    expected = train_locally(describe("upgraded", 6), tmp_path)
    clone = tmp_path / "clone"
    clone.mkdir()
    (clone / "charts").symlink_to(ROOT / "charts")
    (clone / "fedjob-site").symlink_to(ROOT / "charts" / "fedjob-site")
    old = releases.unpack(releases.V0_5, machine.host.folder / "release")
    monkeypatch.setenv("PYTHONPATH", f"{old}/runtime:{old}/operator")
    install_release(old, far, machine)
    assert OLD in machine.run("--version")
    assert list_operator_images(far.cluster, remote_site.NAMESPACE) == {f"localhost/fedjob-operator:{OLD}"}
    job = job_fixture.submit(hub_cluster, describe("upgraded", 6))
    approve(job, far, machine, old)
    train_until(1)
    server = job.uids(names.SERVER)

    monkeypatch.delenv("PYTHONPATH")
    upgrade_hub(far, clone)
    train_until(2)
    upgrade_far_site(far, clone)
    train_until(3)
    machine.host.kill(SERVICE)
    machine.start_service()
    machine.await_connection()
    train_until(4)
    assert job.uids(names.SERVER) == server

    job.strike(names.SERVER)  # the new operator restarts the old server
    machine.gate.let(6)
    job.complete()
    assert job.model() == expected
    assert job.raw["status"]["server"]["image"].endswith(OLD)
    assert job.restarts(names.CLIENT) == 0
    assert [machine.count_starts(job, number) for number in range(4)] == [1, 1, 1, 1]
    assert "intact" in machine.run("audit", "verify")
    assert "intact" in far.paste(far.cluster, clone, "fedjob audit verify -n fedjob 2>&1")

    later = job_fixture.submit(hub_cluster, describe("later", 6))
    approve(later, far, machine, clone)
    until("the rejection of the release's image", lambda: later.condition("Failed")[1] == "UnsupportedVersion", 300)
    assert later.raw["status"]["server"]["image"].endswith(__version__)
