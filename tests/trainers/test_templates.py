"""The templates of `fedjob new` for Lightning and Hugging Face learn, without a download."""

from __future__ import annotations

import pytest

from harness.templates import assert_learned, run


@pytest.mark.timeout(1800)
@pytest.mark.parametrize(("sites", "rounds"), [(1, 3), pytest.param(20, 5, marks=pytest.mark.nightly)])
@pytest.mark.parametrize(("template", "metric"), [("lightning", "accuracy"), ("huggingface", "eval_accuracy")])
def test_it_learns(template, metric, sites, rounds, tmp_path):
    assert_learned(run(template, tmp_path, "--sites", str(sites), "--set", f"workflow.rounds={rounds}"), sites, metric)
