"""A site without a hub. A test puts Jobs with shell scripts into its store, and reads the statuses of their pods."""

from __future__ import annotations

import json
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from fedjob_site.home import NAMESPACE
from harness.kubernetes.cluster import busybox
from harness.patience import wait_until

from .host import Host
from .virtual import VirtualMachine

SAVES_AND_EXITS = "trap 'exit 0' TERM; echo started; while :; do sleep 1 & wait; done"
_CREATE_HOME = """from fedjob_site.home import Home, find_default_home
home = Home(find_default_home())
home.create()
home.config_file.touch()"""
_CREATE_JOB = """import json, pathlib, sys
from fedjob_site.store.database import Database
Database(pathlib.Path(sys.argv[1])).create(json.loads(sys.argv[2]))"""
_READ_POD = """import sqlite3, sys
for (body,) in sqlite3.connect(sys.argv[1]).execute("SELECT body FROM objects WHERE kind = 'Pod' AND name GLOB ?", sys.argv[2:]):
    print(body)"""


@dataclass(frozen=True)
class LoneSite:
    """seconds: how long each wait may take."""

    host: Host | VirtualMachine
    seconds: float = 60

    @property
    def home(self) -> Path:
        """The folder with its store, on the machine."""
        return self.host.home / ".local/state/fedjob-site"

    def create(self) -> None:
        """Create the home, which `join` does only with a hub."""
        self.host.run("python3", "-c", _CREATE_HOME)

    def apply(self, code: int = 0, **settings: Any) -> str:
        """Run `fedjob-site apply`, and return its warnings and errors."""
        self.host.run("sh", "-c", 'echo "$0" >site.yaml', json.dumps(settings))
        return self.host.run("fedjob-site", "apply", "site.yaml", code=code).stderr

    def submit(
        self, name: str, script: str, *, shell: str = "sh", data: str = "", image: str = busybox.NAME, **limits: str
    ) -> None:
        """Store a Job."""
        job = describe_job(name, [shell, "-c", script], data and f"data-{data}", limits)
        job["spec"]["template"]["spec"]["containers"][0]["image"] = image
        self.host.run("python3", "-c", _CREATE_JOB, self.home / "site.db", json.dumps(job))

    def start(self, name: str, script: str = SAVES_AND_EXITS, **options: str) -> None:
        """Store a Job, and wait until its script has printed `started`."""
        self.submit(name, script, **options)
        wait_until(lambda: "started" in self.read_log(name), self.seconds, self.seconds / 200)

    def read_log(self, name: str) -> str:
        """Return the output of a Job."""
        return self.host.run("sh", "-c", f"cat {self.home}/logs/*/{name}-?????.log", code=None).stdout

    def read_state(self, name: str) -> str:
        """Return `waiting: REASON`, `running`, `ended: FAULT` or `ended: EXIT CODE`; "" before the pod has a place."""
        found = self.host.run("python3", "-Sc", _READ_POD, self.home / "site.db", f"{name}-?????").stdout
        status = json.loads(found or "{}").get("status", {})
        if "containerStatuses" not in status:
            return ""
        state = status["containerStatuses"][0]["state"]
        if "terminated" not in state:
            return f"waiting: {state['waiting']['reason']}" if "waiting" in state else "running"
        faults = [each["reason"] for each in status["conditions"] if each["type"] == "DisruptionTarget"]
        end = state["terminated"]
        return f"ended: {faults[0] if faults else end.get('reason', end['exitCode'])}"

    def expect(self, name: str, expected: str) -> None:
        """Wait until a Job's pod has a state. Fails at once if it ends in another."""

        def is_reached() -> bool:
            state = self.read_state(name)
            assert state == expected or not state.startswith("ended"), f"{name}: {state}\n{self.read_log(name)}"
            return state == expected

        wait_until(is_reached, self.seconds, self.seconds / 200)


def write_image(folder: Path) -> Path:
    """Write the image of the Jobs in Docker's format, which every engine loads."""
    busybox.write(folder / "busybox.oci")
    archive = folder / "busybox.tar"
    places = f"oci-archive:{folder}/busybox.oci", f"docker-archive:{archive}:{busybox.NAME}"
    subprocess.run(["skopeo", "copy", "--insecure-policy", "--quiet", *places], check=True)
    return archive


def describe_job(name: str, command: list[str], claim: str, limits: dict[str, str]) -> dict[str, Any]:
    """Return a Job as the site's controller writes it. claim: to mount at /data, "" for none."""
    volumes: list[dict[str, Any]] = [{"name": "tmp", "emptyDir": {"sizeLimit": "1Gi"}}]
    if claim:
        volumes.append({"name": "data", "persistentVolumeClaim": {"claimName": claim}})
    security = {"allowPrivilegeEscalation": False, "readOnlyRootFilesystem": True, "capabilities": {"drop": ["ALL"]}}
    container = {
        "name": "client",
        "image": busybox.NAME,
        "command": command,
        "resources": {"limits": limits},
        "volumeMounts": [{"name": each["name"], "mountPath": f"/{each['name']}"} for each in volumes],
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "securityContext": security,
    }
    pod = {
        "restartPolicy": "Never",
        "automountServiceAccountToken": False,
        "enableServiceLinks": False,
        "terminationGracePeriodSeconds": 30,
        "securityContext": {"runAsNonRoot": True, "seccompProfile": {"type": "RuntimeDefault"}},
        "containers": [container],
        "volumes": volumes,
    }
    return {
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": {"name": name, "namespace": NAMESPACE},
        "spec": {"template": {"metadata": {"labels": {"test": name}}, "spec": pod}},
    }
