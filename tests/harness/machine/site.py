"""A site on a test machine, joined and operated with the commands of its guide."""

from __future__ import annotations

import contextlib
import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

from fedjob.api import API_VERSION
from fedjob.api.limits import AUDIT_LIVE_SEGMENTS
from fedjob.trust.audit import SEGMENT_LABEL
from fedjob_operator import names
from fedjob_operator.controllers.audit import segments
from fedjob_site.home import NAMESPACE
from fedjob_site.store.database import Database
from harness.kubernetes import pages
from harness.kubernetes.audit_log import describe_old_segments
from harness.kubernetes.cluster import network
from harness.kubernetes.cluster.cluster import Cluster
from harness.kubernetes.cluster.job_fixture import TEAM, Submitted
from harness.kubernetes.cluster.volumes import Gate
from harness.kubernetes.kube import until

from . import daemons, host
from .host import Host

SERVICE = "fedjob_site.service"  # in the command lines of these processes
SUPERVISOR = "fedjob_site.launcher.supervisor"
GUIDE = "guides/site-admin/one-machine.md"
DATA, BUDGETED_DATA = "scans", "records"


@dataclass
class MachineSite:
    """A site. name: at the hub."""

    name: str
    engine: str
    host: Host
    hub: Cluster

    @property
    def home(self) -> Path:
        """The folder with its keys."""
        return self.host.home / ".local" / "state" / "fedjob-site"

    @property
    def gate(self) -> Gate:
        """Holds the rounds of a job that uses DATA."""
        return Gate(self.host.folder / DATA)

    def run(self, *words: str | Path, code: int | None = 0) -> str:
        """Run `fedjob-site`, and return all that it prints."""
        done = self.host.run("fedjob-site", *words, code=code, seconds=400)
        return done.stdout + done.stderr

    def write_settings(self, **changes: Any) -> Path:
        """Write a site.yaml that allows the tests' jobs; those on BUDGETED_DATA after an approval."""
        allowed = {
            "images": [{"repository": f"{registry}/*"} for registry in ("localhost", daemons.REGISTRY)],
            "inlineCode": "Allow",
            "env": ["ROUND_SECONDS"],
            "workflows": ["FedAvg", "SCAFFOLD", "Swarm"],
        }
        rules = [
            {"name": "routine", **allowed, "data": [DATA], "approval": "Automatic"},
            {"name": "study", **allowed, "data": [BUDGETED_DATA]},
        ]
        data = [
            {"name": DATA, "path": str(self.host.folder / DATA)},
            {"name": BUDGETED_DATA, "path": str(self.host.folder / BUDGETED_DATA), "budget": "patients"},
        ]
        for entry in data:
            Path(entry["path"]).mkdir(exist_ok=True)
            Path(entry["path"], "table.csv").write_text("age\n61\n")
        policy = {"rules": rules, "budgets": [{"name": "patients", "epsilon": 8}], **changes.pop("policy", {})}
        settings = {"engine": self.engine, "policy": policy, "data": data, **changes}
        return self.host.write("site.yaml", yaml.safe_dump(settings))

    def invite(self) -> None:
        """Get a join code from the hub."""
        self.host.write("join-code.txt", self.run_at_hub("site", "invite", self.name, "--allow", TEAM))

    def join(self, **changes: Any) -> str:
        """Be invited, join, start the service, and be approved. Return what `join` has printed."""
        self.invite()
        self.write_settings(**changes)
        printed = self.run(*pages.blocks_under(GUIDE, "Join")[0].split()[1:])
        self.start_service()
        [approval] = re.findall(r"fedjob (site approve \S+ [0-9a-f]{64})", printed)
        self.run_at_hub(*approval.split())
        self.await_connection()
        return printed

    def run_at_hub(self, *words: str) -> str:
        """Run `fedjob` as the hub's administrator, and return its standard output."""
        command = [sys.executable, "-m", "fedjob.cli.main", *words]
        environment = {**os.environ, "KUBECONFIG": str(self.hub.kubeconfig)}
        done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def start_service(self) -> None:
        """Run the command of the unit that `join` has written, as the machine has no systemd."""
        unit = (self.host.home / ".config/systemd/user/fedjob-site.service").read_text()
        [command] = re.findall(r"^ExecStart=(.*)", unit, re.M)
        self.host.start("sh", "-c", f"exec {command}", log="service")

    def await_connection(self) -> None:
        """Wait until the service calls itself healthy."""
        until(f"{self.name} to be connected", lambda: self.fetch("/healthz")[0] == 200, 120)

    def fetch(self, path: str) -> tuple[int, str]:
        """Return status and body of a page of the service; 0 if it does not listen."""
        url = f"http://127.0.0.1:9780{path}"
        body, _, status = self.host.run("curl", "-sw", "\n%{http_code}", url, code=None).stdout.rpartition("\n")
        return int(status), body

    def read_status(self) -> Any:
        """Return the output of `fedjob-site status`."""
        return json.loads(self.host.run("fedjob-site", "status", "-o", "json", code=None).stdout)

    def read_logs(self, job: str) -> str:
        """Return the output of all containers of a job, without the cost of a command."""
        return "".join(path.read_text() for path in sorted((self.home / "logs" / job).glob("*"), key=os.path.getmtime))

    def await_training(self, job: Submitted, number: int, starts: int = 1) -> None:
        """Wait until the scripts of a job have begun a round that many times."""
        job.wait(f"to train round {number} at {self.name}", lambda: self.count_starts(job, number) >= starts)

    def count_starts(self, job: Submitted, number: int) -> int:
        """Return how often the scripts of a job have begun a round."""
        return self.read_logs(job.name).count(f"training round {number}")

    def reboot(self) -> None:
        """Cut the power, and start machine and service again."""
        self.host.cut_power()
        self.host.boot()
        daemons.start(self.host, self.engine)
        self.start_service()

    def archive_old_entries(self) -> list[str]:
        """Replace the operator's log by one long enough to be archived, wait for that, and return its hashes."""
        self.host.kill(SERVICE)
        old = describe_old_segments(AUDIT_LIVE_SEGMENTS.value)
        with contextlib.closing(Database(self.home / "site.db")) as database:
            for segment in database.select(names.CONFIG_MAP.name, NAMESPACE, {SEGMENT_LABEL: "true"}):
                database.remove(segment)
            for segment in old:
                database.create(segments.manifest(NAMESPACE, segment))
            self.start_service()
            last_archived = names.CONFIG_MAP.name, NAMESPACE, segments.name_of(32)
            until("32 segments to go", lambda: not database.get(*last_archived), 180)
        return [segment.head.hash for segment in old]

    def describe(self) -> str:
        """Return diagnostics for a failed test."""
        logs = sorted(self.home.glob("logs/*/*"), key=os.path.getmtime)[-3:]
        texts = {"service": self.host.read_log("service"), **{path.name: path.read_text() for path in logs}}
        ends = (f"{name}:\n{_take_end(text)}" for name, text in texts.items())
        return "\n".join([self.run("status", code=None), *ends])


