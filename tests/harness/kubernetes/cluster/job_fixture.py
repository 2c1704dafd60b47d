"""A namespace with three hospitals, and the jobs that tests submit to it."""

from __future__ import annotations

import contextlib
import hashlib
import json
import os
import signal
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass
from functools import cached_property, partial
from pathlib import Path
from typing import Any

import yaml

from fedjob.telemetry.records import HISTORY_FILE, RoundRecord, read_history
from fedjob_operator import names
from fedjob_operator.names import CLIENT, SERVER, Kind
from harness import proc
from harness.patience import SCALE

from ..kube import Kube, RefusedError, until
from . import cgroups
from .cluster import Cluster
from .images import Images
from .installation import MONITORING, NAME, SYSTEM

TEAM = "team-a"
GATE = "gate"  # data of every hospital, from a claim of this name that a test creates: see `volumes.Gate`
HOSPITALS = ("hospital-a", "hospital-b", "hospital-c")
JOB_SECONDS = 600.0

EXAMPLE = Path(__file__).parents[4] / "examples" / "mnist" / "cluster.yaml"
# A script with a 10 KB model and few imports, for many jobs or sites at once.
TINY = """
import numpy as np

import fedjob

fedjob.init({"w": np.zeros(2560, np.float32)})
while fedjob.is_running():
    model = fedjob.receive()
    if model is None:
        break
    fedjob.send(fedjob.FLModel(params={"w": model.params["w"] + 1}, meta={"num_examples": 1}))
"""
# A script whose model counts the processes that have trained it.
TOGETHER = """
import os

import numpy as np

import fedjob

first = os.environ.get("RANK", "0") == "0"
fedjob.init({"w": np.zeros(1000, np.float32)} if first else None)
while fedjob.is_running():
    model = fedjob.receive()
    if model is None:
        break
    params = {"w": model.params["w"] + int(os.environ.get("WORLD_SIZE", "1"))}
    fedjob.send(fedjob.FLModel(params=params, meta={"num_examples": 1}))
"""
_STEADY = Path(__file__).with_name("train.py")
_MODEL = "model.safetensors"


def found(cluster: Cluster, images: Images) -> None:
    """Create the namespace, with Pod Security "restricted", and register the hospitals with a policy for its jobs."""
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    rule = {
        "name": "examples",
        "from": {"namespaces": [TEAM]},
        "images": [{"repository": image.rpartition(":")[0]} for image in (images.runtime, images.examples)],
        "workflows": ["FedAvg", "Swarm", "BoostedTrees", "Alone", "Regression", "Custom"],
        "env": ["ROUND_SECONDS"],
        "inlineCode": "Allow",
        "approval": "Automatic",
    }
    policy = {
        "rules": [rule],
        "data": [{"name": GATE, "claim": GATE}],
        "metrics": {"scrapeFrom": [MONITORING]},
    }
    site = {"approved": True, "allowedNamespaces": [TEAM]}
    cluster.apply(
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": TEAM, "labels": labels}},
        *(_resource("FederatedSite", SYSTEM, hospital, site) for hospital in HOSPITALS),
        _resource("SitePolicy", TEAM, "default", policy),
    )


def _resource(kind: str, namespace: str, name: str, spec: dict[str, Any]) -> dict[str, Any]:
    metadata = {"name": name, "namespace": namespace}
    return {"apiVersion": names.API_VERSION, "kind": kind, "metadata": metadata, "spec": spec}


def example(name: str, rounds: int) -> dict[str, Any]:
    """Return the example's job with another name and number of rounds."""
    job: dict[str, Any] = yaml.safe_load(EXAMPLE.read_text())
    job["metadata"]["name"] = name
    job["spec"]["workflow"]["rounds"] = rounds
    return job


def steady(name: str, rounds: int, seconds: float) -> dict[str, Any]:
    """Return a job of the hospitals with rounds of that many seconds, whose updates depend on round and site alone."""
    trainer = {"files": {"train.py": _STEADY.read_text()}, "env": [{"name": "ROUND_SECONDS", "value": str(seconds)}]}
    workflow = {"rounds": rounds, "options": {"evaluate": False}}  # tests count and hold the rounds
    spec = {"workflow": workflow, "trainer": trainer, "sites": [{"name": name} for name in HOSPITALS]}
    return {"apiVersion": names.API_VERSION, "kind": "FederatedJob", "metadata": {"name": name}, "spec": spec}


def gated(job: dict[str, Any], storage: str) -> dict[str, Any]:
    """Return the job with rounds that a gate holds, and a volume of this size for its server."""
    sites = [{**site, "data": GATE} for site in job["spec"]["sites"]]
    return {**job, "spec": {**job["spec"], "sites": sites, "server": {"storage": {"size": storage}}}}


