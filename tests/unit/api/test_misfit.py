"""The hint at the initial model, for the errors that the client really raises."""

from __future__ import annotations

import numpy as np
import pytest

import fedjob
from fedjob import testing
from fedjob.api import FedAvg, JobSpec
from fedjob.api.misfit import with_initial_model
from fedjob.api.result import JobResult

SPEC = JobSpec.model_validate(
    {
        "workflow": {"type": "FedAvg", "rounds": 1},
        "trainer": {"command": ["python", "train.py"]},
        "sites": [{"name": "a"}],
        "model": {"initial": {"path": "start.safetensors"}},
    }
)


def is_hinted(error, completed_rounds=0):
    end = JobResult("Failed", "QuorumUnreachable", f"a: {error}")
    return with_initial_model(end, SPEC, completed_rounds) != end


def receives_into(own):
    def script():
        fedjob.init()
        fedjob.receive(into=own)

    return testing.Script(script)


@pytest.mark.parametrize(
    "script",
    [
        receives_into({"other": np.zeros(2)}),
        receives_into({"w": np.zeros(3)}),
        lambda _: fedjob.FLModel(params={"w": np.zeros(3)}),
    ],
    ids=["other names", "other shapes", "a result of other shapes"],
)
def test_the_clients_errors_about_tensors_are_recognized(script):
    with pytest.raises((ValueError, fedjob.FedJobError)) as failed:
        testing.run(FedAvg(rounds=1), {"w": np.zeros(2)}, {"a": script})
    assert is_hinted(failed.value)
    assert not is_hinted(failed.value, completed_rounds=1)


def test_another_error_gets_no_hint():
    assert not is_hinted("FileNotFoundError: data.csv")
