"""Many jobs at once: the time until the operator is idle again, and the CPU and memory that this takes.

The audit log is on, the test stands in for the kubelets, and all share the machine's cores, so their CPU
time is recorded with the result. The goal for the time is that of the benchmark `placement`.
"""

from __future__ import annotations

import collections
import contextlib
import functools
import json
import os
import threading
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

from fedjob_operator import names
from fedjob_operator.names import Kind
from harness import proc
from harness.kubernetes.control_plane import ControlPlane
from harness.kubernetes.kube import Kube
from harness.kubernetes.replica import Operator

SITES = 4
MIB = 1 << 20


def memory_mib(pid: int, field: str = "VmHWM") -> float:
    """Return the memory of a running process, by default its peak."""
    size = proc.memory_bytes(pid, field)
    assert size, f"process {pid} has exited"
    return size / MIB


@dataclass
class Crowd:
    """Jobs of one namespace, and their kubelets."""

    plane: ControlPlane
    admin: Kube
    namespace: str
    sites: list[str]
    said: dict[str, str] = field(default_factory=dict)

    def submit(self, jobs: int) -> None:
        """Create the jobs as fast as the API server accepts them."""
        spec = {
            "workflow": {"type": "FedAvg", "rounds": 3},
            "trainer": {"files": {"train.py": "print()"}},
            "sites": [{"name": name} for name in self.sites],
        }
        with ThreadPoolExecutor(4) as pool:
            list(
                pool.map(
                    lambda n: self.admin.create(names.FEDERATED_JOB, self.namespace, f"job-{n}", spec=spec), range(jobs)
                )
            )

    def count(self, kind: Kind) -> int:
        """Return the number of objects of a kind, without reading them all."""
        page = self.admin.call("GET", kind.path(self.namespace), limit="1")
        return len(page["items"]) + int(page["metadata"].get("remainingItemCount") or 0)

    def follow(self, events: Iterable[Any]) -> None:
        """Record the site states of each job from a watch, as repeated lists of thousands would add much load."""
        for event in events:
            raw = event["object"]
            sites = {site["state"] for site in (raw.get("status") or {}).get("sites") or ()}
            self.said[raw["metadata"]["name"]] = "/".join(sorted(sites)) or "none"

    def run_pods(self, events: Iterable[Any]) -> None:
        """Mark pods as running as they appear."""
        ready = [{"type": kind, "status": "True"} for kind in ("Ready", "ContainersReady", "PodScheduled")]
        body = {"status": {"phase": "Running", "conditions": ready}}
        with ThreadPoolExecutor(4) as pool:
            for event in events:
                if event["type"] == "ADDED":
                    pod = event["object"]["metadata"]["name"]
                    pool.submit(self.admin.patch, names.POD, self.namespace, pod, body, "/status")

    def states(self) -> dict[str, int]:
        """Return the number of jobs by the states of their sites."""
        return dict(collections.Counter(self.said.copy().values()))


@dataclass
class Spent:
    """CPU time of the operator, the control plane's processes and this test, from now on."""

    pids: dict[str, int]
    before: dict[str, float] = field(default_factory=dict)

    def __post_init__(self) -> None:
        """Record the start."""
        self.before = {name: proc.cpu_seconds(pid) for name, pid in self.pids.items()}

    def so_far(self) -> dict[str, float]:
        """Return the CPU seconds by process."""
        return {name: round(proc.cpu_seconds(pid) - self.before[name], 1) for name, pid in self.pids.items()}


def spending(plane: ControlPlane, operator: Operator) -> Spent:
    """Measure the CPU time of all processes from now on."""
    pids = {Path(next(iter(p.args))).name: p.pid for p in plane.processes.started}  # type: ignore[arg-type]
    return Spent({"operator": operator.pid, **pids, "test": os.getpid()})


@pytest.fixture
def crowd(plane: ControlPlane, admin: Kube, namespace: str) -> Crowd:
    """Four sites that accept the jobs of the test's namespace."""
    sites = [f"{letter}-{namespace}"[:63].rstrip("-") for letter in "abcd"]
    for site in sites[2:]:  # the first two exist
        admin.create(
            names.FEDERATED_SITE, "fedjob-system", site, spec={"approved": True, "allowedNamespaces": [namespace]}
        )
    return Crowd(plane, admin, namespace, sites)


