"""A script that fails a check of `fedjob.private`, as a real process with an accelerator."""

import pytest
import torch
from safetensors.torch import save_file

from harness import stand_in_device

pytestmark = pytest.mark.security

# Only the first process has the fault, so a restart would pass, as a faulty script may by chance.
SCRIPT = """
from pathlib import Path
import torch
import fedjob

exponent = 1.0 if Path("started").exists() else 0.5
Path("started").touch()
device = torch.accelerator.current_accelerator()
model = torch.nn.Linear(4, 1).to(device)
dataset = torch.utils.data.TensorDataset(torch.randn(40, 4), torch.randn(40, 1))
model, optimizer, loader = fedjob.private(model, torch.optim.SGD(model.parameters(), lr=0.1), dataset)
while fedjob.receive(into=model):
    for inputs, targets in loader:
        (torch.nn.functional.mse_loss(model(inputs.to(device)), targets.to(device)) ** exponent).backward()
        optimizer.step()
    fedjob.send(fedjob.FLModel(params=model.state_dict()))
"""


def test_a_script_that_fails_a_privacy_check_is_not_restarted(new_job, tmp_path, monkeypatch):
    for name, value in stand_in_device.prepare(tmp_path / "device").items():
        monkeypatch.setenv(name, value)
    job = new_job(
        SCRIPT,
        [{"name": "clinic", "examples": 40}],
        workflow={"rounds": 1},
        model={"initial": {"path": "initial.safetensors"}},
        privacy={"differential": {"unit": "Record", "epsilon": 3, "batchSize": 40, "stepsPerRound": 1}},
    )
    save_file(torch.nn.Linear(4, 1).state_dict(), job / "initial.safetensors")
    run = job.run(code=1)
    assert run.site("clinic")["restarts"] == 0
    assert "not restarted after a failed privacy check" in job.output
    assert "depends on the other records of its batch" in run.log("clinic")
    assert stand_in_device.count_operations(tmp_path / "device")


STARTS_A_PROCESS = """
import subprocess
import torch
import fedjob

model = torch.nn.Linear(4, 1)
dataset = torch.utils.data.TensorDataset(torch.randn(40, 4), torch.randn(40, 1))
model, optimizer, loader = fedjob.private(model, torch.optim.SGD(model.parameters(), lr=0.1), dataset)
while fedjob.receive(into=model):
    for inputs, targets in loader:
        subprocess.run(["true"])
        torch.nn.functional.mse_loss(model(inputs), targets).backward()
        optimizer.step()
    fedjob.send(fedjob.FLModel(params=model.state_dict()))
"""


def test_a_job_without_probes_fails_at_no_cost_and_resumes_with_an_unverified_epsilon(new_job):
    job = new_job(
        STARTS_A_PROCESS,
        [{"name": "clinic", "examples": 40}],
        workflow={"rounds": 1},
        model={"initial": {"object": "torch.nn:Linear(4, 1)"}},
        privacy={"differential": {"unit": "Record", "epsilon": 3, "stepsPerRound": 1}},
    )
    job.run(code=1)
    assert "failed: ProbesSkipped" in job.output
    assert [path.name for path in (job / "runs").glob("*/state/sites/clinic/noised/*")] == ["lock"]

    run = job.run("--resume", "--set", "accept=[{reason: ProbesSkipped}]")
    assert "epsilon spent (unverified)" in job.output
    assert run.status["privacy"]["unverified"]
    assert not run.status["warnings"]
