"""A defect that a script's process finds fails a real job before its result counts, and the job can resume."""

import json

import numpy as np
import pytest
from safetensors.numpy import load

from fedjob.results.complete_run import CompleteRun
from fedjob.results.report.results import results
from fedjob.results.report.summary import read_outcome
from harness.policies import checking

# While the file `broken` exists, the last rank of site b finds a defect in the second round, and its update is wrong.
SCRIPT = """
import os, pathlib, time
import numpy as np
import fedjob
from fedjob.api.defects import Defect

fedjob.init({"w": np.zeros(2, np.float32)})
while (model := fedjob.receive()) is not None:
    step = 1
    if (fedjob.get_site_name(), model.current_round) == ("b", 1) and pathlib.Path("broken").exists():
        step = 4
        if int(os.environ.get("RANK", 0)) == int(os.environ.get("WORLD_SIZE", 1)) - 1:
            fedjob.client._current().report_defect(Defect("TensorsNotExchanged", "MRN" + "-4711", names=("head",)))
            pathlib.Path("found").touch()
        while not pathlib.Path("found").exists():
            time.sleep(0.02)
    fedjob.send(fedjob.FLModel(params={"w": model.params["w"] + step}, metrics={"loss": 1}))
"""
RANKS = {"trainer": {"command": ["python", "train.py"], "processesPerNode": 2}}


def broken_job(new_job, **spec):
    job = new_job(SCRIPT, "abc", workflow={"rounds": 3, "quorum": 2}, **spec)
    (job / "broken").touch()
    return job


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    ("options", "spec"),
    [
        ((), {}),
        (("--per-task",), {}),
        ((), {"server": {"aggregators": 2}}),
        pytest.param((), RANKS, marks=pytest.mark.nightly),
    ],
)
def test_a_corrected_job_resumes_without_the_wrong_update(new_job, options, spec):
    job = broken_job(new_job, **spec)
    assert len(job.run(*options, code=1).history) == 1
    assert "failed: TensorsNotExchanged: b: MRN-4711. " in job.output
    assert "accept: [{reason: TensorsNotExchanged, tensor: head}]" in job.output

    (job / "broken").unlink()
    np.testing.assert_allclose(load(job.run("--resume", *options).model)["w"], 3)


@pytest.mark.nightly
def test_an_accepted_defect_is_in_the_report_and_a_policy_keeps_its_words(new_job):
    job = broken_job(new_job)
    (job / "site.yaml").write_text(json.dumps({"rules": [checking("true")]}))
    run = job.run("--policy", "site.yaml", code=1)
    assert "MRN-4711" in run.log("b")
    assert "MRN-4711" not in run.log("server") + (run.folder / "status.json").read_text()
    assert "accept: [{reason: TensorsNotExchanged}]" in job.output

    run = job.run("--policy", "site.yaml", "--resume", "--set", "accept=[{reason: TensorsNotExchanged, tensor: he*}]")
    np.testing.assert_allclose(load(run.model)["w"], 4)
    assert "Accepted as intended: TensorsNotExchanged (tensor he*)" in (run.folder / "report.html").read_text()
    assert "Accepted as intended: TensorsNotExchanged (tensor he*)" in job.output
    assert CompleteRun(run.folder).accepted == ("TensorsNotExchanged (tensor he*)",)
    assert results(read_outcome(run.folder), run.folder, None).accepted == ("TensorsNotExchanged (tensor he*)",)
