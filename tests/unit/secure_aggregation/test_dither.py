"""Dither: one last place wide, only where a number has changed."""

import ml_dtypes
import numpy as np
import pytest

from fedjob.privacy.secure_aggregation.dither import dithered
from fedjob.tensors.tree import in_memory

COUNT = 4000


def noise(old, change, exponent=10, *, of_model=np.float32, of_update=np.float32, seed=bytes(32)):
    base, update = in_memory({"w": np.full(COUNT, old, of_model)}), in_memory({"w": np.full(COUNT, change, of_update)})
    tree = dithered(update, base, {"w": exponent}, seed)
    spec = tree.layout.by_name["w"]
    found = tree.read(spec, 0, COUNT)
    assert found.dtype == of_update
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
        (1.5, 2.0**-6, {"of_model": ml_dtypes.bfloat16}),
        (1.5, 2.0**-6, {"of_update": np.float16}),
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
