"""Stochastic rounding: exact on average, only to a neighbor, and the same for any division into blocks."""

import numpy as np
import pytest

from fedjob.tensors.conversion import widened
from fedjob.tensors.dtypes import numpy_dtype
from fedjob.tensors.precision import largest, rounded
from fedjob.tensors.stochastic_rounding import StochasticRounding

pytestmark = [
    pytest.mark.parametrize("dtype", ["BF16", "F16", "F8_E4M3", "F8_E5M2"]),
    pytest.mark.filterwarnings("error"),
]
ROUNDING = StochasticRounding(seed=0, round=1)


def from_bits(bits, dtype):
    narrow = numpy_dtype(dtype)
    return widened(np.asarray(bits).astype(f"u{narrow.itemsize}").view(narrow)).astype(np.float32)


def test_every_value_of_the_dtype_stays(dtype):
    values = from_bits(np.tile(np.arange(1 << 16), 2), dtype)
    found = widened(ROUNDING.apply(values, dtype, 0)).astype(np.float32)
    is_number = ~np.isnan(values)
    assert found[is_number].tobytes() == values[is_number].tobytes()
    assert np.isnan(found[~is_number]).all()


@pytest.mark.parametrize("bits", [0, 3, 0x3F])  # the first two are subnormal
@pytest.mark.parametrize("sign", [1, -1])
def test_a_value_goes_to_its_neighbors_in_proportion(dtype, bits, sign):
    near, far = sign * from_bits([bits, bits + 1], dtype).astype(float)
    found = ROUNDING.apply(np.full(50_000, near + (far - near) / 8), dtype, 0).astype(float)
    assert set(found) == {near, far}
    assert (found == far).mean() == pytest.approx(1 / 8, abs=0.005)


def test_a_steady_change_adds_up_within_a_few_steps(dtype):
    near, far = from_bits([0x30, 0x31], dtype).astype(float)
    values = np.full(500, near + (far - near) / 8)
    moves = sum(StochasticRounding(0, t).apply(values, dtype, 0).astype(float) == far for t in range(80))
    assert np.abs(moves - 10).max() <= 2


def test_the_result_depends_on_seed_round_and_site_but_not_on_the_blocks(dtype):
    values = np.random.default_rng(0).normal(0, 1, 140_000)
    whole = ROUNDING.apply(values, dtype, 0).tobytes()
    cuts = [(0, 1), (1, 65_520), (65_520, 99_999), (99_999, 140_000)]
    assert b"".join(ROUNDING.apply(values[a:b], dtype, a).tobytes() for a, b in cuts) == whole
    for other in (StochasticRounding(1, 1), StochasticRounding(0, 2), StochasticRounding(0, 1, "a")):
        assert other.apply(values, dtype, 0).tobytes() != whole


def test_a_value_just_beyond_the_range_does_not_overflow(dtype):
    values = np.full(9000, largest(dtype) * (1 + 2.0**-12))
    assert ROUNDING.apply(values, dtype, 0).tobytes() == rounded(values, dtype).tobytes()
