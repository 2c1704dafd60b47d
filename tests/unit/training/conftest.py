"""Fixtures for private training, whose noise and batches no seed of the script can repeat."""

from functools import partial

import numpy as np
import pytest


@pytest.fixture
def fixed_noise(monkeypatch):
    """Make all noise one standard deviation, so that two runs can be compared."""
    monkeypatch.setattr("fedjob.privacy.differential_privacy.noise.gaussian", np.ones)


@pytest.fixture
def repeatable(monkeypatch):
    """Leave out the noise, and draw batches and dropout from a seed. Returns a function that rewinds the draws."""
    import random

    import torch

    rng = np.random.default_rng(0)

    def reseed():
        seed = int(rng.integers(2**31))
        torch.manual_seed(seed)
        np.random.seed(seed)
        random.seed(seed)

    monkeypatch.setattr("fedjob.privacy.differential_privacy.noise.gaussian", np.zeros)
    monkeypatch.setattr("fedjob.training.dp_sgd.loader.uniform", rng.random)
    monkeypatch.setattr("fedjob.training.dp_sgd.loader._reseed", reseed)
    return partial(setattr, rng.bit_generator, "state", rng.bit_generator.state)
