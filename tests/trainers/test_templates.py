"""The templates of `fedjob new` for Lightning and Hugging Face learn, without a download."""

from __future__ import annotations

import pytest

from harness.templates import assert_learned, run, train_with_seed


@pytest.mark.sample(1)
@pytest.mark.timeout(1800)
@pytest.mark.parametrize(("sites", "rounds"), [(1, 3), pytest.param(20, 5, marks=pytest.mark.full)])
@pytest.mark.parametrize(("template", "metric"), [("lightning", "accuracy"), ("huggingface", "eval_accuracy")])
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
