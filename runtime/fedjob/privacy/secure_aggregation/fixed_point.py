"""Updates as integers whose sum is their weighted mean.  PURE

Each tensor has a scale of its own, chosen once the magnitudes of all updates are known. So nothing is clipped, no sum
overflows, and the error of the mean of N updates is at most N · 2^(exponent - bits), beyond the rounding of float64.
"""

from __future__ import annotations

import bisect
import math
from collections.abc import Callable, Mapping, Sequence
from itertools import accumulate
from typing import Literal, NamedTuple

import numpy as np

from ...tensors.conversion import widened
from ...tensors.dtypes import numpy_dtype
from ...tensors.safetensors import Layout, TensorSpec
from ...tensors.tree import Block, LazyTree, Tree

LEAST_EXPONENT, MOST_EXPONENT = -900, 1024  # every factor between them is a normal float64
CHECK = "check"  # zeros, which a sum keeps only if all masks are gone
_CHECK_WORDS = 2
_HEADROOM = 1 - 2.0**-20  # for the roundings of all sites


class Scale(NamedTuple):
    """A tensor as integers. size: in numbers. exponent: the weighted sum of the magnitudes is at most 2^exponent."""

    name: str
    size: int
    bits: Literal[32, 64]
    exponent: int

    @property
    def factor(self) -> float:
        """What a number is multiplied by before it is rounded."""
        return math.ldexp(_HEADROOM, self.bits - 1 - self.exponent)


def magnitude_of(block: Block) -> float:
    """Return the largest absolute value in a block that is not empty; NaN if it has one."""
    wide = widened(block)
    return float(max(wide.max(), -wide.min()))


def exponent_of(magnitude: float) -> int:
    """Return the least e with magnitude < 2^e."""
    return max(math.frexp(magnitude)[1], LEAST_EXPONENT) if magnitude else LEAST_EXPONENT


def common_exponent(exponents: Sequence[int], shares: Sequence[float]) -> int:
    """Return the least e with Σ p_k 2^e_k <= 2^e, within the headroom. shares: the p_k."""
    top = max(exponents)
    total = math.fsum(math.ldexp(share, each - top) for each, share in zip(exponents, shares, strict=True))
    return max(top + exponent_of(total * (1 - 2.0**-30)), LEAST_EXPONENT)


def fits(exponent: int, share: float, scale: Scale) -> bool:
    """Return whether a site's part of a tensor is within the range of its scale."""
    return not share or exponent + math.log2(share) <= scale.exponent + 2.0**-25


def layout_of(scales: Sequence[Scale]) -> Layout:
    """Return the layout of the integers: all tensors of one width in a row, and the check."""
    wide, narrow = (sum(scale.size for scale in scales if scale.bits == bits) for bits in (64, 32))
    specs, at = [], 0
    for name, dtype, count in ((CHECK, "I64", _CHECK_WORDS), ("I64", "I64", wide), ("I32", "I32", narrow)):
        specs.append(TensorSpec(name, dtype, (count,), at, at := at + count * numpy_dtype(dtype).itemsize))
    return Layout(tuple(specs))


def quantized(update: Tree, scales: Sequence[Scale], share: float) -> Tree:
    """Return a site's share of the mean as integers."""
    rows = _rows(scales)

    def read(spec: TensorSpec, start: int, stop: int) -> Block:
        numbers = np.zeros(stop - start)
        row, starts = rows.get(spec.name, ((), ()))
        for at in range(max(bisect.bisect_right(starts, start) - 1, 0), bisect.bisect_left(starts, stop)):
            scale, offset = row[at], starts[at]
            first, last = max(start, offset), min(stop, offset + scale.size)
            block = update.read(update.layout.by_name[scale.name], first - offset, last - offset)
            part = numbers[first - start : last - start]
            np.multiply(widened(block), share * scale.factor, out=part, dtype=np.float64)
        return np.rint(numbers, out=numbers).astype(numpy_dtype(spec.dtype))

    return LazyTree(layout_of(scales), read)


def is_unmasked(total: Tree) -> bool:
    """Return whether a sum is free of masks."""
    return not total.read(total.layout.by_name[CHECK], 0, _CHECK_WORDS).any()


def dequantized(total: Tree, scales: Sequence[Scale]) -> Callable[[str, int, int], Block]:
    """Return a function that reads the mean of a tensor in float64, by name and range, from the sum of the integers."""
    places = {
        scale.name: (total.layout.by_name[name], offset, scale.factor)
        for name, (row, starts) in _rows(scales).items()
        for scale, offset in zip(row, starts, strict=True)
    }

    def read(name: str, start: int, stop: int) -> Block:
        spec, offset, factor = places[name]
        # With both signs turned, no change is -0, which preserves every weight bit for bit.
        return np.negative(total.read(spec, offset + start, offset + stop)) / -factor

    return read


def _rows(scales: Sequence[Scale]) -> Mapping[str, tuple[Sequence[Scale], Sequence[int]]]:
    """Return the tensors in each row of integers, and where they start."""
    rows = {f"I{bits}": [scale for scale in scales if scale.bits == bits] for bits in (32, 64)}
    return {name: (row, [0, *accumulate(scale.size for scale in row)][:-1]) for name, row in rows.items()}
