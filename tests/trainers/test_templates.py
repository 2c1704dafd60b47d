"""The templates of `fedjob new` for Lightning and Hugging Face learn, without a download."""

from __future__ import annotations

import pytest

from harness.templates import assert_learned, run


@pytest.mark.timeout(1800)
@pytest.mark.parametrize(("sites", "rounds"), [(1, 3), pytest.param(20, 5, marks=pytest.mark.nightly)])
@pytest.mark.parametrize(("template", "metric"), [("lightning", "accuracy"), ("huggingface", "eval_accuracy")])
def test_it_learns(template, metric, sites, rounds, tmp_path):
    assert_learned(run(template, tmp_path, "--sites", str(sites), "--set", f"workflow.rounds={rounds}"), sites, metric)


@pytest.mark.nightly
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("template", ["pytorch", "lightning", "huggingface"])
def test_it_gives_the_same_model_if_it_starts_for_each_task(template, tmp_path):
    options = ("--set", "workflow.rounds=2", "--set", "sites=[{name: a}]")
    models = [run(template, tmp_path, *options, *more) / "model.safetensors" for more in ((), ("--per-task",))]
    assert models[0].read_bytes() == models[1].read_bytes()
