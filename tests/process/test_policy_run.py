"""`fedjob run --policy`: a site's policy binds its client, also after --resume."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import TYPE_CHECKING

import pytest

from harness.policies import checking

if TYPE_CHECKING:
    from conftest import Job

SCRIPT = """
import numpy as np
import fedjob

fedjob.init({"w": np.zeros(4, np.float32)})
site = fedjob.get_site_name()
while fedjob.is_running():
    model = fedjob.receive()
    if site == "a" and model.current_round == 1:
        raise ValueError("MRN" + "-4711")
    fedjob.send(fedjob.FLModel(params=dict(w=model.params["w"] + 1), metrics={"of_" + site: 0.5}))
"""


@pytest.mark.security
def test_a_policy_refuses_a_job_or_binds_its_site_and_outlasts_a_resume(new_job: Callable[..., Job]) -> None:
    job = new_job(SCRIPT, "ab", workflow={"rounds": 2, "quorum": 1}, failurePolicy={"siteRestarts": 0})
    limits = {"exchange": {"lastWords": "ExitCode", "metrics": "Withhold"}}
    (job / "site.yaml").write_text(json.dumps({"rules": [checking("job.workflow.rounds <= 2")], "limits": limits}))
    job.run("--policy", "site.yaml", "--set", "workflow.rounds=3", code=2)
    assert "site.yaml refuses the job at a, b: rule trial: not this job (checks[0])" in job.output
    assert not (job / "runs").exists()

    run = job.run("--policy", "a=site.yaml")
    at_the_hub = run.log("server") + "".join(path.read_text() for path in run.folder.glob("*.json*"))
    assert [word in at_the_hub for word in ("of_b", "exit code 1", "of_a", "MRN-4711")] == [True, True, False, False]
    assert "MRN-4711" in run.log("a")

    job.run("--resume", code=2)
    assert f"this run has policies; add --policy a={job / 'site.yaml'}" in job.output
