"""Placement: the time that the operator takes for many jobs at once, against that of earlier releases.

Each run has a new control plane without nodes, with the definitions, Roles and admission policies of its own version.
"""

from __future__ import annotations

import collections
import json
import os
import re
import shutil
import statistics
import subprocess
import sys
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Any

import processes
import yaml
from figure import MIB, Figure, Settings
from folders import ROOT, emptied
from processes import MeasureError

from fedjob.trust.audit import ENTRIES_KEY, SEGMENT_LABEL, SEGMENT_PREFIX
from fedjob_operator import names

sys.path.append(str(ROOT / "tests"))  # the control plane and the releases are those of the tests

from e2e.conftest import install
from e2e.control_plane.operator.conftest import SYSTEM, allow_all, grant_rights
from harness import proc, releases
from harness.kubernetes.control_plane import ADMIN, OPERATOR, ControlPlane, control_plane
from harness.kubernetes.kube import Kube, until

GOAL = 1.3
OURS = "this version"
RELEASES = releases.having("source.tar.xz")
_NAMESPACE = "study"
_SITES = ("a", "b", "c", "d")
_ACCEPTING = frozenset({"Accepted", "Starting"})  # states of a site whose policy has accepted a job
_PATIENCE_SECONDS = 1800.0


def measure(settings: Settings) -> Figure:
    """Place the same jobs with each version. The versions take turns, and every other turn reverses their order."""
    if not shutil.which("etcd"):
        return Figure("skipped: etcd is not installed", 0.0, "", "", False)
    if not settings.releases:
        raise MeasureError("--releases is empty; name at least one release to compare with")
    folder, binaries = emptied(settings.folder / "placement"), find_binaries()
    sources = {release: releases.unpack(release, folder / release) for release in settings.releases} | {OURS: ROOT}
    runs: dict[str, list[dict[str, Any]]] = {version: [] for version in sources}
    for turn in range(settings.placements):
        for version in reversed(sources) if turn % 2 else sources:
            log = folder / f"{version.replace(' ', '-')}-{turn + 1}.log"
            runs[version].append(_run_once(binaries, sources[version], settings.placed_jobs, log))
            print(f"  {version}: {json.dumps(runs[version][-1])}", file=sys.stderr, flush=True)

    seconds = {version: statistics.median(run["seconds"] for run in found) for version, found in runs.items()}
    ours, baseline = seconds.pop(OURS), settings.releases[0]
    ratio = ours / seconds[baseline]
    return Figure(
        title=f"Placing {settings.placed_jobs:,} jobs of {len(_SITES)} sites",
        value=ours,
        unit="s",
        goal=f"≤ {GOAL:g} × the time of {baseline}",
        met=ratio <= GOAL,
        peers=seconds,
        detail={"jobs": settings.placed_jobs, "ratio": round(ratio, 2), "runs": runs},
        remarks=[f"{ratio:.2f} × the time of {baseline}"],
    )


def find_binaries() -> Path:
    if given := os.environ.get("FEDJOB_CONTROL_PLANE"):
        return Path(given)
    return Path(subprocess.check_output([ROOT / "hack/control-plane"], encoding="utf-8").strip())


def _run_once(binaries: Path, source: Path, jobs: int, log: Path) -> dict[str, Any]:
    """Return the time until all jobs are placed, and what it was spent on."""
    try:
        with processes.contained(), control_plane(binaries) as plane:
            admin = plane.user(ADMIN)
            _prepare(admin, source)
            operator = _start_operator(plane, source, log)
            pids = {"operator": operator.pid} | {Path(each.args[0]).name: each.pid for each in plane.processes.started}
            cpu_before = {name: proc.cpu_seconds(pid) for name, pid in pids.items()}
            seconds = _place(admin, jobs, operator)
            requests = [each for each in plane.audit("operator") if each["verb"] != "watch" and "objectRef" in each]
            return {
                "seconds": round(seconds, 1),
                "cpu_seconds": {name: round(proc.cpu_seconds(pid) - cpu_before[name], 1) for name, pid in pids.items()},
                "worker_seconds": _sum_samples(
                    operator.scrape(), "fedjob_reconcile_duration_seconds_sum", "controller"
                ),
                "peak_mib": {name: round(proc.memory_bytes(pid, "VmHWM") / MIB) for name, pid in pids.items()},
                "written_mib": _sum_written(admin),
                "requests": _count_requests(requests),
                "slowest_lease_seconds": max(_duration(each) for each in requests if _target(each) == "leases"),
                "audit_entries": _await_audit_log(admin, jobs),
            }
    except AssertionError as e:  # of the tests' harness
        raise MeasureError(f"{e}:\n{processes.tail(log)}") from e


def _prepare(admin: Kube, source: Path) -> None:
    """Install a version, and create four sites that accept the jobs of one namespace."""
    for path in sorted((source / "crds").glob("*.yaml")):
        install(admin, yaml.safe_load(path.read_text(encoding="utf-8")))
    grant_rights(admin, source)
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    admin.create(names.NAMESPACE, "", _NAMESPACE, metadata={"labels": labels})
    allow_all(admin, _NAMESPACE)
    for site in _SITES:
        spec = {"approved": True, "allowedNamespaces": [_NAMESPACE]}
        admin.create(names.FEDERATED_SITE, SYSTEM, site, spec=spec)


