"""The templates of `fedjob new` for Lightning and Hugging Face learn, without a download."""

from __future__ import annotations

import pytest

from harness.templates import assert_learned, run


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("sites", [1, pytest.param(20, marks=pytest.mark.nightly)])
@pytest.mark.parametrize(("template", "metric"), [("lightning", "accuracy"), ("huggingface", "eval_accuracy")])
def test_it_learns(template, metric, sites, tmp_path, monkeypatch):
    monkeypatch.setenv("HF_HUB_OFFLINE", "1")
    assert_learned(run(template, tmp_path, "--sites", str(sites)), sites, metric)
