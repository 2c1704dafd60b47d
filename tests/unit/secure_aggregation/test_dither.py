"""Dither: one last place wide, only where a number has changed, and enough to hide the terms of a weighted sum."""

import itertools

import ml_dtypes
import numpy as np
import pytest

from fedjob.privacy.secure_aggregation.dither import dithered
from fedjob.privacy.secure_aggregation.widened_weights import find_widened
from fedjob.tensors.precision import wire_form
from fedjob.tensors.tree import from_encoder, in_memory, to_encoder

COUNT = 4000
BF16 = ml_dtypes.bfloat16


def noise(old, change, exponent=10, *, of_model=np.float32, of_update=np.float32, seed=bytes(32)):
    base, update = in_memory({"w": np.full(COUNT, old, of_model)}), in_memory({"w": np.full(COUNT, change, of_update)})
    tree = dithered(update, base, {"w": exponent}, seed)
    spec = tree.layout.by_name["w"]
    found = tree.read(spec, 0, COUNT)
    assert found.dtype == (np.float64 if of_update is np.float64 else np.float32)
    assert tree.read(spec, 5, 9).tobytes() == found[5:9].tobytes()
    return found.astype(float) - float(of_update(change))


@pytest.mark.parametrize(
    ("old", "change", "dtypes", "place"),
    [
        (1.5, 2.0**-20, {}, 2.0**-23),
        (-1.5, -(2.0**-20), {}, 2.0**-23),
        (1.0, -(2.0**-20), {}, 2.0**-24),  # the new weight has the finer grid
        (2 - 2.0**-21, 2.0**-20, {}, 2.0**-23),  # the old one has
        (1.5, 3 * 2.0**-30, {}, 2.0**-29),  # a clipped change keeps its sign
        (1.0, 2.0**-10 - 1, {"of_update": np.float64}, 2.0**-33),  # a variance stays positive
        (1.5, 2.0**-49, {"of_model": np.float64, "of_update": np.float64}, 2.0**-52),
        (1.5, 2.0**-6, {"of_model": BF16, "of_update": BF16}, 2.0**-7),
        (0.0, 1.5, {"of_model": BF16, "of_update": BF16}, 2.0**-7),  # as in a new adapter
        (1.5, -1.25, {"of_model": BF16, "of_update": BF16}, 2.0**-7),  # the change has the coarser grid
        (2.0**-20, 2.0**-22, {"of_model": np.float16, "of_update": np.float16}, 2.0**-24),  # subnormal
        (1.5, 2.0**-6, {"of_update": np.float16}, 2.0**-16),
    ],
)
def test_it_is_uniform_over_one_last_place(old, change, dtypes, place):
    found = np.sort(noise(old, change, **dtypes)) / place
    assert np.abs(found - np.linspace(-0.5, 0.5, COUNT)).max() < 0.03
    assert np.abs(found).max() <= 0.5


@pytest.mark.parametrize(
    ("old", "change", "dtypes"),
    [
        (1.5, 0.0, {}),
        (0.0, 1.0, {}),
        (-np.inf, 0.0, {}),
        (np.nan, 0.0, {}),
        (1.5, 0.0, {"of_model": np.float16, "of_update": np.float16}),
        (1.5, -1.5, {"of_model": np.float16, "of_update": np.float64}),  # a variance of 0
    ],
)
@pytest.mark.filterwarnings("error")
def test_it_leaves_alone(old, change, dtypes):
    assert not noise(old, change, **dtypes).any()


def test_it_stays_within_the_exponent_and_depends_on_its_seed():
    for sign in (1, -1):
        change = sign * 1.75 * 2.0**-30
        assert np.abs(noise(1.5, change, -29) + change).max() == 2.0**-29
    assert abs(np.corrcoef(noise(1.5, 2.0**-20), noise(1.5, 2.0**-20, seed=b"1" * 32))[0, 1]) < 0.1


def read_all(tree):
    spec = tree.layout.by_name["w"]
    return tree.read(spec, 0, spec.count).astype(float)


def test_weights_that_only_travel_in_16_bits_get_the_dither_of_their_change():
    base = from_encoder(to_encoder(wire_form(in_memory({"w": np.full(COUNT, 1.5, np.float32)}), "BF16")))
    update = in_memory({"w": np.full(COUNT, 2.0**-10, BF16)})
    assert np.ptp(read_all(dithered(update, base, {"w": 0}, bytes(32)))) == pytest.approx(2.0**-17, rel=0.01)


def guess_steps(total, shares, spread):
    """Return the likeliest steps of three sites for each weighted sum, given that no term has dither or that all have."""
    candidates = np.array(list(itertools.product(range(-5, 6), repeat=3)))
    distance = np.abs(total[:, None] - candidates @ shares)
    surprise = (candidates**2).sum(axis=1) / (2 * spread**2)
    width = np.sqrt((candidates != 0) @ shares**2 / 12) + 1e-9
    return candidates[distance.argmin(axis=1)], candidates[
        ((distance / width) ** 2 / 2 + np.log(width) + surprise).argmin(axis=1)
    ]


@pytest.mark.parametrize(
    ("trained", "stored", "wire"),
    [(BF16, BF16, "Keep"), (np.float16, np.float16, "Keep"), (BF16, np.float32, "Keep"), (BF16, np.float32, "BF16")],
)
def test_a_weighted_sum_of_16_bit_updates_cannot_be_separated(trained, stored, wire):
    random = np.random.default_rng(0)
    count, spread = 600, 1.5
    shares = np.array([1201, 877, 563]) / 2641
    scale = 2.0 ** random.integers(-7, -3, count)
    step = scale * float(ml_dtypes.finfo(trained).eps)
    base = in_memory({"w": (scale * random.uniform(1.2, 1.8, count)).astype(trained).astype(stored)})
    base = from_encoder(to_encoder(wire_form(base, wire)))
    steps = random.normal(0, spread, (count, 3)).round().clip(-5, 5)
    updates = [in_memory({"w": (each * step).astype(stored if wire == "Keep" else BF16)}) for each in steps.T]

    def recovered(terms):
        total = shares @ np.stack([read_all(term) for term in terms]) / step
        return max((guess == steps).all(axis=1).mean() for guess in guess_steps(total, shares, spread))

    assert recovered(updates) > 0.99
    assert recovered([dithered(each, base, {"w": 0}, bytes([k]) * 32) for k, each in enumerate(updates)]) < 0.15


@pytest.mark.parametrize(
    ("new", "found"),
    [
        (np.random.default_rng(0).normal(0, 1, COUNT).astype(BF16), {"w": "BF16"}),
        (np.random.default_rng(0).normal(0, 1, COUNT).astype(np.float16), {"w": "F16"}),
        (np.random.default_rng(0).normal(0, 1, COUNT), {}),
        (np.arange(COUNT) % 250, {}),
        (np.arange(COUNT) / 4, {}),
    ],
    ids=["bfloat16", "float16", "float32", "counts", "round numbers"],
)
def test_only_weights_that_were_rounded_to_16_bits_count_as_widened(new, found):
    base = in_memory({"w": np.zeros(COUNT, np.float32)})
    assert find_widened(in_memory({"w": new.astype(np.float32)}), base) == found
