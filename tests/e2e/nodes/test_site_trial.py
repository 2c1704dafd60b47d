"""`helm test` of the site's chart, on a node with an announced GPU and stand-ins for its driver and its device.

The stand-ins reach the trial pod as the site's data. So does this machine's PyTorch, as the image may have none.
"""

from __future__ import annotations

import contextlib
import importlib.util
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
import yaml

from fedjob_operator import names
from harness import databases, stand_in_device
from harness.databases import PASSWORD
from harness.kubernetes.cluster import installation, network
from harness.kubernetes.cluster.cluster import Cluster, running
from harness.kubernetes.cluster.gpus import gpus
from harness.kubernetes.cluster.installation import SYSTEM
from harness.kubernetes.cluster.volumes import held_by
from harness.kubernetes.helm import ROOT, Helm, HelmError
from harness.kubernetes.kube import until
from harness.stand_in_driver import build_driver

from .conftest import NAME

pytestmark = pytest.mark.nightly

LOCAL, REMOTE = "near", "far"  # namespaces
LOCAL_VALUES = {"site": {"name": "near"}}
GATEWAY = f"fedjob-gateway.{SYSTEM}.svc.cluster.local:8443"
TRIAL = f"{names.JOB_LABEL}=helm-test"
KINDS = (names.JOB, names.POD, names.CONFIG_MAP, names.NETWORK_POLICY, names.VOLUME_CLAIM)
MOUNT = "/data/stand-ins"
TORCH = ("torch", "torchgen", "functorch", "nvidia", "typing_extensions.py", "sympy", "mpmath")
SKU = {"key": "sku", "value": "gpu", "effect": "NoSchedule"}


@dataclass(frozen=True)
class Site:
    """A release of the site's chart. values: those that every installation has."""

    cluster: Cluster
    helm: Helm
    namespace: str
    values: dict[str, Any]

    def install(self, **values):
        """Install or upgrade the release with these further values."""
        path = self.cluster.layout.folder / "site.yaml"
        path.write_text(yaml.safe_dump(self.values | values))
        chart = str(ROOT / "charts" / "fedjob-site")
        self.helm.run("upgrade", "--install", "site", chart, "-n", self.namespace, "-f", str(path))

    def test(self):
        """Return whether `helm test` passes, and its output. Checks that it leaves no object."""
        try:
            has_passed, output = True, self.helm.run("test", "site", "-n", self.namespace, "--logs")
        except HelmError as e:
            has_passed, output = False, str(e)
        print(output)  # noqa: T201 - for the report of the test
        until(
            "the trial to be gone",
            lambda: not any(self.cluster.admin.list(each, self.namespace, TRIAL) for each in KINDS),
        )
        return has_passed, output


@pytest.fixture(scope="module")
def cluster(binaries, images):
    with running(f"{NAME[:8]}-t", binaries) as made:
        for archive in images.archives_of("operator", "runtime", "gateway"):
            made.import_image(archive)
        with gpus(made, 1):
            yield made


@pytest.fixture(scope="module")
def hub(cluster, images):
    """A hub that leaves the namespace of the remote site to that site's own operator."""
    helm = installation.install(cluster, images)
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    for name in (LOCAL, REMOTE):
        cluster.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": labels}})
    gateway = f"gateway.address={GATEWAY},gateway.service.type=ClusterIP,gateway.service.port=8443"
    site = Site(cluster, helm, LOCAL, LOCAL_VALUES)
    site.install()  # which grants the hub's operator its rights there
    values = f"rbac.clusterWide=false,rbac.granted={{{LOCAL}}},{gateway}"
    chart = str(ROOT / "charts" / "fedjob")
    helm.run("upgrade", "fedjob", chart, "-n", SYSTEM, "--reset-then-reuse-values", "--set", values, "--wait")
    return helm


@pytest.fixture(scope="module")
def stand_ins(cluster):
    torch = importlib.util.find_spec("torch") or pytest.skip("needs PyTorch")
    directory = cluster.layout.folder / "stand-ins"
    build_driver(directory / "working")
    build_driver(directory / "broken", init=802)
    for name in ("stand_in_device.py", "stand_in_backend.py"):
        shutil.copy(Path(stand_in_device.__file__).with_name(name), directory)
    (directory / "packages").mkdir()
    for path in filter(Path.exists, (Path(torch.origin).parents[1] / name for name in TORCH)):
        subprocess.run(
            ["sh", "-c", 'cp -al "$0" "$1" 2>/dev/null || cp -a "$0" "$1"', path, directory / "packages"], check=True
        )
    startup = f"import sys, stand_in_device\nsys.path.append('{MOUNT}/packages')\nstand_in_device.switch_on('/tmp')\n"
    (directory / "sitecustomize.py").write_text(startup)
    return directory


@pytest.fixture(scope="module")
def remote(cluster, hub, images, stand_ins):
    fedjob = Path(sys.executable).with_name("fedjob")
    invite = [fedjob, "site", "invite", "far", "--allow", LOCAL, "--kubeconfig", cluster.kubeconfig]
    code = subprocess.run(invite, stdout=subprocess.PIPE, text=True, check=True).stdout.strip()
    values = {
        "joinCode": code,
        "data": [{"name": "stand-ins", "claim": "stand-ins"}],
        "test": {"image": images.runtime, "data": "stand-ins"},
    }
    with held_by(cluster, REMOTE, "stand-ins", stand_ins):
        yield Site(cluster, hub, REMOTE, values)


