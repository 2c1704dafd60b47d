"""Fixtures with the operator as a process with its own permissions, and with stand-ins for users and kubelets."""

from __future__ import annotations

import contextlib
import os
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
import yaml

from fedjob.local.ports import reserve_port
from fedjob.telemetry.records import JobRef, Progress, SiteStatus, Status
from fedjob_operator import names
from fedjob_operator.hub_api import progress as reports
from fedjob_operator.names import PROGRESS_MANAGER
from fedjob_operator.resources.observed import stamp
from harness.kubernetes.control_plane import ADMIN, OPERATOR, ControlPlane
from harness.kubernetes.kube import APPLY, PATIENCE_SECONDS, Kube, RefusedError, until
from harness.kubernetes.replica import LONG_LEASE, Kept, Operator, begin

ROOT = Path(__file__).parents[4]
SYSTEM = "fedjob-system"
RBAC = "/apis/rbac.authorization.k8s.io/v1"
ADMISSION = "/apis/admissionregistration.k8s.io/v1"


@pytest.fixture(scope="session", autouse=True)
def rights(request: pytest.FixtureRequest) -> None:
    """Create the operator's namespace, and apply `operator/role.yaml` and `operator/admission.yaml`."""
    if not os.environ.get("FEDJOB_CONTROL_PLANE"):
        return
    plane: ControlPlane = request.getfixturevalue("plane")
    grant_rights(plane.user(ADMIN), ROOT)


def grant_rights(admin: Kube, source: Path) -> None:
    """Create the operator's namespace, Roles and admission policies from a source tree."""
    admin.call("POST", "/api/v1/namespaces", {"metadata": {"name": SYSTEM}})
    subject = {"kind": "User", "name": "operator", "apiGroup": "rbac.authorization.k8s.io"}
    for role in yaml.safe_load_all((source / "operator" / "role.yaml").read_text()):
        kind = role["kind"]
        place = f"{RBAC}/namespaces/{SYSTEM}" if kind == "Role" else RBAC
        admin.call("POST", f"{place}/{kind.lower()}s", role)
        reference = {"apiGroup": "rbac.authorization.k8s.io", "kind": kind, "name": role["metadata"]["name"]}
        body = {"metadata": {"name": "fedjob-operator"}, "roleRef": reference, "subjects": [subject]}
        admin.call("POST", f"{place}/{kind.lower()}bindings", body)
    for policy in policies(source):
        admin.call("POST", f"{ADMISSION}/validatingadmissionpolicies", policy)
        metadata = {"name": policy["metadata"]["name"]}
        spec: dict[str, Any] = {"policyName": metadata["name"], "validationActions": ["Deny"]}
        if "paramKind" in policy["spec"]:  # the SitePolicy of the Job's own namespace
            spec["paramRef"] = {"name": "default", "parameterNotFoundAction": "Deny"}
        admin.call("POST", f"{ADMISSION}/validatingadmissionpolicybindings", {"metadata": metadata, "spec": spec})


def policies(source: Path = ROOT) -> list[Any]:
    """Return the admission policies for the operator's writes, adapted to the users of these tests."""
    text = (source / "operator" / "admission.yaml").read_text()
    account = '== "system:serviceaccount:fedjob-system:fedjob-operator"'
    assert account in text
    return list(yaml.safe_load_all(text.replace(account, 'in ["operator", "limited"]')))


@pytest.fixture
def lease(request: pytest.FixtureRequest) -> tuple[str, ...]:
    """The options of an operator for its lease. Nightly tests have the machine to themselves, and keep the default."""
    return () if request.node.get_closest_marker("nightly") else (LONG_LEASE,)


def free_lease(admin: Kube) -> None:
    """Delete the hub's Lease, so that the next replica need not wait for a killed one."""
    with contextlib.suppress(RefusedError):  # no replica has led
        admin.delete(names.LEASE, SYSTEM, names.OPERATOR_LEASE)


@dataclass
class Replicas:
    """Operator processes on a control plane. folder: for their logs. lease: their options for the lease."""

    plane: ControlPlane
    folder: Path
    lease: tuple[str, ...]
    started: list[Operator] = field(default_factory=list)

    def start(
        self, *more: str, url: str = "", identity: str = "replica-1", token: str = OPERATOR, source: Path | None = None
    ) -> Operator:
        """Start a replica."""
        metrics, reports = reserve_port(), reserve_port()
        arguments = [
            "--namespace", SYSTEM, "--identity", identity, "--runtime-image", "example/runtime:1", "--server-image", "example/server:1",
            "--hub-url", f"https://127.0.0.1:{reports}", "--hub-name", "hub.test", *self.lease, *more,
        ]  # fmt: skip
        log = self.folder / f"operator-{len(self.started)}.log"
        self.started.append(begin(arguments, self.plane.kubeconfig(token, url), log, metrics, reports, source))
        return self.started[-1]

    def end(self) -> None:
        """Kill those that still run, and free their lease."""
        while self.started:
            self.started.pop().end()
        free_lease(self.plane.user(ADMIN))


