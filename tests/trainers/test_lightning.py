"""`fedjob.patch` with trainers of Lightning."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import lightning.pytorch
import pytest
from safetensors.torch import load_file

import fedjob.lightning

pytestmark = pytest.mark.timeout(400)


@pytest.mark.parametrize(
    ("package", "processes", "epochs"),
    [
        ("lightning", 1, 2),
        *(
            pytest.param(*case, marks=pytest.mark.nightly)
            for case in [("pytorch_lightning", 1, 1), ("lightning", 2, 1)]
        ),
    ],
)
def test_rounds_train_like_one_fit(
    same_in_rounds: Callable[..., Any], package: str, processes: int, epochs: int
) -> None:
    logger = {"LOGGER": "1"} if epochs == 2 else {}
    run = same_in_rounds("lightning_job.py", processes, epochs, PACKAGE=package, **logger)
    assert [set(record.sites["a"].metrics) for record in run.history] == [{"val_loss"}] * 4
    assert {record.sites["a"].examples for record in run.history} == {256}
    logged = (run.folder / "metrics.jsonl").read_text("utf-8")
    assert ("val_loss" in logged, "epoch" in logged) == (bool(logger), False)


@pytest.mark.nightly
def test_rounds_with_fsdp_train_like_one_fit(same_in_rounds: Callable[..., Any]) -> None:
    same_in_rounds("lightning_job.py", 2, FSDP="1")


@pytest.mark.nightly
def test_rounds_with_overlap_and_two_ranks_train_like_one_fit(same_in_rounds):
    same_in_rounds("lightning_job.py", 2, overlap=True)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({}, "set Trainer(max_epochs=…)"),
        ({"max_epochs": -1}, "set Trainer(max_epochs=…)"),
        ({"max_epochs": 1, "devices": 2}, "set spec.trainer.processesPerNode to 2"),
        ({"max_epochs": 1, "strategy": "fsdp", "accelerator": "gpu"}, "use ModelParallelStrategy"),
    ],
)
def test_a_trainer_that_cannot_train_in_rounds_is_refused(
    options: dict[str, Any], message: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    if "strategy" in options:
        monkeypatch.setattr("torch.cuda.is_available", lambda: True)
        monkeypatch.setattr("torch.cuda.device_count", lambda: 1)
    trainer = lightning.pytorch.Trainer(**{"accelerator": "cpu", **options}, logger=False)
    with pytest.raises(ValueError, match=re.escape(message)):
        fedjob.lightning.patch(trainer)


def test_a_model_that_megatron_splits_is_refused() -> None:
    """NeMo's MegatronStrategy needs a GPU. It is a DDPStrategy with this attribute."""
    trainer = lightning.pytorch.Trainer(accelerator="cpu", strategy="ddp", max_steps=1, logger=False)
    trainer.strategy.pipeline_model_parallel_size = 2
    with pytest.raises(ValueError, match=r"pipeline_model_parallel_size.*set it to 1"):
        fedjob.lightning.patch(trainer)


@pytest.mark.nightly
def test_common_settings_keep_their_meaning(new_job: Callable[..., Any], tmp_path: Path) -> None:
    """Early stopping, NumPy in a schedule, a frozen BatchNorm, a head that stays at the site, a data module."""
    trainer = {"command": ["python", str(Path(__file__).with_name("settings_job.py")), str(tmp_path / "killed")]}
    workflow, model = {"rounds": 3, "options": {"evaluate": True}}, {"exchange": {"include": ["*", "!net.4.*"]}}
    run = new_job("", [{"name": "a"}], workflow=workflow, trainer=trainer, model=model).start()
    assert run.wait(300) == 0, run.story()
    logged: dict[str, list[float]] = {}
    for each in map(json.loads, (run.folder / "metrics.jsonl").read_text("utf-8").splitlines()):
        logged.setdefault(each["key"], []).append(each["value"])
    assert logged["steps"] == [8, 16, 24]
    assert logged["head_before"][1:] == logged["head_after"][:-1]
    assert "val_loss" in run.history[-1].metrics
    final = load_file(run.folder / "model.safetensors")
    assert ("net.1.running_mean" in final, "net.4.weight" in final) == (True, False)


@pytest.mark.nightly
def test_a_patched_trainer_submits_the_model_that_it_has_trained(new_job: Callable[..., Any], tmp_path: Path) -> None:
    command = ["python", str(Path(__file__).with_name("lightning_job.py")), "1", str(tmp_path / "model.pt")]
    run = new_job("", "a", workflow={"type": "CrossSiteEvaluation", "rounds": 1}, trainer={"command": command}).start()
    assert run.wait(200) == 0, run.story()
    own, overall = run.history[-1].details.matrix
    assert own.metrics == overall.metrics != run.history[0].metrics
    assert own.metrics


@pytest.mark.nightly
def test_a_workflow_that_changes_local_training_is_refused(new_job: Callable[..., Any]) -> None:
    script = "import fedjob, lightning\nfedjob.patch(lightning.Trainer(max_epochs=1, accelerator='cpu'))"
    policy = {"siteRestarts": 0}
    run = new_job(script, "a", workflow={"type": "SCAFFOLD", "rounds": 1}, failurePolicy=policy).start()
    assert run.wait(100) == 1, run.story()
    assert "patch(): the workflow SCAFFOLD changes local training" in run.story()
