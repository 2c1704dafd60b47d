"""Floating-point numbers as digits that sites can mask and add up, with a sum that is exact.  PURE"""

from __future__ import annotations

import math
from typing import Final

import numpy as np

from ...tensors.tree import Block

DIGITS: Final = 17  # of a number, with 32 bits each; the last has room for the sum of all sites
_FRACTION_BITS: Final = 256
_LARGEST: Final = 2.0**256


def encode(values: Block) -> Block:
    """Return float64 [n] as int64 [n × DIGITS]. Raises ValueError if one is not finite or too large."""
    if not (np.abs(values) < _LARGEST).all():
        raise ValueError("a sum is out of range")
    integers = (int(math.ldexp(value, _FRACTION_BITS)) for value in values.tolist())
    data = b"".join(integer.to_bytes(4 * DIGITS, "little", signed=True) for integer in integers)
    return np.frombuffer(data, "<u4").astype(np.int64)


def decode(digits: Block) -> Block:
    """Return the float64 [n] that a sum of results of `encode` stands for."""
    return np.array([_read_number(number) for number in digits.reshape(-1, DIGITS).tolist()])


def _read_number(digits: list[int]) -> float:
    half = 1 << (32 * DIGITS - 1)
    total = sum(digit << (32 * place) for place, digit in enumerate(digits))
    signed = (total + half) % (2 * half) - half
    return signed / (1 << _FRACTION_BITS)
