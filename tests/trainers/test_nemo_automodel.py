"""The example for NeMo AutoModel, in an environment of its own, against NeMo's loop without fedjob."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
import torch
from peft import AutoPeftModelForCausalLM
from safetensors.torch import load_file
from transformers import AutoModelForCausalLM

from harness import environments, tiny_base
from harness.sources import ROOT

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(1800)]

EXAMPLE = ROOT / "examples" / "nemo-automodel"
# Two rounds by hand. Each site's epoch is a new recipe, which runs NeMo's own loop.
BY_HAND = """
import os, cpu, torch, train
cpu.replace_cuda_calls()
mean = {}
for epoch in range(2):
    trained = []
    for site in ("north", "south"):
        os.environ["FEDJOB_DATA"] = f"data/{site}"
        recipe = train.TrainFinetuneRecipeForNextTokenPrediction(train.read_config("recipe.yaml"))
        recipe.setup()
        [model] = recipe.model_parts
        model.load_state_dict(mean, strict=False)
        recipe.step_scheduler.epoch, recipe.step_scheduler.num_epochs = epoch, epoch + 1
        recipe.run_train_validation_loop()
        trained.append({name: value.detach().double() for name, value in model.named_parameters() if value.requires_grad})
    north, south = trained
    assert not any(torch.equal(north[name], south[name]) for name in north)
    mean = {name: ((4 * north[name] + 8 * south[name]) / 12).float() for name in north}
model.load_state_dict(mean, strict=False)
torch.save((mean, model.eval()(torch.arange(8)[None]).logits), "expected.pt")
"""


@pytest.fixture(scope="module")
def python(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """An environment with the example's requirements, except for kernels that need CUDA."""
    folder = tmp_path_factory.mktemp("automodel")
    (folder / "excluded.txt").write_text("quack-kernels\nflashoptim\n")
    wanted = ["-r", EXAMPLE / "requirements.txt", *environments.requirements(), environments.require_torch()]
    yield environments.create(folder / "venv", "--excludes", folder / "excluded.txt", *wanted)
    shutil.rmtree(folder)


@pytest.mark.parametrize("tuning", ["lora", "full"])
def test_the_result_is_the_weighted_mean_and_loads_without_nemo(python: Path, tuning: str, tmp_path: Path) -> None:
    project = shutil.copytree(EXAMPLE, tmp_path / "project", ignore=shutil.ignore_patterns("runs", ".venv"))
    base = tiny_base.save(tmp_path / "base")

    def call(*words: str | Path, **variables: str) -> str:
        environment = {**os.environ, "HF_HUB_OFFLINE": "1", "HF_HOME": str(tmp_path / "cache"), **variables}
        done = subprocess.run([python, *words], cwd=project, env=environment, capture_output=True, text=True)
        assert done.returncode == 0, done.stdout[-3000:] + done.stderr[-3000:]
        return done.stdout + done.stderr

    data = ["--data=north=data/north", "--data=south=data/south"]
    changes = [f"--set=model.base={{path: {base}}}", f"--set=trainer.env.TUNING={tuning}"]
    assert "warning" not in call("-m", "fedjob.cli.main", "run", "job.yaml", *data, *changes).lower()
    run = project / "runs" / "nemo-automodel-01"
    losses = [json.loads(line)["metrics"]["val_loss"] for line in (run / "history.jsonl").read_text().splitlines()]
    assert losses[2] < losses[1] < losses[0]

    call("-c", BY_HAND, TUNING=tuning, FEDJOB_BASE_MODEL=str(base), FEDJOB_OUTPUT=str(tmp_path / "out"))
    mean, logits = torch.load(project / "expected.pt")
    torch.testing.assert_close(load_file(run / "model.safetensors"), mean, rtol=0, atol=1e-7)

    if tuning == "lora":
        call("save_adapter.py", "recipe.yaml", run, "adapter")
        model = AutoPeftModelForCausalLM.from_pretrained(project / "adapter")
    else:
        call("-m", "fedjob.cli.main", "export", run, "./tuned")
        model = AutoModelForCausalLM.from_pretrained(project / "tuned")
    torch.testing.assert_close(model(torch.arange(8)[None]).logits, logits)
