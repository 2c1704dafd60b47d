"""Numbers that stand for missing values, such as -999, as a site finds them in its own column.  PURE"""

from __future__ import annotations

from typing import Final

import numpy as np

from ...tensors.tree import Block
from ...workflows.profiles import NINES

_VALUES: Final = (0, -1, *(-nines for nines in NINES), *(nines for nines in NINES if nines >= 99))
MARKERS: Final = tuple(map(str, _VALUES))


def find_marker(values: Block, min_count: int) -> str:
    """Return the one of `MARKERS` that at least `min_count` rows have and that lies far from all others, or ""."""
    for value in (values.min(), values.max()):
        rest = values[values != value]
        is_frequent = min(len(rest), len(values) - len(rest)) >= min_count
        if value in _VALUES and is_frequent and _stands_apart(value, rest):
            return str(int(value))
    return ""


def has_certain_marker(values: Block, min_count: int) -> bool:
    """Return whether a column has a marker such as -999, which needs no other site's values to confirm it."""
    return len(values) > 0 and find_marker(values, min_count) not in ("", "0", "-1")


def _stands_apart(value: float, rest: Block) -> bool:
    low, high = rest.min(), rest.max()
    if value <= -9 and low >= 0:
        return True
    if low == high:  # two codes
        return False
    gap = np.abs(rest - value).min()
    if value in (0, -1):
        return bool(rest.mean() - value > 3 * rest.std() and gap > max(rest.std(), 1))
    is_low = value < 0
    return bool(gap > high - low and (is_low or value > high))
