"""Dither, so that a weighted sum does not determine its terms.  PURE

A difference of two weights is a small multiple of their last place. From n_a k_a + n_b k_b with large, known n and small
integers k, a server can compute both k. Uniform noise of one last place removes that grid. In the mean it is smaller
than the rounding of the model itself.
"""

from __future__ import annotations

from collections.abc import Mapping

import numpy as np

from ...tensors.safetensors import TensorSpec
from ...tensors.tree import Block, LazyTree, Tree
from . import masks

DITHERED = ("F32", "F64")  # in narrower dtypes, one last place is too large an error
_EXPONENT_BITS = {4: 0xFF << 23, 8: 0x7FF << 52}  # by the size of a number


def dithered(update: Tree, base: Tree, exponents: Mapping[str, int], seed: bytes) -> Tree:
    """Return a difference from `base` with up to half a last place added to each number that has changed.

    exponents: by tensor; they still bound the result. seed: unknown to the server.
    """
    zeros = LazyTree(update.layout, lambda _, start, stop: np.zeros(stop - start, np.int32))
    random = masks.masked(zeros, [seed], ())

    def read(spec: TensorSpec, start: int, stop: int) -> Block:
        change, origin = update.read(spec, start, stop), base.layout.by_name[spec.name]
        if spec.dtype not in DITHERED or origin.dtype not in DITHERED:
            return change
        stored = base.read(origin, start, stop)
        old = stored.astype(change.dtype, copy=False)
        with np.errstate(all="ignore"):  # the model may have constants that are not finite
            place = np.minimum(_binade(old), _binade(old + change))
            place *= np.finfo(stored.dtype).eps
            np.minimum(place, _binade(change), out=place)
            noise = random.read(spec, start, stop).astype(change.dtype)
            noise *= 2.0**-32
            noise *= place
            noise += change
            most = np.ldexp(change.dtype.type(1), exponents[spec.name])
            return noise.clip(-most, most, out=noise)

    return LazyTree(update.layout, read)


def _binade(block: Block) -> Block:
    """Return the largest power of two within each magnitude."""
    bits: Block = block.view(f"i{block.itemsize}") & _EXPONENT_BITS[block.itemsize]
    return bits.view(block.dtype)
