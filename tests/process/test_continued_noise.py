"""`fedjob run --resume` of a job with masks and noise that has failed while its sites opened a sum."""

from __future__ import annotations

import re

import pytest

from fedjob.api.accounting import epsilon
from fedjob.privacy.differential_privacy.spending import decoded

pytestmark = pytest.mark.nightly

# While the file `broken` exists, site b dies when it is to open the second round, after the others have.
SCRIPT = """
import os, pathlib, time
import fedjob
from fedjob.privacy.secure_aggregation.site.masking import Masker

def dying(self, task, opened=Masker._open):
    if (site, task.round) == ("b", 1) and os.path.exists("broken"):
        while len(list(pathlib.Path().glob("opened-*-1"))) < 2:
            time.sleep(0.02)
        os._exit(3)
    answer = opened(self, task)
    pathlib.Path(f"opened-{site}-{task.round}").touch()
    return answer

Masker._open = dying
fedjob.init()
site = fedjob.get_site_name()
while (model := fedjob.receive()) is not None:
    fedjob.send(fedjob.FLModel(params={"w": model.params["w"] + 1}))
"""


def test_it_goes_on_with_another_site_and_more_rounds_and_shows_what_each_site_has_counted(new_job) -> None:
    privacy = {"secureAggregation": "Masks", "differential": {"unit": "Site", "epsilon": 3}}
    spec = {"privacy": privacy, "model": {"initial": {"object": "first:model"}}, "failurePolicy": {"siteRestarts": 0}}
    job = new_job(SCRIPT, "abc", workflow={"rounds": 3}, **spec)
    (job / "first.py").write_text("import numpy\nmodel = {'w': numpy.zeros(2, 'f4')}\n")
    (job / "broken").touch()
    assert len(job.run(code=1).history) == 1
    (job / "broken").unlink()

    document = job.document()
    document["spec"]["sites"].append({"name": "d"})
    document["spec"]["workflow"]["rounds"] = 4
    job.write(document)
    job.run("--resume", code=2)
    needed = re.search(r"set epsilon: (\S+) and calibration: \{epsilon: 3, rounds: 3\}", job.output)
    document["spec"]["privacy"]["differential"] |= {
        "epsilon": float(needed[1]),
        "calibration": {"epsilon": 3, "rounds": 3},
    }
    job.write(document)
    run = job.run("--resume")

    assert [each["reason"] for each in run.status["warnings"]] == ["TrainedAgain"]
    assert run.history[0].model_digest == run.history[1].model_digest != run.history[2].model_digest
    for site, trainings in zip("abcd", (4, 4, 4, 3), strict=True):
        spent = decoded((job / f"runs/job-01/state/sites/{site}/noised/spending").read_bytes())
        assert (spent.trainings, len(spent.mechanisms)) == (trainings, 1)
        assert 0 <= run.status["privacy"]["sites"][site]["epsilon"] - epsilon(spent.mechanisms, 1e-5) < 0.001
