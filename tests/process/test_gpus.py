"""The GPUs that a run's processes see, and scripts that cannot use theirs. A small C library stands in for the driver."""

import os

import numpy as np
import pytest

from fedjob import GpuUnusable
from fedjob.client.client import Client
from harness.stand_in_driver import build_driver

pytestmark = pytest.mark.integration
REQUEST = {"resources": {"limits": {"nvidia.com/gpu": "1"}}}
TRAINER = {"command": ["python", "train.py"]}
SCRIPT = """
import json, os, numpy as np, fedjob
%s
fedjob.init({"w": np.zeros(1)})
while fedjob.is_running():
    model = fedjob.receive()
    with open(%r, "a") as seen:
        seen.write(json.dumps([fedjob.get_site_name(), os.environ["CUDA_VISIBLE_DEVICES"]]) + "\\n")
    fedjob.send(fedjob.FLModel(params={"w": model.params["w"] + 1}))
"""
CPU_BUILD = "import torch; torch.version.cuda = None"


@pytest.fixture(autouse=True)
def _two_gpus(monkeypatch, tmp_path):
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "4,6")
    monkeypatch.setenv("LD_LIBRARY_PATH", str(build_driver(tmp_path / "driver").parent), prepend=os.pathsep)


def write(new_job, preamble, sites, **spec):
    job = new_job("", sites, workflow={"rounds": 1}, **spec)
    (job / "train.py").write_text(SCRIPT % (preamble, str(job / "seen")))
    return job


@pytest.mark.sample(1)
@pytest.mark.parametrize(("options", "second"), [((), "6"), (("--per-task",), "6"), (("--debug",), "4")])
def test_each_site_sees_the_gpu_that_it_requests(new_job, options, second):
    job = write(new_job, "", ["a", "b"], trainer=TRAINER | REQUEST)
    run = job.run(*options)
    assert dict(job.seen("seen")) == {"a": "4", "b": second}
    assert not run.status["warnings"]


@pytest.mark.nightly
def test_the_initial_model_is_made_without_a_gpu(new_job):
    job = write(new_job, "", ["a"], model={"initial": {"object": "initial:make"}})
    check = "assert os.environ['CUDA_VISIBLE_DEVICES'] == '-1'"
    (job / "initial.py").write_text(f"import os, numpy\n{check}\ndef make(): return {{'w': numpy.zeros(1)}}\n")
    job.run()


def test_a_build_for_the_cpu_does_not_train_with_a_requested_gpu(new_job):
    job = write(new_job, CPU_BUILD, ["a"], trainer=TRAINER | REQUEST, failurePolicy={"siteRestarts": 0})
    job.run(code=1)
    assert "GpuUnusable: PyTorch is built without CUDA" in job.output
    assert not (job / "seen").exists()


@pytest.mark.nightly
def test_a_pytorch_that_cannot_use_a_working_driver_does_not_train(new_job):
    job = write(new_job, "import torch", ["a"], trainer=TRAINER | REQUEST, failurePolicy={"siteRestarts": 0})
    job.run(code=1)
    assert "GpuUnusable" in job.output
    assert not (job / "seen").exists()


def test_a_site_with_a_broken_driver_does_not_join(host, monkeypatch, tmp_path):
    server = host(["a"], workflow={"rounds": 1})
    build_driver(tmp_path / "driver", init=802)
    monkeypatch.setenv("FEDJOB_GPU", "nvidia")
    with pytest.raises(GpuUnusable, match="Fabric Manager"):
        Client({"w": np.zeros(1)}, config_file=str(server.run.keys / "a.json"))
