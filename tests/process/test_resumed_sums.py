"""Resuming a job whose sites answer each masked sum once."""

import json
import subprocess
import sys

import pytest

from fedjob import api
from harness.regression import hospitals

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(600)]
SCRIPT = """
import fedjob

fedjob.init()
fedjob.FUNCTION(fedjob.read_table(f"{fedjob.get_site_name()}.csv", ["y", "age", "year"]))
"""
JOINING = "sites=[{name: a}, {name: b}, {name: c}, {name: d}]"


def write_job(folder, function, workflow):
    for site, table in hospitals("Logistic", names="abcd").items():
        table.to_csv(folder / f"{site}.csv", index=False)
    (folder / "train.py").write_text(SCRIPT.replace("FUNCTION", function))
    spec = {
        "workflow": workflow,
        "privacy": {"secureAggregation": "Masks"},
        "trainer": {"command": ["python", "train.py"]},
        "sites": [{"name": site} for site in "abc"],
    }
    job = {"apiVersion": api.API_VERSION, "kind": api.KIND, "metadata": {"name": "job"}, "spec": spec}
    (folder / "job.json").write_text(json.dumps(job))


def run(folder, change, code=0):
    """Start or resume the job with a changed field, and return its output."""
    resume = ["--resume"] if (folder / "runs").exists() else []
    command = [sys.executable, "-m", "fedjob.cli.main", "run", "job.json", "--set", change, *resume]
    ended = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
    assert ended.returncode == code, ended.stdout + ended.stderr
    return ended.stdout + ended.stderr


def assert_refused(folder, *changes):
    results = {path: path.read_bytes() for path in folder.glob("runs/job-01/*.*")}
    for change in changes:
        assert run(folder, change, code=2).count("sites have sent masked sums") == 1
    assert {path: path.read_bytes() for path in results} == results


def test_a_regression_keeps_its_model_and_sites_from_its_first_sum(tmp_path):
    options = {"family": "Logistic", "outcome": "y", "predictors": [{"name": "age"}, {"name": "year"}]}
    write_job(tmp_path, "fit_regression", {"type": "Regression", "options": options})
    assert "Declined" in run(tmp_path, "workflow.options.outcome=misspelled", code=1)
    assert "NotConverged" in run(tmp_path, "workflow.options.maxIterations=2", code=1)
    assert_refused(tmp_path, JOINING, "workflow.options.predictors=[{name: year}, {name: age}]")
    run(tmp_path, "workflow.options.maxIterations=50")
    assert_refused(tmp_path, JOINING, "workflow.options.family=Linear", "trainer.env.SUBGROUP=women")
    run(tmp_path, "workflow.options.confidence=0.9")
    assert len({path.read_bytes() for path in tmp_path.glob("runs/job-01/tables*.csv")}) == 2
    run(tmp_path, "workflow.options.standardErrors=Robust")


def test_statistics_keep_their_rounds(tmp_path):
    options = {"features": [{"name": "age"}], "thresholds": "Pooled"}
    write_job(tmp_path, "send_statistics", {"type": "Statistics", "rounds": 2, "options": options})
    run(tmp_path, "workflow.rounds=1")
    run(tmp_path, "workflow.rounds=2")
    assert_refused(tmp_path, JOINING, "workflow.options.features=[{name: year}]")
    result = tmp_path / "runs/job-01/statistics.json"
    before = result.read_bytes()
    run(tmp_path, "workflow.roundTimeoutSeconds=99")
    assert result.read_bytes() == before