def _calls(operator: Operator) -> dict[str, int]:
    """Return the operator's API requests by verb and resource."""
    found: dict[str, int] = {}
    for line in operator.scrape().splitlines():
        if line.startswith("fedjob_api_requests_total{"):
            labels = dict(part.split("=", 1) for part in line[line.index("{") + 1 : line.index("}")].split(","))
            what = f"{json.loads(labels['verb'])} {json.loads(labels['resource'])}"
            found[what] = found.get(what, 0) + int(float(line.rsplit(" ", 1)[1]))
    return dict(sorted(found.items(), key=lambda pair: -pair[1]))


def _beside(watches: contextlib.ExitStack, crowd: Crowd, kind: Kind, read: Callable[[Iterable[Any]], None]) -> None:
    """Read a watch in a thread, for as long as `watches` lasts."""
    done = threading.Event()

    def events():
        listed = crowd.admin.call("GET", kind.path(crowd.namespace))
        yield from ({"type": "ADDED", "object": raw} for raw in listed["items"])
        since = listed["metadata"]["resourceVersion"]
        while not done.is_set():  # the API server also closes a watch whose reader falls behind
            with crowd.admin.watching(kind, crowd.namespace, since, 10) as watch:
                for event in watch:
                    assert event["type"] != "ERROR", event
                    since = event["object"]["metadata"]["resourceVersion"]
                    yield event

    reader = threading.Thread(target=read, args=(events(),), daemon=True)
    reader.start()
    watches.callback(reader.join)
    watches.callback(done.set)


@pytest.mark.measure("O2")
@pytest.mark.timeout(1800)
@pytest.mark.nightly
@pytest.mark.parametrize("jobs", [10, pytest.param(int(os.environ.get("JOBS", "1000")), marks=pytest.mark.full)])
def test_many_jobs_start(
    plane: ControlPlane, crowd: Crowd, start_operator: Callable[..., Operator], until: Any, measured: Any, jobs: int
) -> None:
    """In the first phase, each job gets a Job for its server and four SiteJobs, which the sites accept.

    More is not possible without nodes. In the second phase, the test marks all pods as running, and the
    operator does the rest.
    """
    operator = start_operator()
    until("the operator to lead", lambda: "fedjob_operator_leader 1.0" in operator.scrape())
    spent, began = spending(plane, operator), time.monotonic()
    with contextlib.ExitStack() as watches:
        watch = functools.partial(_beside, watches, crowd)
        watch(names.FEDERATED_JOB, crowd.follow)
        crowd.submit(jobs)
        created = time.monotonic() - began
        until("every SiteJob", lambda: crowd.count(names.SITE_JOB) == SITES * jobs, 900.0)
        until("every server", lambda: crowd.count(names.JOB) == jobs, 900.0)
        until("the sites to accept", lambda: crowd.states() == {"Starting": jobs}, 900.0)
        placed, placed_cpu, placed_calls = time.monotonic() - began, spent.so_far(), _calls(operator)
        watch(names.POD, crowd.run_pods)
        until("every client", lambda: crowd.count(names.JOB) == (1 + SITES) * jobs, 900.0)
        until("every job to run", lambda: crowd.states() == {"Running": jobs}, 900.0)
        ran, memory = time.monotonic() - began, memory_mib(operator.pid)
    detail = {
        "jobs": jobs, "sites": SITES, "created_seconds": round(created, 1), "placed_seconds": round(placed, 1),
        "running_seconds": round(ran, 1), "operator_mib": round(memory, 1), "cpu_seconds_placed": placed_cpu,
        "cpu_seconds_running": spent.so_far(), "load": [f"{load:.2f}" for load in os.getloadavg()],
        "calls_placed": placed_calls, "calls": _calls(operator),
    }  # fmt: skip
    if jobs >= 1000:
        measured(round(memory), "MiB of the operator", "<= 250", memory <= 250.0, **detail)
    else:
        measured(jobs, "jobs come up", str(jobs), True, **detail)
    assert "fedjob_reconcile_panics_total{" not in operator.scrape()
