"""A job that mixes counts with fallbacks fails in every way of running it, and is right once it has resumed."""

import numpy as np
import pytest
from safetensors.numpy import load

SCRIPT = """
import os
import numpy as np
import fedjob

fedjob.init({"w": np.zeros(1)})
is_large = fedjob.get_site_name() == "c"
while fedjob.is_running():
    model = fedjob.receive()
    if fedjob.is_evaluate():
        fedjob.send(fedjob.FLModel(metrics={"loss": 1}))
        continue
    omits_count = is_large and "STATE_COUNT" not in os.environ
    meta = {} if omits_count else {"num_examples": 80 if is_large else 10}
    fedjob.send(fedjob.FLModel(params={"w": model.params["w"] + is_large}, meta=meta))
"""


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("spec", "options"),
    [
        ({}, ["--per-task"]),
        ({"server": {"aggregators": 2}}, []),
        ({"privacy": {"secureAggregation": "Masks"}}, []),
    ],
)
def test_the_job_fails_and_resumes_with_the_right_weights(new_job, spec, options):
    job = new_job(SCRIPT, "abc", workflow={"rounds": 1}, **spec)
    assert job.run(*options, code=1).status["reason"] == "ExamplesNotStated"
    resumed = job.run(*options, "--resume", "--set", "trainer.env.STATE_COUNT=1")
    np.testing.assert_allclose(load(resumed.model)["w"], 0.8, atol=1e-6)
