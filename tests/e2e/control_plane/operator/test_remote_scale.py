"""Hundreds of sites in other clusters: the cost of an idle one, and the return of all after a restart of the hub."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

from fedjob.local.ports import reserve_port
from fedjob_operator import names
from fedjob_operator.ca import pki
from fedjob_operator.settings import Ports
from harness import proc
from harness.gateway import before_operator
from harness.kubernetes import many_sites
from harness.kubernetes.control_plane import ADMIN, ControlPlane
from harness.kubernetes.kube import Kube, until
from harness.kubernetes.replica import LONG_LEASE, Operator

from .conftest import ROOT, SYSTEM
from .test_remote_sites import site_plane
from .test_scale import memory_mib

pytestmark = pytest.mark.full

__all__ = ["site_plane"]

SITES, JOBS_OF_A_SITE, SITES_OF_A_JOB = 500, 2, 250
IDLE_SECONDS = 30.0
DOMAIN = "fedjob.local"


@dataclass
class Crowd:
    """The process with all sites. said: its last line. at: when it came."""

    process: subprocess.Popen[str]
    said: dict[str, int] = field(default_factory=dict)
    at: float = 0.0

    def follow(self) -> None:
        """Read its lines until it ends."""
        assert self.process.stdout is not None
        for line in self.process.stdout:
            self.at = time.monotonic()
            self.said = json.loads(line)


@pytest.fixture
def crowd(site_plane: ControlPlane, tmp_path: Path) -> Iterator[Callable[[], Crowd]]:
    """Start the sites whose registrations are in the folder `sites`."""
    made: list[Crowd] = []

    def start() -> Crowd:
        command = [sys.executable, "-m", "harness.kubernetes.many_sites", str(site_plane.kubeconfig(ADMIN))]
        environment = {**os.environ, "PYTHONPATH": str(ROOT / "tests")}
        with (tmp_path / "crowd.log").open("w") as log:
            process = subprocess.Popen(
                [*command, str(tmp_path / "sites")], stdout=subprocess.PIPE, stderr=log, text=True, env=environment
            )
        made.append(Crowd(process))
        threading.Thread(target=made[-1].follow, daemon=True).start()
        return made[-1]

    yield start
    for one in made:
        one.process.kill()
        one.process.wait()


@pytest.fixture
def registered(admin: Kube, site_plane: ControlPlane, namespace: str) -> Iterator[Callable[[str, str], None]]:
    """Register an approved site by the digest of its key, with a namespace in its own cluster."""
    made: list[str] = []

    def register(name: str, key: str) -> None:
        site_plane.user(ADMIN).call("POST", "/api/v1/namespaces", {"metadata": {"name": name}})
        spec = {"type": "Remote", "approved": True, "allowedNamespaces": [namespace], "remote": {"approvedKey": key}}
        admin.create(names.FEDERATED_SITE, SYSTEM, name, spec=spec)
        made.append(name)

    yield register
    with ThreadPoolExecutor(4) as pool:  # a rotation of the CA would wait for them
        list(pool.map(lambda name: admin.delete(names.FEDERATED_SITE, SYSTEM, name), made))


@pytest.mark.measure("X4")
@pytest.mark.timeout(1200)
def test_five_hundred_sites_return_within_seconds_after_a_restart_of_the_hub(
    plane: ControlPlane, admin: Kube, namespace: str, tmp_path: Path,
    start_operator: Callable[..., Operator], registered: Callable[[str, str], None], crowd: Callable[[], Crowd],
    measured: Any,
) -> None:  # fmt: skip
    sites = [f"far-{number}" for number in range(SITES)]
    ports = Ports(reserve_port(), reserve_port(), reserve_port())
    address, options = f"{before_operator.ADDRESS}:{before_operator.PORT}", before_operator.options(ports)
    with before_operator.running(tmp_path, DOMAIN, ports):
        hub = start_operator(*options, LONG_LEASE)
        until("the operator to lead", lambda: "initial list complete" in hub.log.read_text())
        authority = pki.from_secret(admin.get(names.SECRET, SYSTEM, names.AUTHORITY_SECRET), DOMAIN)
        (tmp_path / "sites").mkdir()
        keys = many_sites.write(tmp_path / "sites", sites, authority, address)
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(lambda name: registered(name, keys[name]), sites))
        memory = memory_mib(hub.pid, "VmRSS")
        found = crowd()
        until("all sites to connect", lambda: found.said.get("connected") == SITES, 300.0)
        until("all to be shown as connected", lambda: _shown(admin) == SITES, 300.0)
        idle, began = proc.cpu_seconds(hub.pid), time.monotonic()
        time.sleep(IDLE_SECONDS)  # the measurement
        per_site = {
            "kib": round((memory_mib(hub.pid, "VmRSS") - memory) * 1024 / SITES),
            "core_percent": round(100 * (proc.cpu_seconds(hub.pid) - idle) / (time.monotonic() - began) / SITES, 4),
        }
        for first in range(0, SITES, SITES_OF_A_JOB):
            for number in range(JOBS_OF_A_SITE):
                admin.create(
                    names.FEDERATED_JOB, namespace, f"job-{first}-{number}", spec=job(sites[first:][:SITES_OF_A_JOB])
                )
        until("all sites to have their jobs", lambda: found.said.get("jobs") == SITES * JOBS_OF_A_SITE, 400.0)
        hub.kill()
        until("all sites to lose the hub", lambda: found.said.get("connected") == 0, 120.0)
        hub = start_operator(*options, LONG_LEASE)
        until("the hub to lead", lambda: "initial list complete" in hub.log.read_text())
        began = time.monotonic()
        until("all sites to return", lambda: found.said.get("connected") == SITES, 120.0)
        seconds = round(found.at - began, 1)
        assert found.said["jobs"] == SITES * JOBS_OF_A_SITE
    met = seconds <= 5 and per_site["kib"] <= 120 and per_site["core_percent"] <= 0.01
    measured(
        seconds,
        "s",
        "≤ 5 s; idle ≤ 120 KiB and 0.01 % of a core per site",
        met,
        idle=per_site,
        peak=memory_mib(hub.pid),
    )


def _shown(admin: Kube) -> int:
    """Return the number of sites that the hub shows as connected."""
    found = admin.list(names.FEDERATED_SITE, SYSTEM)
    conditions = [c for raw in found for c in (raw.get("status") or {}).get("conditions") or ()]
    return sum(c["type"] == "Connected" and c["status"] == "True" for c in conditions)


def job(sites: list[str]) -> dict[str, Any]:
    """Return the spec of a job at these sites."""
    return {
        "workflow": {"type": "FedAvg", "rounds": 3},
        "trainer": {"files": {"train.py": "print()"}},
        "sites": [{"name": name} for name in sites],
        "startWhen": "Quorum",  # the sites never decide, and a report of that would disturb the measurement
    }
