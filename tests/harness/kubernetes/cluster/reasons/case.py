"""Cases that cause a reason: objects in a namespace, a job, and an action on the job.

Each case has its own namespace and SitePolicy, so that many can run concurrently.
"""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from dataclasses import dataclass, field
from typing import Any

from fedjob_operator import names
from fedjob_operator.names import CLIENT, FEDERATED_JOB, Kind
from fedjob_operator.resources.observed import moment
from harness import proc

from ...kube import Raw, until
from .. import cgroups
from ..cluster import Cluster
from ..job_fixture import Submitted
from . import scripts

JOB = "digits"
SITES = ("clinic-a", "clinic-b")
_CLOSED = {"pod-security.kubernetes.io/enforce": "restricted"}
# Resources of each process of a case: dozens run on one machine.
_SMALL: Raw = {"limits": {"memory": "512Mi"}, "requests": {"cpu": "5m", "memory": "48Mi"}}


@dataclass(frozen=True, order=True)
class Told:
    """A reason of a condition of a kind."""

    kind: str
    condition: str
    reason: str

    def __str__(self) -> str:
        """Return the name that selects it: `pytest -k SiteJob-Running-ImagePull`."""
        return f"{self.kind}-{self.condition}-{self.reason}"

    @property
    def namespace(self) -> str:
        """The namespace of its case."""
        return f"{self.condition}-{self.reason}-{'site' if self.kind == 'SiteJob' else 'hub'}".lower()


def server(reason: str) -> Told:
    """Return a reason why a job's server is not ready."""
    return Told("FederatedJob", "ServerReady", reason)


def script(reason: str) -> Told:
    """Return a reason why a site's script does not run."""
    return Told("SiteJob", "Running", reason)


def admitted(reason: str) -> Told:
    """Return a reason why a job has no pods."""
    return Told("FederatedJob", "Admitted", reason)


def limited(memory: str) -> Raw:
    """Return a container with this memory limit and small requests."""
    return {"resources": {"limits": {"memory": memory}, "requests": {"cpu": "5m", "memory": "16Mi"}}}


def applied(job: Submitted) -> float:
    """Do nothing, as the cause is the job itself or older. Return when the job was created."""
    return moment(job.raw["metadata"]["creationTimestamp"]).timestamp()  # type: ignore[union-attr]


def policy(image: str = "localhost/x", **spec: Any) -> Raw:
    """Return the spec of a SitePolicy that accepts the cases' jobs. image: a further image. spec: further fields."""
    rule = {
        "name": "all",
        "images": [{"repository": "localhost/*"}, {"repository": image.rpartition(":")[0] or image}],
        "inlineCode": "Allow",
        "approval": "Automatic",
        "env": [scripts.FAILS],
    }
    return {"rules": [rule], **spec}


@dataclass(frozen=True)
class Case:
    """A cause, and what the commands must show.

    told: the expected reason. cause: a few words for the table. named: texts that the message must contain,
    such as the object, the field or the site. spec: changes to the spec of a job that completes. policy:
    the sites' policy, None for no SitePolicy. around: objects that exist before the job. during: a context
    for the time of the case. act: causes the fault once the job exists, and returns when it began. state:
    the column STATE, if it is not the reason. todo: the remedy, if it is that of another reason. about: the
    object with the reason (kind, namespace, name), if it is not the job.
    """

    told: Told
    cause: str
    named: tuple[str, ...]
    spec: Raw = field(default_factory=dict)
    policy: Raw | None = field(default_factory=policy)
    around: tuple[Raw, ...] = ()
    during: Callable[[Cluster], AbstractContextManager[object]] = nullcontext
    act: Callable[[Submitted], float] = applied
    state: str = ""
    todo: str = ""
    about: tuple[Kind, str, str] | None = None

    @property
    def namespace(self) -> str:
        """The namespace of the case."""
        return self.told.namespace

    @property
    def teller(self) -> tuple[Kind, str, str]:
        """The object with the reason: kind, namespace, name."""
        return self.about or (FEDERATED_JOB, self.namespace, JOB)

    def objects(self) -> list[Raw]:
        """Return all objects that exist before the job, the namespace first."""
        space: Raw = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": self.namespace, "labels": _CLOSED}}
        allowed = [resource(names.SITE_POLICY, "default", spec=self.policy)] if self.policy is not None else []
        return [space, *(_placed(one, self.namespace) for one in (*allowed, *self.around))]

    def job(self) -> Raw:
        """Return the FederatedJob."""
        return resource(FEDERATED_JOB, JOB, spec=job_spec(**self.spec))


