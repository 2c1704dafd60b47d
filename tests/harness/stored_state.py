"""What the stored hub backup and the stored home of a machine contain, for the tests that make and open them."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

from typer.testing import CliRunner

from fedjob_site.cli.commands import app
from harness import releases

MACHINE = "hospital-m"
COMPLETE, RUNNING = "complete", "running"  # the jobs of the backup
SAVED_ROUNDS, ROUNDS = 2, 4
RECORD = "record.json"  # in the home: what the release's own commands have read there

# Each round adds 1. Until the backup is restored, the script stays in the round after the saved ones.
SCRIPT = f"""
import os, time
import numpy as np
import fedjob

fedjob.init({{"w": np.zeros(4, np.float32)}})
while (model := fedjob.receive()) is not None:
    print("training round", model.current_round, flush=True)
    while model.current_round == {SAVED_ROUNDS} and "RESTORED" not in os.environ:
        time.sleep(0.1)
    fedjob.send(fedjob.FLModel(params={{"w": model.params["w"] + 1}}))
"""


def read_record(run: Callable[..., str]) -> dict[str, Any]:
    """Return what a site must not lose in an upgrade. run: returns the standard output of `fedjob-site`."""
    status = json.loads(run("status", "-o", "json"))
    jobs = {name: json.loads(run("approvals", name, "-o", "json")) for name in ("charged", "waiting")}
    return {
        "siteKey": status["siteKey"],
        "budgets": status["budgets"],
        "digests": {name: job["digest"] for name, job in jobs.items()},
        "decided": {name: bool(job["state"].get("decided")) for name, job in jobs.items()},
        "audit": [json.loads(line)["hash"] for line in run("audit", "show", "-o", "json").splitlines()],
        "isIntact": json.loads(run("audit", "verify", "-o", "json"))["intact"],
        "hasLog": "training round 0" in run("logs", "charged"),
    }


def read_study(run: Callable[..., str], study: str) -> dict[str, Any]:
    """Return the history of decisions and an approved study, which homes have since 0.5.0."""
    records = json.loads(run("approvals", "--history", "-o", "json"))["records"]
    terms = json.loads(run("approvals", study, "-o", "json"))
    return {
        "history": [{key: record[key] for key in ("job", "decision", "by", "digest")} for record in records],
        **{key: terms[key] for key in ("id", "title", "until", "maxJobs", "usedJobs", "image")},
    }


def check_home(archive: Path, folder: Path) -> None:
    """Assert that today's commands read in a stored home what those of its release have read."""
    home = releases.extract(archive, folder / "home")

    def run(*words: str) -> str:
        return CliRunner().invoke(app, [*words, "--home", str(home)], catch_exceptions=False).stdout

    stored = json.loads((home / RECORD).read_text())
    assert (stored["isIntact"], stored["hasLog"], stored["decided"]) == (
        True,
        True,
        {"charged": True, "waiting": False},
    )
    assert list(home.rglob("*.jsonl.gz")), "an audit archive"
    if study := stored.pop("study", None):
        assert read_study(run, study["id"]) == study
    assert read_record(run) == stored
