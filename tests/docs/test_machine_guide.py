"""The rule in the guide for a Linux machine admits a study's first jobs."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner

from fedjob.cli.commands import app
from harness.kubernetes import pages

NEEDS_APPROVAL = 3
HUB_IMAGE = "registry.example.com/fedjob/fedjob-runtime:1"
OPTIONS: dict[str, dict[str, Any]] = {
    "FedAvg": {},
    "Alone": {},  # what --baseline submits
    "Statistics": {"features": [{"name": "age"}]},
    "Regression": {"family": "Logistic", "outcome": "died", "predictors": [{"name": "age"}]},
}


@pytest.mark.parametrize("workflow", OPTIONS)
def test_a_job_without_an_image_reaches_the_approver(
    workflow: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    [settings] = pages.blocks_under("guides/site-admin/one-machine.md", "Write site.yaml", "yaml")
    spec = {
        "workflow": {"type": workflow, "rounds": 1, "options": OPTIONS[workflow]},
        "trainer": {"command": ["python", "train.py"], "env": [{"name": "LR", "value": "0.1"}]},
        "sites": [{"name": name, "data": "scans"} for name in "ab"],
    }
    job = {"apiVersion": "fedjob.dev/v1alpha1", "kind": "FederatedJob", "metadata": {"name": "first"}, "spec": spec}
    monkeypatch.chdir(tmp_path)
    Path("site.yaml").write_text(settings)
    Path("job.json").write_text(json.dumps(job))
    Path("train.py").write_text("import fedjob\n")

    done = CliRunner().invoke(app, f"policy check job.json --policy site.yaml -n team-a --default-image {HUB_IMAGE}")

    assert done.exit_code == NEEDS_APPROVAL, done.output
