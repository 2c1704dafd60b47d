"""A real job with a table whose columns are in another order at one site."""

import json

import pytest
from safetensors.numpy import load

from harness.policies import checking

SCRIPT = """
import numpy as np
import fedjob
import pandas as pd

table = pd.read_csv(f"{fedjob.get_site_name()}.csv")
print(len(list(table.columns)))
features = table.to_numpy()
fedjob.init({"w": np.zeros(2)})
while (model := fedjob.receive()) is not None:
    fedjob.send(fedjob.FLModel(params={"w": model.params["w"] + features[0]}, metrics={"loss": 1}))
"""
USUAL = "age,egfr\n1,2\n3,4\n"
SWAPPED = "egfr,age\n2,1\n4,3\n"


def swapped_job(new_job):
    job = new_job(SCRIPT, "ab", workflow={"rounds": 1})
    (job / "a.csv").write_text(USUAL)
    (job / "b.csv").write_text(SWAPPED)
    return job


@pytest.mark.nightly
@pytest.mark.parametrize("options", [(), ("--per-task",)])
def test_the_job_fails_until_the_file_is_corrected(new_job, options):
    job = swapped_job(new_job)
    job.run(*options, code=1)
    assert "the columns egfr, age" in job.output or "the columns age, egfr" in job.output
    job.run("--resume", *options, code=1)

    (job / "b.csv").write_text(USUAL)
    assert load(job.run("--resume", *options).model)["w"].tolist() == [1, 2]


def test_a_policy_keeps_the_names_of_the_columns_at_the_site(new_job):
    job = swapped_job(new_job)
    (job / "site.yaml").write_text(json.dumps({"rules": [checking("true")]}))
    run = job.run("--policy", "site.yaml", code=1)
    assert "InputsDiffer" in job.output
    assert "egfr, age" in run.log("b")
    assert "egfr" not in run.log("server") + (run.folder / "status.json").read_text()


@pytest.mark.nightly
def test_a_masked_round_runs_again_with_the_corrected_file(new_job):
    job = new_job(SCRIPT, "abc", workflow={"rounds": 1}, privacy={"secureAggregation": "Masks"})
    for site, table in zip("abc", (USUAL, SWAPPED, USUAL), strict=True):
        (job / f"{site}.csv").write_text(table)
    job.run(code=1)

    (job / "b.csv").write_text(USUAL)
    assert load(job.run("--resume").model)["w"].tolist() == pytest.approx([1, 2], abs=1e-3)
