"""The rule for small groups, which statistics and regression share.  PURE

A figure must not rest on a few patients. So neither the rows that contribute to it may be few, nor those among them
whose value differs from the most frequent one: the mean would count these rows, or give the value of a single one.
Nor may one value lie so far from the rest that mean and variance give it.
"""

from __future__ import annotations

from typing import Final

import numpy as np

from ..tensors.tree import Block

ALMOST_ISOLATED: Final = 0.988  # the leverage from which one row determines a figure; see `regression.leverage`


def is_small(count: float, min_count: int) -> bool:
    """Return whether a number of rows is too low to be published. 0 describes no patient."""
    return 0 < count < min_count


def is_small_group(rows: float, differing: float, min_count: int) -> bool:
    """Return whether the mean of a group must not be published. differing: see `count_differing`."""
    return is_small(rows, min_count) or is_small(differing, min_count)


def is_dominated(rows: int, share: float) -> bool:
    """Return whether one value determines mean and variance, as its leverage in a regression on this column shows.

    share: of the largest squared deviation from the mean in the sum of all.
    """
    return 1 / rows + share >= ALMOST_ISOLATED


def count_differing(values: Block) -> int:
    """Return the number of values that differ from the most frequent one."""
    _, counts = np.unique(values, return_counts=True)
    return len(values) - int(counts.max(initial=0))