@pytest.fixture(scope="module")
def local(cluster, hub):
    return Site(cluster, hub, LOCAL, LOCAL_VALUES)


def with_gpus(driver, **pods):
    variables = {"PYTHONPATH": MOUNT, "LD_LIBRARY_PATH": f"{MOUNT}/{driver}"}
    env = [{"name": name, "value": value} for name, value in variables.items()]
    return {"pods": {"env": env, **pods}, "limits": {"pod": {"maxPerJob": {"nvidia.com/gpu": "1"}}}}


@contextlib.contextmanager
def runtime_class(cluster, handler):
    metadata = {"name": "nvidia"}
    cluster.apply({"apiVersion": "node.k8s.io/v1", "kind": "RuntimeClass", "metadata": metadata, "handler": handler})
    try:
        yield
    finally:
        cluster.plane.kubectl("delete", "runtimeclass", "nvidia")


def run_with_late_tainted_node(site):
    """Run the test. The only node becomes a tainted GPU node once the trial pod waits for one."""
    [node] = site.cluster.nodes
    kubectl = site.cluster.plane.kubectl
    with ThreadPoolExecutor() as pool:
        test = pool.submit(site.test)
        until("the trial pod", lambda: site.cluster.admin.list(names.POD, site.namespace, TRIAL), 60)
        kubectl("taint", "nodes", node.name, "sku=gpu:NoSchedule")
        kubectl("label", "nodes", node.name, "pool=gpus")
        try:
            return test.result()
        finally:
            kubectl("taint", "nodes", node.name, "sku-")
            kubectl("label", "nodes", node.name, "pool-")


def test_a_site_without_gpus_passes_and_its_data_stays_untouched(cluster, local):
    data = cluster.layout.folder / "scans"
    data.mkdir(mode=0o777)
    with held_by(cluster, LOCAL, "scans", data):
        local.install(
            policy={"pods": {"stateClaim": "scans"}}, data=[{"name": "scans", "claim": "scans", "subPath": "v1"}]
        )
        has_passed, output = local.test()
    assert has_passed
    assert "ok   volumes: wrote to /tmp, /dev/shm" in output
    assert not list(data.iterdir())
    assert output.count("POD LOGS") == 1


def test_the_pod_computes_on_a_tainted_node_writes_to_its_volumes_and_reaches_the_hub(remote):
    remote.install(policy=with_gpus("working", gpuNodeSelector={"pool": "gpus"}, gpuTolerations=[SKU]))
    has_passed, output = run_with_late_tainted_node(remote)
    assert has_passed
    for line in (
        "volumes: wrote to new claims",
        "data: stand-ins is readable",
        f"hub: reached {GATEWAY}",
        "on standin",
    ):
        assert line in output


def test_a_missing_toleration_is_named(remote):
    remote.install(policy=with_gpus("working", gpuNodeSelector={"pool": "gpus"}), test={"timeoutSeconds": 20})
    _, output = run_with_late_tainted_node(remote)
    assert "FAIL pod: NodesTainted" in output
    assert "spec.pods.tolerations" in output


def test_a_missing_runtime_is_named(cluster, local):
    local.install(policy={"pods": {"gpuRuntimeClassName": "nvidia"}}, test={"timeoutSeconds": 20})
    assert 'RuntimeClass "nvidia" not found' in local.test()[1]
    with runtime_class(cluster, "nvidia"):
        _, output = local.test()
    assert "FAIL pod: PodSetupFailed" in output
    assert "gpuRuntimeClassName" in output

    local.install(test={"gpu": "nvidia.com/gpu"})
    assert "FAIL GPU: the container has no NVIDIA driver" in local.test()[1]


def test_an_unusable_driver_and_a_blocked_hub_are_named(remote):
    remote.install(policy=with_gpus("broken"), networkPolicy={"hubCIDRs": ["192.0.2.1/32"]})
    _, output = remote.test()
    assert "FAIL GPU: the node's GPUs are not ready (CUDA error 802); start NVIDIA's Fabric Manager" in output
    assert f"FAIL hub: cannot reach {GATEWAY}" in output


def test_a_database_is_tried_with_its_password(cluster, local):
    with network.beside(cluster.layout, 9) as host, databases.running("postgresql", host.address, host.enter) as server:
        database = {"url": server.url(has_password=False), "passwordSecret": "omop"}
        local.install(data=[{"name": "omop", "database": database}])
        for password, line in [("wrong", "FAIL database omop: cannot connect"), (PASSWORD, "ok   database omop")]:
            secret = {"apiVersion": "v1", "kind": "Secret", "stringData": {"password": password}}
            cluster.apply({**secret, "metadata": {"name": "omop", "namespace": LOCAL}})
            has_passed, output = local.test()
            assert line in output
            assert has_passed == (password == PASSWORD)
