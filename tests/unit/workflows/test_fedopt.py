"""Laws of FedOpt."""

from __future__ import annotations

import numpy as np
import pytest

from fedjob import FLModel
from fedjob.api import Exchange
from fedjob.testing import run
from harness.quadratics import START, error, pushing, sites, workflow

OPTIMIZERS = ["Adam", "Yogi", "Adagrad"]


@pytest.mark.parametrize("optimizer", OPTIMIZERS)
def test_law_without_momentum_and_adaptivity_it_is_fedavg(optimizer: str) -> None:
    flat = workflow("FedOpt", 3, optimizer=optimizer, beta1=0, serverLearningRate=1e9, tau=1e9)
    assert error(run(flat, START, sites()), run(workflow("FedAvg", 3), START, sites()).params["w"]) < 1e-8


def test_law_adam_without_adaptivity_is_fedavgm() -> None:
    adam = run(workflow("FedOpt", 4, beta1=0.6, serverLearningRate=1e9 / 0.4, tau=1e9), START, sites())
    assert error(adam, run(workflow("FedAvgM", 4, momentum=0.6), START, sites()).params["w"]) < 1e-8


def test_law_the_first_round_of_yogi_is_adams_bit_for_bit() -> None:
    adam, yogi = (run(workflow("FedOpt", 1, optimizer=name), START, sites()) for name in ("Adam", "Yogi"))
    assert adam.file == yogi.file


@pytest.mark.parametrize(
    ("optimizer", "corrected", "m", "v"),
    [
        ("Adam", False, [3, 3.75, 1.3125], [3.2, 5.76, 4.658]),
        ("Yogi", False, [3, 3.75, 1.3125], [3.2, 6.4, 6.35]),
        ("Adagrad", False, [3, 3.75, 1.3125], [16, 32, 32.25]),
        ("Adam", True, [4, 4, 4 / 3], [16, 16, 4.658 / 0.488]),
        ("Adagrad", True, [4, 4, 4 / 3], [16, 32, 32.25]),
    ],
)
def test_three_rounds_by_hand(optimizer: str, corrected: bool, m: list[float], v: list[float]) -> None:
    clients = {"a": lambda got: FLModel(params={"w": got.params["w"] + [4, 4, 0.5][got.current_round]})}
    options = {"beta1": 0.25, "beta2": 0.8, "tau": 0.3, "serverLearningRate": 2, "biasCorrection": corrected}
    result = run(workflow("FedOpt", 3, optimizer=optimizer, **options), START, clients)
    assert error(result, START["w"] + 2 * (m / (np.sqrt(v) + 0.3)).sum()) < 1e-13


@pytest.mark.usefixtures("_idle_sites")
def test_rounding_on_the_wire_is_not_taken_for_a_gradient() -> None:
    start = {"w": np.float32([0.1, 0.7])}
    result = run(workflow("FedOpt", 2), start, pushing(0), exchange=Exchange(dtype="BF16"))
    assert error(result, start["w"]) == 0