@dataclass(frozen=True)
class _Operator:
    process: subprocess.Popen[bytes]
    metrics_port: int

    @property
    def pid(self) -> int:
        return self.process.pid

    def scrape(self) -> str:
        with urllib.request.urlopen(f"http://127.0.0.1:{self.metrics_port}/metrics", timeout=60) as response:
            return str(response.read().decode())


def _start_operator(plane: ControlPlane, source: Path, log: Path) -> _Operator:
    """Start the operator of a source tree, and wait until it reconciles."""
    metrics, reports = processes.free_ports(2)
    command = [
        sys.executable, "-m", "fedjob_operator", f"--kubeconfig={plane.kubeconfig(OPERATOR)}",
        f"--namespace={SYSTEM}", "--identity=replica-1", "--lease-seconds=60",
        "--runtime-image=example/runtime:1", "--server-image=example/server:1",
        f"--metrics-port={metrics}", f"--reports-port={reports}", "--enrolment-port=0",
        f"--hub-url=https://127.0.0.1:{reports}", "--hub-name=hub.test",
    ]  # fmt: skip
    path = os.pathsep.join(str(source / part) for part in ("operator", "runtime"))
    process = processes.start(command, log, cwd=log.parent, env={"PYTHONPATH": path})
    admin = plane.user(ADMIN)
    until("the operator to report", lambda: admin.get(names.SITE_POLICY, _NAMESPACE, "default").get("status"), 120)
    return _Operator(process, metrics)


def _place(admin: Kube, jobs: int, operator: _Operator) -> float:
    """Submit the jobs, and return the seconds until each has a server's Job and says that all its sites accept it."""
    spec = {
        "workflow": {"type": "FedAvg", "rounds": 3},
        "trainer": {"files": {"train.py": "print()"}},
        "sites": [{"name": site} for site in _SITES],
    }
    since = admin.call("GET", names.FEDERATED_JOB.path(_NAMESPACE))["metadata"]["resourceVersion"]
    began = time.monotonic()
    with ThreadPoolExecutor(4) as pool:
        submitted = [
            pool.submit(admin.create, names.FEDERATED_JOB, _NAMESPACE, f"job-{n}", spec=spec) for n in range(jobs)
        ]
        _await_acceptance(admin, jobs, since, operator)
    for future in submitted:
        future.result()
    until("every server's Job", lambda: _count(admin, names.JOB) >= jobs, _PATIENCE_SECONDS)
    return time.monotonic() - began


def _await_acceptance(admin: Kube, jobs: int, since: str, operator: _Operator) -> None:
    """Follow the jobs by a watch, as repeated lists of them would add much load."""
    accepted: set[str] = set()
    deadline = time.monotonic() + _PATIENCE_SECONDS
    while time.monotonic() < deadline and operator.process.poll() is None:
        with admin.watching(names.FEDERATED_JOB, _NAMESPACE, since, 10) as events:
            for event in events:
                assert event["type"] != "ERROR", event
                raw = event["object"]
                since = raw["metadata"]["resourceVersion"]
                states = [site["state"] for site in (raw.get("status") or {}).get("sites") or ()]
                if len(states) == len(_SITES) and _ACCEPTING.issuperset(states):
                    accepted.add(raw["metadata"]["name"])
                if len(accepted) == jobs:
                    return
    raise AssertionError(f"the operator has placed only {len(accepted)} of {jobs} jobs")


def _count(admin: Kube, kind: names.Kind) -> int:
    page = admin.call("GET", kind.path(_NAMESPACE), limit="1")
    return len(page["items"]) + int(page["metadata"].get("remainingItemCount") or 0)


def _await_audit_log(admin: Kube, jobs: int) -> int:
    """Return the number of entries once the log has every decision, 0 for a release without a log."""

    def read() -> str:
        return "".join(raw["data"][ENTRIES_KEY] for raw in admin.list(names.CONFIG_MAP, _NAMESPACE, SEGMENT_LABEL))

    if read():
        until("every decision in the audit log", lambda: read().count('"event":"decision"') >= jobs * len(_SITES))
    return read().count("\n")


def _count_requests(requests: list[Any]) -> dict[str, int]:
    """Return the number of requests by verb and target. requests: events of the API server's own audit log."""
    return dict(collections.Counter(f"{each['verb']} {_target(each)}" for each in requests).most_common())


def _target(request: Any) -> str:
    """Return the resource of a request, with the site's audit log apart from other ConfigMaps."""
    resource, name = request["objectRef"]["resource"], request["objectRef"].get("name", "")
    return "audit log" if resource == "configmaps" and name.startswith(SEGMENT_PREFIX) else str(resource)


def _duration(request: Any) -> float:
    began, ended = (datetime.fromisoformat(request[key]) for key in ("requestReceivedTimestamp", "stageTimestamp"))
    return round((ended - began).total_seconds(), 2)


def _sum_written(admin: Kube) -> dict[str, float]:
    """Return the MiB in the bodies of all requests to the API server, for the resources with at least one."""
    sizes = _sum_samples(admin.call("GET", "/metrics")["message"], "apiserver_request_body_size_bytes_sum", "resource")
    return {resource: round(size / MIB, 1) for resource, size in sizes.items() if size >= MIB}


def _sum_samples(metrics: str, name: str, label: str) -> dict[str, float]:
    """Return the sums of a metric's samples by the value of one label."""
    sums: collections.defaultdict[str, float] = collections.defaultdict(float)
    for value, number in re.findall(rf'^{name}{{.*?\b{label}="([^"]*)".*}} (\S+)$', metrics, re.MULTILINE):
        sums[value] += float(number)
    return {value: round(total, 1) for value, total in sums.items()}
