"""Dither, so that a weighted sum does not determine its terms.  PURE

A difference of two weights is a small multiple of their last place. From n_a k_a + n_b k_b with large, known n and small
integers k, a server can compute both k. Uniform noise of one last place removes that grid. In the mean it is smaller
than the rounding of the model itself.

That does not suffice for 16-bit weights, of which a round may change only a few, by one step: the size of a sum with a
single term tells its n. Each site therefore rounds its term at random to a multiple of the largest n, without bias. The
sum then counts steps as an unweighted one does.
"""

from __future__ import annotations

from collections.abc import Mapping

import ml_dtypes
import numpy as np

from ...tensors import model_buffers
from ...tensors.conversion import widened
from ...tensors.dtypes import FLOATS, numpy_dtype
from ...tensors.safetensors import TensorSpec, own_dtypes
from ...tensors.stochastic_rounding import is_narrow
from ...tensors.tree import Block, LazyTree, Tree
from . import masks
from .widened_weights import find_widened

_EXPONENT_BITS = {4: 0xFF << 23, 8: 0x7FF << 52}  # by the size of a number
_LARGEST_STEP = 0.25  # of a weight; beyond that, the last place of the old weight may be too coarse for the new one


def is_coarse(update: Tree, base: Tree) -> bool:
    """Return whether a difference from `base` has weights that were trained in fewer than 32 bits."""
    return any(map(is_narrow, _find_trained_dtypes(update, base).values()))


def bound_aligned_share(share: float, largest_share: float) -> float:
    """Return the factor by which the bound of an update bounds its term of the sum, once its steps are aligned."""
    return share + 2 * largest_share


def dithered(update: Tree, base: Tree, exponents: Mapping[str, int], seed: bytes, stride: float | None = None) -> Tree:
    """Return a difference from `base` with up to half a last place added to each number that has changed.

    Its blocks have at least 32 bits. exponents: by tensor; they still bound the result. seed: unknown to the server.
    stride: the largest share of the sum divided by this site's. With it, steps of 16-bit weights are instead aligned to
    multiples of so many last places, within `bound_aligned_share`.
    """
    zeros = LazyTree(update.layout, lambda _, start, stop: np.zeros(stop - start, np.int32))
    random = masks.masked(zeros, [seed], ())
    trained_in = _find_trained_dtypes(update, base)
    variances = model_buffers.variances(base.layout)  # a step of another site's size could turn one negative

    def read(spec: TensorSpec, start: int, stop: int) -> Block:
        change = update.read(spec, start, stop)
        if spec.dtype not in FLOATS:
            return change
        change = change.astype(np.float64, copy=False) if spec.dtype == "F64" else _to_float32(change)
        old = widened(base.read(base.layout.by_name[spec.name], start, stop)).astype(change.dtype, copy=False)
        with np.errstate(all="ignore"):  # the model may have constants that are not finite
            draws = random.read(spec, start, stop)
            noise = draws.astype(change.dtype)
            noise *= 2.0**-32
            noise *= _measure_grid(old, change, trained_in[spec.name], spec.dtype)
            noise += change
            most = np.ldexp(change.dtype.type(1), exponents[spec.name])
            noise.clip(-most, most, out=noise)
            if stride is None or not is_narrow(trained_in[spec.name]) or spec.name in variances:
                return noise
            place = _last_place(old, trained_in[spec.name])
            size = np.abs(change)
            steps = np.flatnonzero((size > 0) & (size >= place / 2) & (size <= np.abs(old) * _LARGEST_STEP))

        aligned = noise.astype(np.float64)  # the rounding error of 32 bits would tell the site
        aligned[steps] = _round_at_random(change[steps], place[steps].astype(np.float64) * stride, draws[steps])
        return aligned

    return LazyTree(update.layout, read)


def _find_trained_dtypes(update: Tree, base: Tree) -> dict[str, str]:
    stored = {spec.name: spec.dtype for spec in base.layout.specs}
    return stored | own_dtypes(base.layout) | find_widened(update, base)


def _round_at_random(values: Block, grid: Block, draws: Block) -> Block:
    """Return a neighboring multiple of the grid for each value, whose expectation is that value. draws: uniform int32."""
    thresholds = draws * 2.0**-32 + 0.5
    multiples: Block = np.floor(values / grid + thresholds) * grid
    return multiples


def _measure_grid(old: Block, change: Block, weight_dtype: str, change_dtype: str) -> Block:
    """Return the distance between the values that each change could have had, or less, so that it keeps its sign."""
    new = old + change
    if is_narrow(weight_dtype):
        place = _last_place(new, weight_dtype)
    else:
        place = np.minimum(_binade(old), _binade(new))
        place *= np.finfo(numpy_dtype(weight_dtype)).eps
    if is_narrow(change_dtype):
        np.maximum(place, _last_place(change, change_dtype), out=place)
    return np.minimum(place, _binade(change), out=place)


def _last_place(block: Block, dtype: str) -> Block:
    """Return the step of a narrow dtype at each value; 0 at 0, so that a variance cannot turn negative."""
    limits = ml_dtypes.finfo(numpy_dtype(dtype))  # type: ignore[no-untyped-call]
    binade = _binade(block)
    return binade.clip(None, float(limits.smallest_subnormal)).clip(binade * float(limits.eps), None)


def _binade(block: Block) -> Block:
    """Return the largest power of two within each magnitude."""
    bits: Block = block.view(f"i{block.itemsize}") & _EXPONENT_BITS[block.itemsize]
    return bits.view(block.dtype)


def _to_float32(block: Block) -> Block:
    return widened(block).astype(np.float32, copy=False)
