"""Defects of differential privacy that users have reported in other frameworks."""

from __future__ import annotations

import numpy as np
import pytest

from fedjob import FLModel, testing
from fedjob.api import FedAvg
from fedjob.privacy.differential_privacy.settings import noise_of
from fedjob.tensors.tree import BLOCK_ELEMENTS
from harness.noised import echo, privacy, tapped

pytestmark = pytest.mark.security


def test_flower_4828_integer_tensors_run_and_none_of_their_values_leave():
    start = {"w": np.zeros(4, "f4"), "bn.num_batches_tracked": np.array(5), "seen": np.zeros(3, bool), "n": 2}

    def train(got):
        return FLModel(
            params={**got.params, "bn.num_batches_tracked": np.array(912), "seen": np.ones(3, bool), "n": 87}
        )

    with tapped() as wire:
        result = testing.run(FedAvg(rounds=2), start, {"a": train}, privacy=privacy())
    for sent in (result.params, *(release.tensors for release in wire.releases)):
        assert (sent["bn.num_batches_tracked"], sent["seen"].tolist(), sent["n"]) == (5, [False] * 3, 2)
    assert (result.params["w"].any(), [each.reason for each in result.warnings]) == (True, [])


def test_flower_7631_a_zero_update_gets_its_noise_and_the_round_completes():
    with tapped() as wire:
        result = testing.run(FedAvg(rounds=1), {"w": np.zeros(50_000, "f4")}, {"a": echo}, privacy=privacy())
    assert result.history[0].contributors == ("a",)
    assert result.params["w"].std() == pytest.approx(wire.sigma("a"), rel=0.02)


def test_nvflare_343_every_block_is_noised_and_so_is_the_last_number():
    start = {"long": np.zeros(2 * BLOCK_ELEMENTS + 1), "scalar": np.zeros(()), "odd": np.zeros(3), "none": np.zeros(0)}
    with tapped() as wire:
        testing.run(FedAvg(rounds=1), start, {"a": echo}, privacy=privacy())
    sent = wire.releases[0].tensors
    first, second = sent["long"][:-1].reshape(2, -1)
    assert [first.std(), second.std()] == pytest.approx([wire.sigma("a")] * 2, rel=0.02)
    assert abs(np.corrcoef(first, second)[0, 1]) < 0.02
    assert np.count_nonzero([sent["long"][-1], sent["scalar"], *sent["odd"]]) >= 4  # one in 10^6 is rounded to zero
    assert np.count_nonzero(sent["long"] == 0) < 10


@pytest.mark.parametrize(("value", "clip"), [(1e-4, 1e-3), (1e4, 1.0)])
def test_jax_privacy_309_squares_beyond_float16_do_not_defeat_the_clip(value, clip):
    quiet = noise_of(privacy(clip=clip), 1, None).model_copy(update={"multiplier": 1e-6, "epsilon": 1e30})
    sites = {"a": lambda got: FLModel(params={"w": got.params["w"] + np.float16(value)})}
    with tapped(a={"noise": quiet}):
        result = testing.run(FedAvg(rounds=1), {"w": np.zeros(400, "f2")}, sites, privacy=privacy(clip=clip))
    assert np.linalg.norm(result.params["w"].astype(float)) == pytest.approx(clip, rel=0.01)