def _take_end(log: str) -> str:
    return "\n".join([line for line in log.splitlines() if '"audit":' not in line][-15:])


@contextlib.contextmanager
def prepared(hub: Cluster, name: str, engine: str, index: int, system: Path | None = None) -> Iterator[MachineSite]:
    """Yield a machine with an engine, in a network of its own. index: see `network.beside`. system: see `Host`."""
    with (
        network.beside(hub.layout, index) as place,
        host.running(f"{hub.layout.name}-{index}", place.enter, system) as machine,
    ):
        daemons.start(machine, engine)
        yield MachineSite(name, engine, machine, hub)


def describe_job(name: str, image: str, script: str, sites: Mapping[str, str | None], **spec: Any) -> dict[str, Any]:
    """Return a job whose every round needs every site. sites: the data of each."""
    trainer = {"image": image, "files": {"train.py": script}, "env": [{"name": "ROUND_SECONDS", "value": "0"}]}
    workflow = {"rounds": 1, **spec.get("workflow", {})}
    if workflow.get("type", "FedAvg") == "FedAvg":  # tests count and hold the rounds
        workflow["options"] = {"evaluate": False, **workflow.get("options", {})}
    spec = {
        **spec,
        "workflow": workflow,
        "trainer": trainer | spec.get("trainer", {}),
        "sites": [{"name": site, **({"data": data} if data else {})} for site, data in sites.items()],
    }
    return {"apiVersion": API_VERSION, "kind": "FederatedJob", "metadata": {"name": name}, "spec": spec}
