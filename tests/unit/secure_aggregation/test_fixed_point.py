"""Updates as integers: no overflow, and the stated error."""

import math

import numpy as np
import pytest

from fedjob.privacy.secure_aggregation import fixed_point, masks
from fedjob.privacy.secure_aggregation.fixed_point import LEAST_EXPONENT, Scale, common_exponent, exponent_of, fits
from fedjob.privacy.secure_aggregation.roster import shares
from fedjob.tensors.tree import in_memory


def whole(tree, name):
    spec = tree.layout.by_name[name]
    return tree.read(spec, 0, spec.count)


def mean_of(values, weights, bits):
    parts = shares(weights)
    exponent = common_exponent([exponent_of(float(np.abs(each).max())) for each in values], parts)
    scales = [Scale("w", values[0].size, bits, exponent)]
    assert all(fits(exponent_of(float(np.abs(v).max())), p, scales[0]) for v, p in zip(values, parts, strict=True))
    integers = [fixed_point.quantized(in_memory({"w": v}), scales, p) for v, p in zip(values, parts, strict=True)]
    return fixed_point.dequantized(masks.opened(integers, ()), scales)("w", 0, values[0].size), exponent


def test_an_exponent_is_the_least_that_bounds_a_magnitude():
    found = [exponent_of(each) for each in (0.0, 5e-324, 0.49, 0.5, 1.0, 1e6, 1.7e308)]
    assert found == [LEAST_EXPONENT, LEAST_EXPONENT, -1, 0, 1, 20, 1024]


def test_the_common_exponent_follows_the_weights():
    assert common_exponent([3, 3, 3], shares([1, 1, 1])) == 3
    assert common_exponent([0, 0, 20], shares([1, 1, 2.0**-19])) == 1
    assert common_exponent([0, 1], [1 - 2.0**-28, 2.0**-28]) == 1
    assert common_exponent([0, 1], [1 - 2.0**-31, 2.0**-31]) == 0
    assert common_exponent([LEAST_EXPONENT] * 2, [0.25, 0.25]) == LEAST_EXPONENT


def test_a_part_fits_up_to_the_scale():
    scale = Scale("w", 1, 32, 3)
    assert [fits(4, share, scale) for share in (0.0, 0.5, 0.5 + 2.0**-28, 0.5 + 2.0**-24)] == [True, True, True, False]
    assert scale.factor == 2.0**28 - 2.0**8


@pytest.mark.parametrize("bits", [32, 64])
@pytest.mark.parametrize("size", [1e-250, 1e-6, 1.0, 1e6, 1e300])
@pytest.mark.parametrize("sites", [3, 32])
def test_the_mean_has_the_stated_error(bits, size, sites):
    draw = np.random.default_rng(sites)
    values, weights = list(draw.standard_normal((sites, 500)) * size), list(draw.uniform(1, 1e9, sites))
    found, exponent = mean_of(values, weights, bits)
    expected = np.sum([value * share for value, share in zip(values, shares(weights), strict=True)], 0)
    assert np.abs(found - expected).max() <= math.ldexp(sites * 1.00001, exponent - min(bits, 52))
    assert np.linalg.norm((found - expected) / size) <= 1e-7 * np.linalg.norm(expected / size)


@pytest.mark.parametrize("bits", [32, 64])
@pytest.mark.parametrize("largest", [np.nextafter(1.0, 0), np.finfo(float).max / 2])
def test_the_largest_numbers_of_all_sites_do_not_overflow(bits, largest):
    found, _ = mean_of([np.array([largest, -largest])] * 32, [1.0] * 32, bits)
    assert found == pytest.approx([largest, -largest], rel=1e-7)


def test_float32_is_scaled_in_float64():
    values = list(np.random.default_rng(0).uniform(0.5, 1, (3, 99)).astype(np.float32))
    assert np.abs(mean_of(values, [1.0] * 3, 32)[0] - np.mean(values, 0, np.float64)).max() < 1e-9


def test_no_change_is_minus_zero():
    found, _ = mean_of([np.zeros(2)] * 3, [1.0, 2.0, 3.0], 32)
    assert found.tobytes() == np.full(2, -0.0).tobytes()


def test_tensors_of_one_width_lie_in_a_row_and_any_range_can_be_read():
    values = {"a": np.arange(3.0), "b": np.zeros(0), "c": -np.arange(5.0), "d": np.ones(2), "e": np.full(4, 3.0)}
    values = {name: each.astype(np.float16) for name, each in values.items()}
    scales = [Scale(name, each.size, 64 if name == "d" else 32, 3) for name, each in values.items()]
    tree = fixed_point.quantized(in_memory(values), scales, 1.0)
    assert [(s.name, s.dtype, s.shape, s.start, s.stop) for s in tree.layout.specs] == [
        ("check", "I64", (2,), 0, 16), ("I64", "I64", (2,), 16, 32), ("I32", "I32", (12,), 32, 80),
    ]  # fmt: skip
    row = whole(tree, "I32")
    assert row.dtype == np.int32
    assert list(row / scales[0].factor) == [*values["a"], *values["c"], *values["e"]]
    for start in range(13):
        for stop in range(start, 13):
            assert list(tree.read(tree.layout.by_name["I32"], start, stop)) == list(row[start:stop])
    read = fixed_point.dequantized(tree, scales)
    assert [list(read(name, 1, each.size)) for name, each in values.items() if each.size] == [
        list(each[1:]) for each in values.values() if each.size
    ]
    assert fixed_point.is_unmasked(tree)
    for check in ([1, 0], [0, 1]):
        assert not fixed_point.is_unmasked(in_memory({"check": np.array(check)}))


def test_a_magnitude_has_no_sign_and_shows_nan():
    found = [fixed_point.magnitude_of(np.array(each, np.float16)) for each in ([1, -3], [3, -1], [1, np.nan])]
    assert found == pytest.approx([3, 3, np.nan], nan_ok=True)
