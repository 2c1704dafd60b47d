"""Fixtures for private training, whose noise and batches no seed of the script can repeat."""

import numpy as np
import pytest


@pytest.fixture
def fixed_noise(monkeypatch):
    """Make all noise one standard deviation, so that two runs can be compared."""
    monkeypatch.setattr("fedjob.differential_privacy.noise.gaussian", np.ones)


@pytest.fixture
def repeatable(monkeypatch):
    """Leave out the noise, and draw batches and dropout from a seed."""
    import random

    import torch

    rng = np.random.default_rng(0)

    def reseed():
        seed = int(rng.integers(2**31))
        torch.manual_seed(seed)
        np.random.seed(seed)
        random.seed(seed)

    monkeypatch.setattr("fedjob.differential_privacy.noise.gaussian", np.zeros)
    monkeypatch.setattr("fedjob.differential_privacy.training.loader.uniform", rng.random)
    monkeypatch.setattr("fedjob.differential_privacy.training.loader._reseed", reseed)


@pytest.fixture
def in_place(monkeypatch):
    """Probe as on an accelerator, where no fork is possible."""
    monkeypatch.setattr("fedjob.differential_privacy.training.fork.is_possible", lambda _: False)


@pytest.fixture(params=["in forks", "in place"])
def either_way(request):
    """Run a test with each way to probe."""
    if request.param == "in place":
        request.getfixturevalue("in_place")
