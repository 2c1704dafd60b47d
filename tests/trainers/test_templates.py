"""The templates of `fedjob new` that build on PyTorch learn without a download, on an accelerator too."""

from __future__ import annotations

import pytest

from harness import stand_in_device
from harness.templates import assert_learned, run, train_with_seed


@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    ("template", "rounds", "metric", "gradient"),
    [
        ("pytorch", 1, "accuracy", "threshold_backward"),
        ("lightning", 1, "accuracy", "threshold_backward"),
        ("huggingface", 3, "eval_mean_token_accuracy", "mm"),
        ("monai", 1, None, "convolution_backward"),  # needs more rounds to learn
    ],
)
def test_it_trains_on_the_accelerator(template, rounds, metric, gradient, tmp_path, monkeypatch):
    for name, value in stand_in_device.prepare(tmp_path / "device").items():
        monkeypatch.setenv(name, value)
    folder = run(template, tmp_path, "--sites", "1", "--set", f"workflow.rounds={rounds}")
    [counts] = stand_in_device.count_operations(tmp_path / "device")
    assert counts[gradient] >= 5
    if metric:
        assert_learned(folder, 1, metric)


@pytest.mark.sample(1)
@pytest.mark.timeout(600)
@pytest.mark.parametrize("template", ["pytorch", "sklearn"])
def test_it_does_not_train_in_a_cross_site_evaluation_without_rounds(template, tmp_path):
    folder = run(template, tmp_path, "--sites", "2", "--set", "workflow={type: CrossSiteEvaluation, rounds: 0}")
    assert not any("train_loss" in path.read_text() for path in folder.glob("metrics.jsonl"))


@pytest.mark.rotate(1)
@pytest.mark.nightly
@pytest.mark.timeout(1800)
@pytest.mark.parametrize(("sites", "rounds"), [(1, 3), pytest.param(20, 5, marks=pytest.mark.full)])
@pytest.mark.parametrize(
    ("template", "metric"), [("lightning", "accuracy"), ("huggingface", "eval_mean_token_accuracy")]
)
def test_it_learns(template, metric, sites, rounds, tmp_path):
    assert_learned(run(template, tmp_path, "--sites", str(sites), "--set", f"workflow.rounds={rounds}"), sites, metric)


@pytest.mark.rotate(2)
@pytest.mark.nightly
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("template", ["pytorch", "lightning", "huggingface", "monai"])
def test_the_model_follows_the_seed_also_if_the_script_starts_for_each_task(template, tmp_path):
    largest = 2**63 - 1
    model = train_with_seed(template, tmp_path, largest)
    assert model == train_with_seed(template, tmp_path, largest, "--per-task")
    assert model != train_with_seed(template, tmp_path, 0)
