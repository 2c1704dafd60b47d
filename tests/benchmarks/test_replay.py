"""Sites that replay prepared weights."""

from __future__ import annotations

import hashlib
from dataclasses import replace

import numpy as np
import pytest
from safetensors.numpy import load_file

pytestmark = pytest.mark.nightly


def test_a_site_that_trains_adds_each_change_to_the_model_that_it_received(benchmark, tmp_path):
    replayed = benchmark("replayed")
    settings = replace(benchmark("run").SMOKE, folder=tmp_path)
    case = replayed.Case(None, fraction=1 / 16, pause=0.1)
    [run] = replayed.run_arms(settings, "case", case, {"default": replayed.Arm()})["default"]

    initial = load_file(tmp_path / "case/initial.safetensors")
    expected = np.concatenate([initial[name] for name in sorted(initial)])
    for number in range(case.rounds):
        expected += np.load(tmp_path / f"case/site-01-{number}.npy").view(np.float32)
    assert run.digests == [hashlib.sha256(expected).hexdigest()]
