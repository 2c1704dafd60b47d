"""The home of a site on one machine without its service, in whose store a test plays hub and operator."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import yaml
from typer.testing import CliRunner

from fedjob.trust.approvals import register
from fedjob.trust.approvals.history import describe_decision
from fedjob.trust.approvals.stored import StoredJob
from fedjob.trust.audit import AUDIT_FOLDER, ENTRIES_KEY, SEGMENT_LABEL, chain
from fedjob_operator import names
from fedjob_operator.controllers.audit import history
from fedjob_site import site_policy
from fedjob_site.cli.commands import app
from fedjob_site.home import NAMESPACE, Home
from fedjob_site.store.database import Database
from harness.approvals import MANUAL
from harness.patience import wait_until
from harness.policies import SPEC


@dataclass(frozen=True)
class StoredSite:
    """A site with a Manual rule, the dataset scans, and the dataset records under a budget."""

    home: Home
    database: Database

    def assign(self, name: str, reason: str = "NeedsApproval", message: str = "", **spec: Any) -> StoredJob:
        """Store a SiteJob with this name, or change it, and judge it."""
        spec = {**SPEC, "job": {**SPEC["job"], "name": name, "uid": name}, "data": "scans", **spec}
        metadata = {"name": name, "namespace": NAMESPACE}
        raw = self.database.apply({"apiVersion": names.API_VERSION, "kind": "SiteJob", "metadata": metadata, "spec": spec})  # fmt: skip
        condition = {"type": "Accepted", "status": str(reason == "Accepted"), "reason": reason, "message": message}
        status = {"observedGeneration": raw["metadata"]["generation"], "conditions": [condition]}
        return StoredJob(self.database.replace({**raw, "status": status}, status=True))

    def report(self, name: str, running: str = "Running", **status: Any) -> StoredJob:
        """Report that a job's script has started. running: the reason of its condition Running."""
        job = self.read(name)
        condition = {"type": "Running", "status": str(running == "Running"), "reason": running}
        status = {**job.status, "run": 1, "conditions": [job.condition("Accepted"), condition], **status}
        return StoredJob(self.database.replace({**job.raw, "status": status}, status=True))

    @contextlib.contextmanager
    def holding_lock(self) -> Iterator[None]:
        """Hold the lock of the site's service inside the block, so that the site appears to respond."""
        descriptor = wait_until(self.home.lock)
        try:
            yield
        finally:
            os.close(descriptor)

    def read_studies(self) -> register.Register:
        """Return the register of studies."""
        return register.read_register(self.database.get("ConfigMap", NAMESPACE, register.NAME))

    def write_studies(self, studies: register.Register) -> None:
        """Replace the register of studies."""
        metadata = {"name": register.NAME, "namespace": NAMESPACE}
        self.database.apply({**studies.to_patch(), "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata})

    def run(self, *words: str, person: str = "colleague") -> str:
        """Return all output of a command of `fedjob-site`, on one line."""
        arguments = [*words, "--home", str(self.home.path)]
        done = CliRunner().invoke(app, arguments, env={"SUDO_USER": person}, catch_exceptions=False)
        return " ".join(f"{done.stdout} {done.stderr}".split())

    def add_client_entries(self, job: str, *releases: dict[str, Any]) -> None:
        """Append releases to the log of a job's client."""
        path = self.home.read_config().audit_folder / AUDIT_FOLDER / job / "digest" / "client.jsonl"
        path.parent.mkdir(parents=True, exist_ok=True)
        text = path.read_text() if path.exists() else ""
        head = chain.read(text.splitlines()[-1]).head if text else chain.Head(f"client/a/{job}/1")
        for facts in releases:
            entry = chain.following(head, datetime.now(UTC), "release", {"job": job, "receiver": "server", **facts})
            head, text = entry.head, text + entry.line
        path.write_text(text)

    def retire(self, name: str) -> None:
        """Record the decision on a job as the operator does, and delete the job as its hub does."""
        job = self.read(name)
        record = describe_decision(job, datetime.now(UTC))
        self.database.create(history.manifest(record, job, site_policy.read(self.database)))
        self.database.remove(job.raw)

    def read(self, name: str) -> StoredJob:
        """Return a SiteJob."""
        return StoredJob(self.database.get(names.SITE_JOB.name, NAMESPACE, name))

    def read_approval(self, name: str) -> dict[str, str] | None:
        """Return the decision on a job."""
        return self.read(name).raw["spec"].get("approval")

    def write_audit_log(self, *entries: dict[str, Any], edit: tuple[str, str] = ("", "")) -> None:
        """Store decisions, or a given `event`, as the operator's log. edit: a text to replace in it afterwards."""
        head, text = chain.Head("operator/fedjob/1"), ""
        for facts in entries:
            others = {name: value for name, value in facts.items() if name != "event"}
            entry = chain.following(head, datetime.now(UTC), facts.get("event", "decision"), others)
            head, text = entry.head, text + entry.line
        metadata = {"name": "fj-audit-000001", "namespace": NAMESPACE, "labels": {SEGMENT_LABEL: "true"}}
        data = {ENTRIES_KEY: text.replace(*edit)}
        self.database.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data})


@contextlib.contextmanager
def created(folder: Path, **settings: Any) -> Iterator[StoredSite]:
    """Yield a new site. settings: further sections of site.yaml."""
    home = Home(folder / "home")
    home.create()
    data = [{"name": "scans", "path": "/srv/scans"}, {"name": "records", "path": "/srv/records", "budget": "patients"}]
    rule = {**MANUAL, "data": ["scans", "records"], "env": ["NOTE"]}
    policy = {"rules": [rule], "budgets": [{"name": "patients", "epsilon": 8}]}
    home.config_file.write_text(yaml.safe_dump({"engine": "Podman", "policy": policy, "data": data, **settings}))
    with contextlib.closing(home.open_database()) as database:
        site_policy.store(database, home.read_config().policy)
        yield StoredSite(home, database)