@pytest.fixture
def start_operator(plane: ControlPlane, lease: tuple[str, ...], tmp_path: Path) -> Iterator[Callable[..., Operator]]:
    """Start replicas. Those that still run at the end of the test are killed."""
    replicas = Replicas(plane, tmp_path, lease)
    yield replicas.start
    replicas.end()


@pytest.fixture(scope="module")
def _shared_replicas(plane: ControlPlane, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Replicas]:
    replicas = Replicas(plane, tmp_path_factory.mktemp("shared-operator"), (LONG_LEASE,))
    yield replicas
    replicas.end()


@pytest.fixture(autouse=True)
def _no_operator_unless_shared(request: pytest.FixtureRequest, _shared_replicas: Replicas) -> None:
    if _shared_replicas.started and "shared_operator" not in request.fixturenames:
        _shared_replicas.end()


@pytest.fixture
def shared_operator(_shared_replicas: Replicas) -> Operator:
    """An operator with default options, which consecutive tests of a file share. A test must not stop it."""
    return _shared_replicas.started[0] if _shared_replicas.started else _shared_replicas.start()


@pytest.fixture
def keep_operator(start_operator: Callable[..., Operator]) -> Iterator[Callable[..., Kept]]:
    """Start a replica, and restart it whenever it exits."""
    kept: list[tuple[Kept, threading.Thread]] = []

    def keep(*more: str, **options: Any) -> Kept:
        replica = Kept(lambda: start_operator(*more, **options))
        thread = threading.Thread(target=replica.run, daemon=True)
        thread.start()
        kept.append((replica, thread))
        return replica

    yield keep
    for replica, thread in kept:
        replica.stop()
        thread.join(10)


@pytest.fixture
def namespace(admin: Kube, namespace: str) -> str:
    """The test's own namespace, with a policy that allows everything, and two sites that accept its jobs."""
    for site in sites_of(namespace):
        admin.create(names.FEDERATED_SITE, SYSTEM, site, spec={"approved": True, "allowedNamespaces": [namespace]})
    allow_all(admin, namespace)
    return namespace


def allow_all(admin: Kube, namespace: str) -> None:
    """Create a policy in a namespace that accepts all jobs of the tests."""
    rule = {
        "name": "all",
        "images": [{"repository": "example/runtime"}],
        "inlineCode": "Allow",
        "approval": "Automatic",
    }
    admin.create(names.SITE_POLICY, namespace, "default", spec={"rules": [rule]})


def sites_of(namespace: str) -> tuple[str, str]:
    """Return the names of a test's two sites."""
    return f"a-{namespace}"[:63].rstrip("-"), f"b-{namespace}"[:63].rstrip("-")


def running() -> dict[str, Any]:
    """Return the status of a pod that has just become ready."""
    now = stamp(datetime.now(UTC))
    kinds = ("Ready", "ContainersReady", "PodScheduled")
    conditions = [{"type": kind, "status": "True", "lastTransitionTime": now} for kind in kinds]
    return {"phase": "Running", "conditions": conditions}