def _placed(one: Raw, namespace: str) -> Raw:
    """Return an object with the case's namespace, unless its own is "", for none."""
    metadata = {"namespace": namespace, **one["metadata"]}
    return {**one, "metadata": {key: value for key, value in metadata.items() if value}}


def resource(kind: Kind, name: str, **parts: Any) -> Raw:
    """Return an object of a kind."""
    return {"apiVersion": kind.api_version, "kind": kind.name, "metadata": {"name": name}, **parts}


def job_spec(code: str = scripts.TRAINS, sites: tuple[Any, ...] = SITES[:1], **parts: Any) -> Raw:
    """Return the spec of a small job. code: its script. sites: names or entries. parts: further fields."""
    entries = [{"name": site} if isinstance(site, str) else site for site in sites]
    trainer = {"files": {"train.py": code}, "resources": _SMALL, **parts.pop("trainer", {})}
    server = {"resources": _SMALL, "storage": {"size": "1Gi"}, **parts.pop("server", {})}
    return {"workflow": {"rounds": 2}, "trainer": trainer, "server": server, "sites": entries, **parts}


@contextmanager
def brought_about(case: Case, cluster: Cluster) -> Iterator[float]:
    """Cause a case inside the block. Yields when the cause began. All objects are deleted afterwards."""
    objects = case.objects()
    with case.during(cluster):
        cluster.apply(*objects)
        try:
            cluster.apply({**case.job(), "metadata": {"name": JOB, "namespace": case.namespace}})
            job = Submitted(cluster, JOB, case.namespace)
            yield case.act(job)
            job.delete()
        finally:
            for one in objects:
                if "namespace" not in one["metadata"]:
                    cluster.plane.kubectl("delete", one["kind"], one["metadata"]["name"], "--wait=false")


# ----------------------------------------------------------------------------------------------- actions for `Case.act`


def changed(wait: Callable[[Submitted], object], **spec: Any) -> Callable[[Submitted], float]:
    """Return an action that changes the job's spec once `wait` returns."""

    def act(job: Submitted) -> float:
        wait(job)
        began = time.time()
        job.kube.patch(FEDERATED_JOB, job.namespace, job.name, {"spec": spec})
        return began

    return act


def trains(job: Submitted) -> float:
    """Wait until the job trains, and return since when."""
    began = until("the job to train", lambda: moment((job.raw.get("status") or {}).get("runningTime")), 180)
    return float(began.timestamp())


def died(job: Submitted, role: str = CLIENT) -> float:
    """Wait until a process of the job has failed by itself, and return when the first one did."""

    def found() -> float:
        labels = f"{names.JOB_LABEL}={job.name},{names.ROLE_LABEL}={role}"
        pods = job.kube.list(names.POD, job.namespace, labels)
        ends = [
            moment(end["finishedAt"])
            for pod in pods
            for container in pod["status"].get("containerStatuses") or ()
            if (end := container["state"].get("terminated")) and end["exitCode"]
        ]
        return min((end.timestamp() for end in ends if end), default=0.0)

    return float(until(f"a {role} to fail", found, 180))


def killed(role: str) -> Callable[[Submitted], float]:
    """Return an action that sends SIGKILL to the processes of a training job's role, as the kernel does."""

    def act(job: Submitted) -> float:
        trains(job)
        began = time.time()
        for pid in pids(job, role):
            with suppress(ProcessLookupError):  # it has ended with the first process
                os.kill(pid, signal.SIGKILL)
        return began

    return act


def pids(job: Submitted, role: str) -> list[int]:
    """Return this machine's PIDs of a role's Python processes."""
    found = []
    for pod in job.pods(role):
        node = job.cluster.node(pod["spec"]["nodeName"])
        found += [pid for pid in cgroups.pids(node.namespace, pod["metadata"]["uid"]) if proc.is_python(pid)]
    return found
