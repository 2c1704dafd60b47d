"""The accountant, against published values and against Opacus."""

from __future__ import annotations

import math

import pytest

from fedjob.api.accounting import ORDERS, Mechanism, calibrated, epsilon

TABLE = {Mechanism(1.0, 0.032, 310): 4.1362, Mechanism(1.1, 0.01, 2000): 2.3822, Mechanism(5.0, 1, 20): 4.1619}


def test_epsilon_is_that_of_opacus_and_dp_accounting():
    assert [epsilon([each], 1e-5) for each in TABLE] == pytest.approx(list(TABLE.values()), abs=1e-4)
    assert epsilon(iter(TABLE), 1e-5) == pytest.approx(6.5290, abs=1e-4)


@pytest.mark.integration
@pytest.mark.filterwarnings("ignore:Optimal order")
def test_epsilon_is_that_of_the_installed_opacus():
    accountant = pytest.importorskip("opacus.accountants").RDPAccountant()
    for sigma in (0.3, 0.8, 4.0, 60.0):
        for rate, steps, delta in ((1, 3, 1e-12), (0.5, 1, 1e-5), (0.004, 10_000, 1e-7), (1e-6, 100, 1e-5)):
            accountant.history = [(sigma, rate, steps)]
            expected = accountant.get_epsilon(delta, alphas=list(ORDERS))
            assert epsilon([Mechanism(sigma, rate, steps)], delta) == pytest.approx(expected, abs=1e-3)


def test_steps_add_up_and_none_cost_nothing():
    assert epsilon([Mechanism(2, 0.1, 30), Mechanism(2, 0.1, 70)], 1e-6) == pytest.approx(
        epsilon([Mechanism(2, 0.1, 100)], 1e-6)
    )
    assert epsilon([], 1e-5) == epsilon([Mechanism(0.0, 1, 0)], 1e-5) == 0
    assert epsilon([Mechanism(1e6, 1, 1)], 0.1) == 0  # the conversion gives less


def test_a_tiny_multiplier_does_not_overflow():
    assert 1e4 < epsilon([Mechanism(0.007, 0.5, 1)], 1e-5) < math.inf


@pytest.mark.parametrize(
    ("target", "delta", "rate", "steps"), [(3, 1e-5, 0.032, 310), (0.1, 1e-9, 1, 10**6), (1000, 0.1, 1, 1)]
)
def test_calibration_finds_the_least_noise_within_the_target(target, delta, rate, steps):
    found = calibrated(target, delta, rate, steps)
    assert found[1:] == (rate, steps)
    less = found._replace(noise_multiplier=found.noise_multiplier / 1.0001)
    assert epsilon([found], delta) <= target < epsilon([less], delta)


def test_calibration_meets_a_target_that_is_reached_exactly():
    for sigma in (1.0001**20_001, 1.0001**200_000):
        assert calibrated(epsilon([Mechanism(sigma, 1, 10**15)], 1e-5), 1e-5, 1, 10**15).noise_multiplier == sigma


def test_a_target_that_no_noise_reaches_is_refused():
    with pytest.raises(ValueError, match=r"^no noise gives epsilon 0\.01 at delta 1e-12$"):
        calibrated(0.01, 1e-12, 1, 1)
