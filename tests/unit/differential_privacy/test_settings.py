"""What `spec.privacy` means at a site."""

from __future__ import annotations

import pytest

from fedjob.api import FedAvg, Privacy
from fedjob.api.accounting import epsilon
from fedjob.api.config import Masking, Noise
from fedjob.privacy.differential_privacy.settings import mechanism
from fedjob.privacy.settings import protections


def noise(examples, **differential) -> Noise:
    asked = Privacy.model_validate({"differential": {"epsilon": 3, "delta": 1e-6, "clip": 0.5, **differential}})
    return protections(asked, FedAvg(rounds=7), 5, examples)["noise"]


def test_a_job_without_privacy_has_neither_masks_nor_noise():
    assert protections(Privacy(), FedAvg(rounds=1), 3, None) == {"masking": None, "noise": None}


def test_masks_have_the_bounds_of_the_round_s_sample():
    asked = Privacy.model_validate({"secureAggregation": "Masks", "colludingSites": 0})
    assert protections(asked, FedAvg(rounds=1), 9, None)["masking"] == Masking(threshold=5, least_sites=5)
    assert protections(asked, FedAvg(rounds=1), 3, None)["masking"] == Masking(threshold=2, least_sites=3)


@pytest.mark.parametrize(
    ("examples", "asked", "expected"),
    [
        (None, {"unit": "Site"}, (1, 0, 1.0, 1)),
        (900, {"unit": "Site"}, (900, 0, 1.0, 1)),
        (650, {"unit": "Record"}, (650, 64, 64 / 650, 11)),
        (650, {"unit": "Record", "batchSize": 13, "stepsPerRound": 4}, (650, 13, 0.02, 4)),
        (40, {"unit": "Record"}, (40, 40, 1.0, 1)),
    ],
)
def test_all_rounds_of_the_noise_spend_the_job_s_epsilon(examples, asked, expected):
    found = noise(examples, **asked)
    assert (found.examples, found.batch_size, found.sample_rate, found.steps_per_round) == expected
    assert (found.unit, found.epsilon, found.delta, found.clip) == (asked["unit"], 3, 1e-6, 0.5)
    assert mechanism(found, 7) == (found.multiplier, expected[2], 7 * expected[3])
    assert 2.998 < epsilon([mechanism(found, 7)], 1e-6) <= 3
