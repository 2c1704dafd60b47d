"""A real Prometheus with our alerts, which scrapes the targets of a test."""

from __future__ import annotations

import json
import shutil
import subprocess
import urllib.parse
import urllib.request
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

from fedjob.local.ports import reserve_port
from harness.kubernetes.kube import until
from harness.patience import SCALE

ROOT = Path(__file__).parents[3]
ALERTS = ROOT / "charts" / "fedjob" / "files" / "alerts.yaml"

_SCRAPE = f"{500 * SCALE:.0f}ms"  # a scrape that takes longer makes all series of its target vanish


@dataclass(frozen=True)
class Prometheus:
    """A running Prometheus."""

    url: str

    def ask(self, path: str, **parameters: str) -> Any:
        """Return `data` from a response of its API."""
        query = urllib.parse.urlencode(parameters)
        with urllib.request.urlopen(f"{self.url}/api/v1/{path}?{query}", timeout=10) as answer:
            return json.load(answer)["data"]

    def query(self, expression: str) -> dict[tuple[str, ...], float]:
        """Run an instant query. Return the samples by their labels' values, sorted by name, without the target's."""
        found = {}
        for sample in self.ask("query", query=expression)["result"]:
            labels = sorted((k, v) for k, v in sample["metric"].items() if k not in ("__name__", "instance", "job"))
            found[tuple(value for _, value in labels)] = float(sample["value"][1])
        return found

    def known(self) -> set[str]:
        """Return the metric families of all targets, with or without samples."""
        return {each["metric"] for each in self.ask("targets/metadata")}

    def firing(self, namespace: str) -> dict[str, str]:
        """Return name and summary of the alerts that fire for a namespace, or for none."""
        alerts = [a for a in self.ask("alerts")["alerts"] if a["state"] == "firing"]
        mine = [a for a in alerts if a["labels"].get("namespace", namespace) == namespace]
        return {a["labels"]["alertname"]: str(a["annotations"]["summary"]) for a in mine}

    def holds(self, alert: str) -> bool:
        """Return whether the expression of an alert is true, however briefly so far."""
        return any(a["labels"]["alertname"] == alert for a in self.ask("alerts")["alerts"])


def fixed(*targets: str) -> dict[str, Any]:
    """Return a configuration that scrapes fixed targets, as host:port."""
    return {"job_name": "fixed", "honor_labels": True, "static_configs": [{"targets": list(targets)}]}


def listed(*files: Path) -> dict[str, Any]:
    """Return a configuration that scrapes the targets in files that `fedjob run --metrics` has written."""
    return {"job_name": "listed", "file_sd_configs": [{"files": [str(path) for path in files]}]}


@contextmanager
def prometheus(
    folder: Path, *scrapes: dict[str, Any], enter: Sequence[str] = (), host: str = "127.0.0.1", rules: Path = ALERTS
) -> Iterator[Prometheus]:
    """Run Prometheus inside the block. enter: command prefix for another network. host: its address there."""
    binary = shutil.which("prometheus")
    assert binary, "prometheus is missing; run `hack/packages metrics`"
    config = {
        "global": {"scrape_interval": _SCRAPE, "evaluation_interval": "500ms", "scrape_timeout": _SCRAPE},
        "rule_files": [str(rules)],
        "scrape_configs": list(scrapes),
    }
    (folder / "prometheus.yaml").write_text(yaml.safe_dump(config))
    address = f"{host}:{reserve_port()}"
    command = [
        *enter, binary, f"--config.file={folder / 'prometheus.yaml'}", f"--storage.tsdb.path={folder / 'tsdb'}",
        f"--web.listen-address={address}", "--log.level=warn",
    ]  # fmt: skip
    with (folder / "prometheus.log").open("wb") as log:
        process = subprocess.Popen(command, stdout=log, stderr=subprocess.STDOUT)
    try:
        made = Prometheus(f"http://{address}")
        until("Prometheus to be ready", lambda: _ready(made.url))
        yield made
    finally:
        process.kill()
        process.wait(10)


def _ready(url: str) -> bool:
    try:
        with urllib.request.urlopen(f"{url}/-/ready", timeout=5) as answer:
            return bool(answer.status == 200)
    except OSError:
        return False