def local_model(path: Path, folder: Path, *options: str) -> str:
    """Run a job file with `fedjob run`, and return the digest of its model. folder: keeps the run."""
    command = [sys.executable, "-m", "fedjob.cli.main", "run", str(path), "--runs", str(folder / "runs"), *options]
    done = subprocess.run(
        command, capture_output=True, text=True, check=False, timeout=JOB_SECONDS * SCALE, env=os.environ
    )
    assert done.returncode == 0, done.stdout[-2000:] + done.stderr[-2000:]
    (model,) = (folder / "runs").glob(f"*/{_MODEL}")
    return _digest(model)


def _digest(path: Path) -> str:
    return hashlib.sha256(path.read_bytes()).hexdigest()


@dataclass(frozen=True)
class Submitted:
    """A FederatedJob on the cluster."""

    cluster: Cluster
    name: str
    namespace: str = TEAM

    @property
    def kube(self) -> Kube:
        """The API server."""
        return self.cluster.admin

    @property
    def raw(self) -> Any:
        """The FederatedJob as it is now."""
        return self.kube.get(names.FEDERATED_JOB, self.namespace, self.name)

    @property
    def completed_rounds(self) -> int:
        """The completed rounds that its status reports."""
        return int(self.raw.get("status", {}).get("progress", {}).get("completedRounds", 0))

    def pods(self, role: str, site: str = "") -> list[Any]:
        """Return its pending and running pods of a role, of one site or of all."""
        labels = f"{names.JOB_LABEL}={self.name},{names.ROLE_LABEL}={role}" + (
            f",{names.SITE_LABEL}={site}" if site else ""
        )
        return [
            p
            for p in self.kube.list(names.POD, self.namespace, labels)
            if p["status"].get("phase") in ("Pending", "Running")
        ]

    def site_jobs(self) -> list[Any]:
        """Return its SiteJobs in its own namespace."""
        return self.kube.list(names.SITE_JOB, self.namespace, f"{names.UID_LABEL}={self.raw['metadata']['uid']}")

    def condition(self, kind: str) -> tuple[str, str, str]:
        """Return status, reason and message of a condition, all "" before it is set."""
        conditions = self.raw.get("status", {}).get("conditions") or ()
        found = [c for c in conditions if c["type"] == kind]
        return (found[0]["status"], found[0]["reason"], found[0]["message"]) if found else ("", "", "")

    def complete(self, seconds: float = JOB_SECONDS) -> None:
        """Wait until the job is complete. Raises AssertionError as soon as it fails."""
        self.wait("to be complete", lambda: self.condition("Complete")[0] == "True", seconds)

    def round_reached(self, number: int) -> None:
        """Wait until that many rounds are complete. Raises AssertionError as soon as the job fails."""
        self.wait(f"to complete round {number}", lambda: self.completed_rounds >= number)

    def wait(self, what: str, found: Callable[[], bool], seconds: float = JOB_SECONDS) -> None:
        """Wait for a condition. Raises AssertionError as soon as the job fails."""

        def seen() -> bool:
            assert self.condition("Failed")[0] != "True", self.condition("Failed")
            return found()

        try:
            until(f"{self.name} {what}", seen, seconds)
        except AssertionError as e:
            raise AssertionError(f"{e}\n{self.story()}") from e

    @cached_property
    def run(self) -> Path:
        """The run folder on its server's volume. Cached, so that it can be read without the API server."""
        claim = names.base(self.name, self.raw["metadata"]["uid"])
        volume = self.cluster.volume(self.namespace, claim)
        assert volume is not None, f"claim {claim} has no volume"
        return volume / "run"

    def model(self) -> str:
        """Return the digest of its model."""
        return _digest(self.run / _MODEL)

    def history(self) -> list[int]:
        """Return the rounds in its history, in order."""
        return [record.round for record in self.records()]

    def records(self) -> list[RoundRecord]:
        """Return its history."""
        return list(read_history(self.run / HISTORY_FILE))

    def printed(self, site: str, text: str) -> bool:
        """Return whether the log of a site's running script has this text."""
        running = [pod["metadata"]["name"] for pod in self.pods(CLIENT, site) if pod["status"]["phase"] == "Running"]
        logs = (self.kube.call("GET", f"{names.POD.path(self.namespace, pod)}/log") for pod in running)
        with contextlib.suppress(RefusedError):  # the pod has gone since
            return any(text in log["message"] for log in logs)
        return False

    def uids(self, role: str) -> set[str]:
        """Return the UIDs of its pending and running pods of a role."""
        return {pod["metadata"]["uid"] for pod in self.pods(role)}

    def restarts(self, role: str) -> int:
        """Return the restarts of its server, or of all its scripts together, from its status."""
        status = self.raw["status"]
        told = [status["server"]] if role == SERVER else status["sites"]
        return sum(int(one.get("restarts") or 0) for one in told)

    def runs(self) -> int:
        """Return the runs of all its scripts together, from its SiteJobs, including those that count as no restart."""
        return sum(int(one.get("status", {}).get("run") or 0) for one in self.site_jobs())

    def delete(self) -> None:
        """Delete the job and its results. Returns when all its objects are gone."""
        labels = f"{names.UID_LABEL}={self.raw['metadata']['uid']}"
        self.kube.delete(names.FEDERATED_JOB, self.namespace, self.name)
        self.kube.call(
            "DELETE", names.VOLUME_CLAIM.path(self.namespace), labelSelector=labels, propagationPolicy="Foreground"
        )
        for kind in (names.POD, names.JOB, names.SITE_JOB, names.VOLUME_CLAIM, names.SECRET, names.CONFIG_MAP):
            until(f"every {kind.name} of {self.name} to go", partial(self._none_left, kind, labels))

    def _none_left(self, kind: Kind, labels: str) -> bool:
        return not self.kube.list(kind, self.namespace, labels)

    def strike(self, role: str, site: str = "") -> None:
        """Send SIGKILL to the processes of its pod, as the OOM killer does. Returns when a new pod exists."""
        pod = self._pod(role, site)
        node = self.cluster.node(pod["spec"]["nodeName"])
        found = cgroups.pids(node.namespace, pod["metadata"]["uid"])
        for pid in found:
            with contextlib.suppress(ProcessLookupError):  # it has ended with the first process
                if proc.is_python(pid):
                    os.kill(pid, signal.SIGKILL)
        self._await_another(role, site, pod)

    def delete_pod(self, role: str, site: str = "") -> None:
        """Delete its pod, as a drain does. Returns when a new pod exists."""
        pod = self._pod(role, site)
        self.kube.delete(names.POD, self.namespace, pod["metadata"]["name"])
        self._await_another(role, site, pod)

    def _pod(self, role: str, site: str) -> Any:
        """Return the running pod. Its kubelet may report it later than the job shows its work."""

        def only() -> Any:
            running = [pod for pod in self.pods(role, site) if pod["status"]["phase"] == "Running"]
            return len(running) == 1 and running[0]

        return until(f"one running pod of {role} {site}", only)

    def _await_another(self, role: str, site: str, old: Any) -> None:
        uid = old["metadata"]["uid"]
        self.wait(
            f"to have another {role} {site}", lambda: any(p["metadata"]["uid"] != uid for p in self.pods(role, site))
        )

    def story(self) -> str:
        """Return diagnostics for a stuck job: status, rounds, and the last log lines of its pods and the operator."""
        parts = [json.dumps(self.raw.get("status"), indent=1), *self._rounds()]
        for role in (SERVER, names.AGGREGATOR, CLIENT):
            labels = f"{names.JOB_LABEL}={self.name},{names.ROLE_LABEL}={role}"
            parts.append(self._logs("--namespace", self.namespace, "--selector", labels, "--prefix"))
        parts.append(self._logs("--namespace", SYSTEM, f"deployment/{NAME}"))
        return "\n".join(parts)

    def _rounds(self) -> list[str]:
        """Return a line per round in its history, none while the server has no volume."""
        with contextlib.suppress(AssertionError):
            return [
                f"round {record.round}: {record.seconds} s, of {', '.join(record.contributors)}"
                + "".join(f"; {one.site} {one.message}" for one in record.missing)
                for record in read_history(self.run / HISTORY_FILE)
            ]
        return []

    def _logs(self, *arguments: str) -> str:
        with contextlib.suppress(subprocess.SubprocessError):
            return self.cluster.plane.kubectl("logs", "--tail=20", *arguments)
        return ""


def applied(cluster: Cluster, path: Path) -> Submitted:
    """Apply a job file with kubectl, unchanged."""
    cluster.plane.kubectl("apply", "--namespace", TEAM, "--filename", str(path))
    return Submitted(cluster, yaml.safe_load(path.read_text())["metadata"]["name"])


def submit(cluster: Cluster, job: dict[str, Any]) -> Submitted:
    """Apply a job that a test has built."""
    job = {**job, "metadata": {**job["metadata"], "namespace": TEAM}}
    cluster.apply(job)
    return Submitted(cluster, job["metadata"]["name"])
