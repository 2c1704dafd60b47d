"""Conversion between floating-point dtypes at memory speed, each number rounded once, to nearest.  PURE

numpy converts float16 and ml_dtypes converts float8 in software. For small numbers, which differences of
models are, that is 20 times slower than the network. Here, float16 and float8 are widened through a lookup
table, and float16 is rounded in integer arithmetic. For bfloat16, ml_dtypes is fast enough.
"""

from __future__ import annotations

from functools import cache
from typing import Any

import numpy as np

from .dtypes import numpy_dtype

Block = np.ndarray[Any, np.dtype[Any]]
SLICE_ELEMENTS = 1 << 15  # three float64 arrays of this length fit a core's private cache
_LOW = np.uint64((1 << 29) - 1)  # mantissa bits of a float64 that a float32 lacks
_BY_FLOAT32 = frozenset({"float16", "bfloat16", "float8_e4m3fn", "float8_e5m2"})


def widened(block: Block) -> Block:
    """Convert float16 and float8 to float32, which is exact; return any other block unchanged."""
    if block.itemsize > 2 or not _has_table(block.dtype):
        return block
    widened: Block = np.take(_table(block.dtype), block.view(f"u{block.dtype.itemsize}"))
    return widened


@cache  # numpy takes microseconds to name a dtype
def _has_table(dtype: np.dtype[Any]) -> bool:
    return dtype.name in _BY_FLOAT32 and dtype.name != "bfloat16"


@cache
def _table(dtype: np.dtype[Any]) -> Block:
    """Return all values of a narrow dtype as float32, by bit pattern; float16's 256 KiB fit a core's private cache."""
    bits = np.arange(1 << 8 * dtype.itemsize, dtype=f"u{dtype.itemsize}")
    return bits.view(dtype).astype(np.float32)


def rounded_to(block: Block, dtype: np.dtype[Any]) -> Block:
    """Convert a block to another dtype, rounding each element once, to nearest. The result is contiguous.

    A value beyond the dtype's largest number becomes infinity, or NaN where the dtype has no infinity.
    """
    if block.dtype == dtype:
        return np.ascontiguousarray(block)
    with np.errstate(over="ignore", invalid="ignore"):
        block = widened(block)
        if block.dtype == np.float64 and dtype.name in _BY_FLOAT32:
            block = _to_odd_float32(block)
        if dtype == np.float16 and block.dtype == np.float32:
            return _to_float16(block)
        return np.ascontiguousarray(block.astype(dtype, copy=False))


def round_into(out: Block, block: Block, via: str) -> None:
    """Round a block into `out`, as `rounded_to` does. The caller silences numpy's warning of overflow.

    via: the code of a dtype to which float64 is rounded first, if `out` is narrower.
    """
    is_rounded_twice = block.itemsize == 8 and out.itemsize < 4
    is_plain_cast = not (is_rounded_twice or _has_table(block.dtype) or _has_table(out.dtype))
    if is_plain_cast or block.dtype == out.dtype:
        out[:] = block
        return
    if is_rounded_twice and via == "F32" and not _has_table(out.dtype):  # a mean in bfloat16, which is common
        out[:] = block.astype(np.float32)
        return
    for at in range(0, out.size, SLICE_ELEMENTS):
        part = slice(at, at + SLICE_ELEMENTS)
        values = rounded_to(block[part], numpy_dtype(via)) if is_rounded_twice else block[part]
        out[part] = rounded_to(values, out.dtype)


def truncated_to(block: Block, dtype: np.dtype[Any]) -> Block:
    """Convert a block to a floating-point dtype, rounding each element towards zero."""
    near = rounded_to(block, dtype)
    grown = np.abs(widened(near).astype(np.float64)) > np.abs(widened(block).astype(np.float64))
    bits = near.view(f"u{dtype.itemsize}")
    made: Block = (bits - grown.astype(bits.dtype)).view(dtype)  # the pattern before a number's is nearer to zero
    return made


def _to_odd_float32(block: Block) -> Block:
    """Round float64 to float32 such that rounding again, to a narrower dtype, equals rounding once.

    Rounding to nearest twice is wrong next to a tie. Rounding to odd avoids this: an inexact result gets an
    odd last bit, which no tie has. Source: Boldo and Melquiond, "When double rounding is odd", 2005.
    """
    bits = block.view(np.uint64)
    odd = bits & _LOW
    odd += _LOW
    odd |= bits  # the last remaining bit is set if it was set, or if any bit below it was
    odd &= ~_LOW
    wide = odd.view(np.float64)
    tiny = np.abs(block) < 2.0**-126  # subnormal in float32, with fewer bits; bfloat16 has a spacing of 2^-133 here
    if tiny.any():
        wide[tiny] = np.rint(block[tiny] * 2.0**133) * 2.0**-133
    return wide.astype(np.float32)


def _to_float16(block: Block) -> Block:
    """Round float32 to float16 in integer arithmetic.

    Below 2^-14, float16 has a spacing of 2^-24, the value of float32's last bit between 1/2 and 1: adding
    1/2 rounds to it. Above, half of the last remaining bit is added to the bit pattern, minus one where
    that bit is even; the carry propagates into the exponent.
    """
    bits = block.view(np.uint32)
    size = bits & np.uint32(0x7FFFFFFF)
    low = (size.view(np.float32) + np.float32(0.5)).view(np.uint32) - np.uint32(126 << 23)
    high = (size >> np.uint32(13)) & np.uint32(1)
    high += size
    high -= np.uint32((112 << 23) - 0xFFF)
    high >>= np.uint32(13)
    np.copyto(high, low, where=size < np.uint32(113 << 23))
    beyond = size >= np.uint32(143 << 23)
    if beyond.any():
        high[beyond] = np.where(size[beyond] > np.uint32(0x7F800000), np.uint32(0x7E00), np.uint32(0x7C00))
    high |= (bits >> np.uint32(16)) & np.uint32(0x8000)
    return high.astype(np.uint16).view(np.float16)