@dataclass
class Kubelet:
    """Stands in for the kubelet in one namespace: writes the status of pods that the Job controller has created."""

    kube: Kube
    namespace: str

    def pods(self, role: str) -> list[Any]:
        """Return the pods of a role."""
        return self.kube.list(names.POD, self.namespace, f"{names.ROLE_LABEL}={role}")

    def live(self, role: str) -> list[Any]:
        """Return the pods of a role that have not ended."""
        return [pod for pod in self.pods(role) if pod["status"].get("phase") not in ("Succeeded", "Failed")]

    def run(self, role: str, count: int) -> list[Any]:
        """Wait for `count` live pods of a role, and mark them as running."""
        pods = until(f"{count} {role} pods", lambda: len(found := self.live(role)) >= count and found)
        for pod in pods:
            self.start(pod)
        return list(pods)

    def start(self, pod: Any) -> None:
        """Mark a pod as running and ready."""
        self.write(pod, running())

    def run_all(self, role: str, count: int) -> None:
        """Mark pods of a role as running as they appear, until `count` are."""
        ran: set[str] = set()

        def all_run() -> bool:
            for pod in self.live(role):
                if pod["metadata"]["uid"] not in ran:
                    self.start(pod)
                    ran.add(pod["metadata"]["uid"])
            return len(ran) >= count

        until(f"{count} {role} pods", all_run, 300.0)

    def end(self, pod: Any, code: int, words: str = "") -> None:
        """End a pod's container."""
        name = pod["spec"]["containers"][0]["name"]
        ended = {"exitCode": code, "message": words, "reason": "Completed" if code == 0 else "Error"}
        container = {
            "name": name,
            "image": "x",
            "imageID": "",
            "ready": False,
            "restartCount": 0,
            "state": {"terminated": ended},
        }
        phase = "Succeeded" if code == 0 else "Failed"
        self.write(
            pod,
            {"phase": phase, "containerStatuses": [container], "conditions": [{"type": "Ready", "status": "False"}]},
        )

    def write(self, pod: Any, status: dict[str, Any]) -> None:
        """Write a pod's status."""
        self.kube.patch(names.POD, self.namespace, pod["metadata"]["name"], {"status": status}, "/status")

    def tell(self, pod: Any, reason: str, words: str) -> None:
        """Post an event about a pod."""
        about = {"kind": "Pod", **{key: pod["metadata"][key] for key in ("namespace", "name", "uid")}}
        name = f"{pod['metadata']['name']}.{reason.lower()}"
        event = {"involvedObject": about, "reason": reason, "message": words, "type": "Warning"}
        self.kube.create(names.EVENT, self.namespace, name, **event)

    def bury(self) -> None:
        """Remove the pods that are being deleted, which otherwise wait for a kubelet's confirmation."""
        for pod in self.kube.list(names.POD, self.namespace):
            if "deletionTimestamp" in pod["metadata"]:
                body = {"gracePeriodSeconds": 0, "propagationPolicy": "Background"}
                with contextlib.suppress(AssertionError):
                    self.kube.call("DELETE", names.POD.path(self.namespace, pod["metadata"]["name"]), body)


@pytest.fixture
def kubelet(admin: Kube, namespace: str) -> Kubelet:
    """The kubelet of the test's namespace."""
    return Kubelet(admin, namespace)


@dataclass
class TheJob:
    """A FederatedJob of the test."""

    kube: Kube
    namespace: str
    name: str

    @property
    def raw(self) -> Any:
        """The FederatedJob as it is now, None if it is gone."""
        return self.kube.get(names.FEDERATED_JOB, self.namespace, self.name)

    @property
    def status(self) -> Any:
        """Its status."""
        return (self.raw or {}).get("status") or {}

    def condition(self, kind: str) -> tuple[str, str]:
        """Return status and reason of a condition."""
        found = [c for c in self.status.get("conditions") or () if c["type"] == kind]
        return (found[0]["status"], found[0]["reason"]) if found else ("", "")

    def edit(self, **spec: Any) -> None:
        """Change its spec."""
        self.kube.patch(names.FEDERATED_JOB, self.namespace, self.name, {"spec": spec})

    def report(self) -> None:
        """Report as its server: the first round is complete, and every site trains."""
        raw = self.raw
        sites = tuple(SiteStatus(site["name"], state="Training", examples=100) for site in raw["spec"]["sites"])
        job = JobRef(self.name, raw["metadata"]["uid"], int(self.status.get("attempt") or 1))
        told = Status(job=job, state="Running", progress=Progress(1, 1, 3), metrics={}, sites=sites)
        status = reports.manifest(raw, told, datetime.now(UTC))["status"]
        place = {"namespace": self.namespace, "name": self.name}
        body = {"apiVersion": names.API_VERSION, "kind": names.FEDERATED_JOB.name, "metadata": place, "status": status}
        path = f"{names.FEDERATED_JOB.path(self.namespace, self.name)}/status"
        self.kube.call("PATCH", path, body, APPLY, fieldManager=PROGRESS_MANAGER, force="true")  # as the hub does

    def wait(self, kind: str, status: str, reason: str, seconds: float = PATIENCE_SECONDS) -> None:
        """Wait for a condition."""
        until(f"{kind} {status} {reason}", lambda: self.condition(kind) == (status, reason) or None, seconds)


@pytest.fixture
def submit(admin: Kube, namespace: str) -> Callable[..., TheJob]:
    """Create a FederatedJob with the test's two sites."""

    def make(name: str = "digits", **changes: Any) -> TheJob:
        spec = {
            "workflow": {"type": "FedAvg", "rounds": 3},
            "trainer": {"files": {"train.py": "print()"}},
            "sites": [{"name": name} for name in sites_of(namespace)],
            **changes,
        }
        admin.create(names.FEDERATED_JOB, namespace, name, spec=spec)
        return TheJob(admin, namespace, name)

    return make
