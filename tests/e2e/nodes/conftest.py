"""Fixtures of the tests on a real cluster, with kubelet, containerd and images. A run shares one cluster of one node.

If this machine lacks something, the tests are skipped with the reason.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from fedjob_operator.names import POD
from harness.kubernetes.cluster import host, installation, job_fixture
from harness.kubernetes.cluster.cluster import Cluster, failure, running
from harness.kubernetes.cluster.images import Images
from harness.kubernetes.helm import Helm
from harness.kubernetes.kube import Kube, until
from harness.machine.consortium import Consortium, founded
from harness.machine.site import MachineSite

NAME = os.environ.get("FEDJOB_CLUSTER", "e2e")  # set another name for a second run at the same time
START_SECONDS = 600  # for up to two clusters and the import of images, within the first test that needs them


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Give each test a timeout that includes the start of the cluster."""
    for item in items:
        if item.path.is_relative_to(Path(__file__).parent):
            own = item.get_closest_marker("timeout")
            item.add_marker(pytest.mark.timeout(max(START_SECONDS + 300, own.args[0] if own else 0)))


def _binaries() -> Path:
    """Return the folder of the binaries. Skips the test if this machine cannot run a cluster."""
    given = os.environ.get("FEDJOB_CONTROL_PLANE")
    if why := host.lacking(Path(given) if given else None):
        pytest.skip(why)
    assert given
    return Path(given)


@pytest.fixture(scope="session")
def binaries() -> Path:
    """The folder of programs that hack/control-plane prints."""
    return _binaries()


@pytest.fixture(scope="session")
def has_nightly_tests(request: pytest.FixtureRequest) -> bool:
    """Whether this run has a nightly test."""
    return any(item.get_closest_marker("nightly") for item in request.session.items)


@pytest.fixture(scope="session")
def images(has_nightly_tests: bool) -> Images:
    """The images that hack/images has built. Only nightly tests may use that of the examples."""
    folder = Path(os.environ.get("FEDJOB_IMAGES", "build/images")).resolve()  # some tests change the directory
    found = Images(folder, has_examples=has_nightly_tests)
    if why := found.lacking():
        pytest.skip(why)
    return found


@pytest.fixture(scope="session")
def cluster(binaries: Path, images: Images) -> Iterator[Cluster]:
    """A real cluster with fedjob's images."""
    with running(NAME, binaries) as made:
        for archive in images.archives:
            made.import_image(archive)
        yield made


@pytest.fixture(autouse=True)
def _blas_as_in_pods(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let local runs choose the BLAS kernels that pods choose, as tests compare their bytes."""
    monkeypatch.delenv("OPENBLAS_CORETYPE", raising=False)


@pytest.fixture(autouse=True)
def _stands(request: pytest.FixtureRequest) -> None:
    """Fail at once, with the end of the log, if a process of the cluster has exited in an earlier test."""
    if "cluster" in request.fixturenames:
        request.getfixturevalue("cluster").check()


@pytest.fixture(scope="session")
def admin(cluster: Cluster) -> Kube:
    """The API server, as an administrator."""
    return cluster.admin


@pytest.fixture(scope="session")
def hub(cluster: Cluster, images: Images) -> Helm:
    """The Helm that has installed the hub's chart, with three hospitals registered."""
    helm = installation.install(cluster, images)
    job_fixture.found(cluster, images)
    return helm


@pytest.fixture(scope="module")
def consortium(cluster: Cluster, hub: Helm, images: Images) -> Iterator[Consortium]:
    """The hub, open to sites on one machine."""
    with founded(cluster, hub, images) as made:
        yield made


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Any:
    """Add the cluster's diagnostics to the report of a failed test, as the cluster is removed after the run."""
    report = yield
    if report.failed:
        clusters = (found for found in getattr(item, "funcargs", {}).values() if isinstance(found, Cluster))
        report.sections.extend(("the cluster", failure(made)) for made in clusters)
        sites = (found for found in getattr(item, "funcargs", {}).values() if isinstance(found, MachineSite))
        report.sections.extend((site.name, site.describe()) for site in sites)
    return report


@pytest.fixture
def pod(cluster: Cluster, admin: Kube, namespace: str) -> Callable[..., Any]:
    """Create a pod that Pod Security "restricted" admits: `pod(name, image, command…, volumes={folder: claim})`."""

    def make(name: str, image: str, *command: str, volumes: dict[str, str] | None = None) -> Any:
        claims = list(enumerate((volumes or {}).items()))
        container = {
            "name": "main",
            "image": image,
            "command": list(command),
            "securityContext": {
                "allowPrivilegeEscalation": False,
                "readOnlyRootFilesystem": True,
                "capabilities": {"drop": ["ALL"]},
            },
            "volumeMounts": [{"name": f"v{i}", "mountPath": folder} for i, (folder, _) in claims],
        }
        spec = {
            "restartPolicy": "Never",
            "automountServiceAccountToken": False,
            "terminationGracePeriodSeconds": 1,
            "securityContext": {
                "runAsNonRoot": True,
                "runAsUser": 65532,
                "runAsGroup": 65532,
                "seccompProfile": {"type": "RuntimeDefault"},
            },
            "containers": [container],
            "volumes": [{"name": f"v{i}", "persistentVolumeClaim": {"claimName": claim}} for i, (_, claim) in claims],
        }
        return admin.create(POD, namespace, name, spec=spec, metadata={"labels": {"app": name}})

    return make


@pytest.fixture
def output(cluster: Cluster, admin: Kube, namespace: str) -> Callable[[str], str]:
    """Wait until a pod has succeeded, and return its output."""

    def read(name: str) -> str:
        def ended() -> str:
            phase = str(admin.get(POD, namespace, name)["status"].get("phase"))
            assert phase != "Failed", cluster.plane.kubectl("logs", name, "--namespace", namespace)
            return phase if phase == "Succeeded" else ""

        until(f"the pod {name} to end", ended)
        return cluster.plane.kubectl("logs", name, "--namespace", namespace)

    return read
