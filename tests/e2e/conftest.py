"""Fixtures of the tests that need a real API server. `make e2e` runs them; without its binaries, they are skipped.

All tests of a run share one control plane, and each has its own namespace.
"""

from __future__ import annotations

import contextlib
import os
import re
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from fedjob_operator import names
from harness import forked_cli
from harness.kubernetes import measures
from harness.kubernetes.api_proxy import ApiProxy
from harness.kubernetes.control_plane import ADMIN, ControlPlane, control_plane
from harness.kubernetes.kube import Kube, RefusedError, until

HERE = Path(__file__).parent
ROOT = HERE.parents[1]
BINARIES = "FEDJOB_CONTROL_PLANE"
DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
_PLANE = pytest.StashKey[ControlPlane]()


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Skip the tests if binaries are missing, and note their measures."""
    missing = not (os.environ.get(BINARIES) and shutil.which("etcd"))
    why = pytest.mark.skip(reason=f"needs etcd and {BINARIES}=$(hack/control-plane); `make e2e` sets it")
    for item in items:
        if item.path.is_relative_to(HERE):
            item.user_properties += [("measure", name) for name in {m.args[0] for m in item.iter_markers("measure")}]
            if missing:
                item.add_marker(why)


_tallies: dict[str, measures.Tally] = {}


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    """Count a test for its measures: its call, and a failed setup or teardown."""
    properties = dict(report.user_properties)
    if "measure" not in properties or (report.when != "call" and report.passed):
        return
    figures: list[Any] = [value for key, value in report.user_properties if key == "measured"]
    for key, name in report.user_properties:
        if key == "measure":
            counters = _tallies.setdefault(str(name), measures.Tally())
            counters.add(report.nodeid, report.outcome, report.duration, figures)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Print a line per measure, and write the measures to the file that MEASURES names."""
    for line in measures.table(_tallies):
        terminalreporter.write_line(line)
    if path := os.environ.get("MEASURES"):
        measures.write(Path(path), _tallies)


@pytest.fixture
def measured(request: pytest.FixtureRequest) -> Callable[..., None]:
    """Record a figure of this test's measure: `measured(value, unit, goal, met, **detail)`."""

    def give(value: object, unit: str, goal: str, met: bool, **detail: object) -> None:
        figure = {"value": value, "unit": unit, "goal": goal, "met": met, "detail": detail}
        request.node.user_properties.append(("measured", figure))

    return give


@pytest.fixture(scope="session")
def plane(pytestconfig: pytest.Config) -> Iterator[ControlPlane]:
    """One control plane for all tests, with the CRDs."""
    with control_plane(Path(os.environ[BINARIES])) as made:
        admin = made.user(ADMIN)
        for path in sorted((ROOT / "crds").glob("*.yaml")):
            install(admin, yaml.safe_load(path.read_text()))
        pytestconfig.stash[_PLANE] = made
        yield made
        if kept := os.environ.get("FEDJOB_AUDIT"):  # for test_rights.py
            shutil.copy(made.folder / "audit.log", Path(kept, f"{os.getpid()}.log"))


def install(admin: Kube, definition: dict[str, Any]) -> None:
    """Create a CustomResourceDefinition, and wait until its kind is served."""
    name = definition["metadata"]["name"]
    admin.call("POST", DEFINITIONS, definition, fieldValidation="Strict")
    spec = definition["spec"]
    path = f"/apis/{spec['group']}/{spec['versions'][0]['name']}/{spec['names']['plural']}"
    until(f"the API server to serve {name}", lambda: _served(admin, name, path))


def _served(admin: Kube, name: str, path: str) -> bool:
    conditions = admin.call("GET", f"{DEFINITIONS}/{name}")["status"].get("conditions") or ()
    if not any(c["type"] == "Established" and c["status"] == "True" for c in conditions):
        return False
    try:
        return bool(admin.call("GET", path))
    except RefusedError:
        return False


@pytest.fixture(scope="session")
def admin(plane: ControlPlane) -> Kube:
    """The API server, as an administrator."""
    return plane.user(ADMIN)


@pytest.fixture
def namespace(admin: Kube, request: pytest.FixtureRequest) -> Iterator[str]:
    """The test's own namespace, with Pod Security "restricted" and a service account.

    Deletes the jobs and sites that the test leaves, or the operators of later tests would reconcile them.
    """
    name = re.sub(r"[^a-z0-9]+", "-", request.node.name.lower()).strip("-")[:50].rstrip("-")
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    body = {"metadata": {"generateName": f"{name}-", "labels": labels}}
    made = str(admin.call("POST", "/api/v1/namespaces", body)["metadata"]["name"])
    until(f"the service account of {made}", lambda: _has_account(admin, made))  # without it, pods are rejected
    yield made
    _delete_resources(admin, made)


def _delete_resources(admin: Kube, namespace: str) -> None:
    """Delete the jobs of a namespace, their SiteJobs anywhere, and the sites that exist for this namespace."""
    with contextlib.suppress(RefusedError):  # a control plane without our kinds
        for job in admin.list(names.FEDERATED_JOB, namespace):
            admin.delete(names.FEDERATED_JOB, namespace, job["metadata"]["name"])
        for part in admin.list(names.SITE_JOB):
            if namespace in (part["metadata"]["namespace"], part["spec"]["job"]["namespace"]):
                with contextlib.suppress(RefusedError):  # the garbage collector may have been faster
                    admin.delete(names.SITE_JOB, part["metadata"]["namespace"], part["metadata"]["name"])
        for site in admin.list(names.FEDERATED_SITE):
            if namespace in (site["metadata"]["namespace"], *site["spec"].get("allowedNamespaces", ())):
                admin.delete(names.FEDERATED_SITE, site["metadata"]["namespace"], site["metadata"]["name"])


@pytest.fixture(scope="module", autouse=True)
def _no_leftovers(request: pytest.FixtureRequest) -> Iterator[None]:
    """Fail a file whose tests leave resources on the shared control plane, where they would disturb later tests."""
    yield
    if (plane := request.config.stash.get(_PLANE, None)) is None:
        return
    admin, left = plane.user(ADMIN), []
    for kind in (names.FEDERATED_JOB, names.SITE_JOB, names.FEDERATED_SITE):
        for metadata in (found["metadata"] for found in admin.list(kind)):
            if "deletionTimestamp" not in metadata:
                left.append(f"{kind.name} {metadata['namespace']}/{metadata['name']}")
                admin.delete(kind, metadata["namespace"], metadata["name"])  # so that only this file fails
    assert left == []


def _has_account(admin: Kube, namespace: str) -> bool:
    try:
        return bool(admin.call("GET", f"/api/v1/namespaces/{namespace}/serviceaccounts/default"))
    except RefusedError:
        return False


@pytest.fixture
def proxy(plane: ControlPlane) -> Iterator[ApiProxy]:
    """A proxy in front of the API server that records requests and injects faults."""
    with ApiProxy(plane.port, plane.ca, plane.folder / "server.crt", plane.folder / "server.key") as made:
        yield made


@pytest.fixture(scope="session")
def cli() -> Iterator[Path]:
    """The program `fedjob`, for tests that run it many times."""
    with forked_cli.installed() as program:
        yield program


@pytest.fixture(name="until")
def until_fixture() -> Any:
    """Wait for a condition: `until(what, found)`."""
    return until
