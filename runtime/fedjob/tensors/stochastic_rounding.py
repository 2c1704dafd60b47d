"""Seeded stochastic rounding of weights to 16 or 8 bits.  PURE

Rounding to nearest discards a change of less than half a step, in every round. Here, a value goes to the farther
of its two neighbors with a probability that makes the expected result exact, so small changes add up. A value that
the dtype holds exactly never moves.

An element's threshold depends only on the seed, the round and its index. The result is therefore the same for any
division into blocks, and tied tensors stay equal.
"""

from __future__ import annotations

import hashlib
from dataclasses import dataclass, replace
from functools import cached_property, lru_cache

import numpy as np

from .conversion import SLICE_ELEMENTS, rounded_to
from .dtypes import FLOATS, ITEM_BYTES, numpy_dtype
from .precision import MASTER, largest, peak, rounded, wire_form
from .safetensors import TensorSpec
from .tree import Block, LazyTree

_LEVELS = 1 << 16  # of a threshold
_PERIOD = 65521  # a prime, so that the thresholds do not repeat in the rows of a matrix
# From round to round, a threshold advances by the golden ratio. That covers its range more evenly than new random
# numbers would, so a steady change adds up with less noise.
_ADVANCE = 40503
_EXPONENT_BITS = np.uint32(0xFF << 23)


@dataclass(frozen=True)
class StochasticRounding:
    """The rounding of one round. seed: the workflow's. site: that rounds its own update; "" for a mean."""

    seed: int
    round: int
    site: str = ""

    def apply(self, block: Block, dtype: str, start: int) -> Block:
        """Return the elements of a tensor from index `start` in a floating-point dtype of fewer than 32 bits.

        Values that are not finite or beyond the dtype's range are rounded to nearest.
        """
        values = rounded(block, MASTER)
        result = np.empty(values.size, numpy_dtype(dtype))
        with np.errstate(all="ignore"):
            self._round_into(result, values, start)
            if not peak(values) <= largest(dtype):
                np.copyto(result, rounded(block, dtype), where=~(np.abs(values) <= largest(dtype)))
        return result

    def round_model(self, model: LazyTree, limit: str) -> None:
        """Round an unwritten model to the values that its wire dtypes hold. limit: see `precision.wire_dtype`.

        Its layout stays. The tree is changed in place, because its workflow goes on reading it.
        """
        source = replace(model)
        narrow = {spec.name: spec.dtype for spec in wire_form(model, limit).layout.specs if is_narrow(spec.dtype)}
        if not narrow:
            return

        def read(spec: TensorSpec, start: int, stop: int) -> Block:
            block = source.read(spec, start, stop)
            return self.apply(block, narrow[spec.name], start) if spec.name in narrow else block

        def fill(out: Block, spec: TensorSpec, start: int) -> bool:
            assert source.fill is not None
            if spec.name not in narrow:
                return source.fill(out, spec, start)
            if out.dtype != numpy_dtype(narrow[spec.name]):
                return False
            values = np.empty(out.size, np.float32)
            if not source.fill(values, replace(spec, dtype=MASTER), start):
                return False
            self._round_into(out, values, start)
            return True

        model.compute = read
        model.fill = fill if source.fill else None

    def _round_into(self, out: Block, values: Block, start: int) -> None:
        """Round float32 values that are within the range of the dtype of `out`."""
        round_slice = _round_to_bfloat16 if out.dtype == numpy_dtype("BF16") else _round_by_steps
        for at in range(0, values.size, SLICE_ELEMENTS):
            part = slice(at, at + SLICE_ELEMENTS)
            thresholds = self._thresholds[(start + at) % _PERIOD :][: values[part].size]
            round_slice(out[part], values[part], thresholds)

    @cached_property
    def _thresholds(self) -> Block:
        """One period of uniform integers below `_LEVELS`, continued for the length of a slice."""
        advance = np.uint32(self.round * _ADVANCE % _LEVELS)
        thresholds: Block = (_draw_thresholds(self.seed, self.site) + advance) & np.uint32(_LEVELS - 1)
        return thresholds


def is_narrow(dtype: str) -> bool:
    """Return whether a dtype is a floating-point dtype of fewer than 32 bits."""
    return dtype in FLOATS and ITEM_BYTES[dtype] < ITEM_BYTES[MASTER]


@lru_cache(maxsize=2)
def _draw_thresholds(seed: int, site: str) -> Block:
    # Unlike NumPy's generators, a hash function gives the same numbers in every version.
    data = hashlib.shake_128(f"fedjob rounding/{seed}/{site}".encode()).digest(2 * _PERIOD)
    return np.resize(np.frombuffer(data, "<u2"), _PERIOD + SLICE_ELEMENTS).astype(np.uint32)


def _round_to_bfloat16(out: Block, values: Block, thresholds: Block) -> None:
    """Keep the upper half of each float32, after the lower half and its threshold have carried into it."""
    bits = values.view(np.uint32) + thresholds
    bits >>= np.uint32(16)
    out.view(np.uint16)[:] = bits


def _round_by_steps(out: Block, values: Block, thresholds: Block) -> None:
    """Round to any dtype, by counting its steps in each value. Every operation is exact."""
    import ml_dtypes

    limits = ml_dtypes.finfo(out.dtype)  # type: ignore[no-untyped-call]
    step = (values.view(np.uint32) & _EXPONENT_BITS).view(np.float32)
    step *= np.float32(limits.eps)
    np.maximum(step, np.float32(limits.smallest_subnormal), out=step)
    count = np.abs(values) / step
    whole = np.floor(count)
    whole += (count - whole) * np.float32(_LEVELS) > thresholds.astype(np.float32)
    out[:] = rounded_to(np.copysign(whole * step, values), out.dtype)
