"""A site in the hub's cluster with PostgreSQL and a machine with MariaDB, each on a host of the hospital's network."""

from __future__ import annotations

import base64
import contextlib
import json
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from fedjob.api.snapshot_orders import SNAPSHOT_FILE
from fedjob_operator import names
from harness import databases
from harness.databases import PASSWORD, Database
from harness.kubernetes.cluster import network
from harness.kubernetes.cluster.job_fixture import TEAM
from harness.kubernetes.kube import until

from . import daemons
from .consortium import IN_CLUSTER
from .site import MachineSite

_POLICY = names.SITE_POLICY, TEAM, "default"
_SECRET = "omop-password"
_HOST_INDEX = 9


@dataclass(frozen=True)
class DatabaseSites:
    """The two sites. databases: by the name of their site, whose dataset is `omop-NAME`."""

    machine: MachineSite
    databases: dict[str, Database]

    def describe_sites(self, query: str) -> list[dict[str, Any]]:
        """Return the sites of a job with this query."""
        return [{"name": site, "data": f"omop-{site}", "query": query} for site in self.databases]

    def configure(
        self, approval: str = "Automatic", pods: Any = None, catalog: Any = (), entries: Any = None, **database: Any
    ) -> None:
        """Give both sites their policies.

        pods: of the cluster's. catalog: of the machine's. entries: by site, instead of the server's dataset.
        database: further fields of both datasets.
        """
        rule = {
            "name": "cohorts",
            "images": [{"repository": f"{registry}/*"} for registry in ("localhost", daemons.REGISTRY)],
            "inlineCode": "Allow",
            "env": ["ROUND_SECONDS"],
            "workflows": ["FedAvg", "Regression", "Statistics"],
            "approval": approval,
        }
        data = {}
        for site, each in self.databases.items():
            connection = {"url": each.url(has_password=False), "passwordSecret": _SECRET, **database}
            data[site] = [{"name": f"omop-{site}", **(entries[site] if entries else {"database": connection})}]
        self.machine.hub.admin.patch(*_POLICY, {"spec": {"rules": [rule], "data": data[IN_CLUSTER], **(pods or {})}})

        secret = {"name": _SECRET, "path": str(self.machine.host.write("omop/password", f"{PASSWORD}\n").parent)}
        policy = {"rules": [rule], "budgets": [], "catalog": list(catalog)}
        self.machine.run(
            "apply", self.machine.write_settings(data=data[self.machine.name], secrets=[secret], policy=policy)
        )

    def list_snapshots(self) -> list[Path]:
        """Return the files with rows on the volumes of both sites."""
        cluster = self.machine.hub
        claims = cluster.admin.list(names.VOLUME_CLAIM, TEAM)
        volumes = filter(None, (cluster.volume(TEAM, claim["metadata"]["name"]) for claim in claims))
        return [
            path for root in (*volumes, self.machine.home) for path in root.glob(f"**/_snapshots/*/{SNAPSHOT_FILE}")
        ]

    def await_deletion(self) -> None:
        """Wait until neither site has a snapshot."""
        until("the snapshots to go", lambda: not self.list_snapshots(), 180)

    def read_logs(self, site: str, job: str, role: str) -> str:
        """Return what a job's pods of a role have printed at a site; at the machine, those of all roles."""
        if site == self.machine.name:
            return self.machine.read_logs(job)
        selector = f"{names.JOB_LABEL}={job},{names.ROLE_LABEL}={role}"
        return self.machine.hub.plane.kubectl("logs", "-n", TEAM, "-l", selector, "--tail=-1")

    def read_audit(self, site: str, job: str) -> list[Any]:
        """Return the entries about a job in the log of a site's operator."""
        show = "audit", "show", "--job", job, "-o", "json"
        if site == self.machine.name:
            log = self.machine.host.run("fedjob-site", *show).stdout
        else:
            log = self.machine.run_at_hub(*show, "-n", TEAM)
        return [entry for entry in map(json.loads, log.splitlines()) if entry["chain"].startswith("operator")]


@contextlib.contextmanager
def offering(machine: MachineSite) -> Iterator[DatabaseSites]:
    """Let a machine that has joined, and the site in the cluster, offer their empty databases inside the block."""
    cluster = machine.hub
    before = cluster.admin.get(*_POLICY)["spec"]
    cluster.admin.create(names.SECRET, TEAM, _SECRET, data={"password": base64.b64encode(PASSWORD.encode()).decode()})
    try:
        with (
            network.beside(cluster.layout, _HOST_INDEX) as host,
            databases.running("postgresql", host.address, host.enter) as postgresql,
            databases.running("mariadb", host.address, host.enter) as mariadb,
        ):
            sites = DatabaseSites(machine, {IN_CLUSTER: postgresql, machine.name: mariadb})
            sites.configure()
            yield sites
    finally:
        cluster.admin.patch(*_POLICY, {"spec": {key: before.get(key) for key in ("rules", "data", "pods", "storage")}})
        cluster.admin.delete(names.SECRET, TEAM, _SECRET)
