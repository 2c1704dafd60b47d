"""The quantiles of a feature: bounds from the sites' histograms, and estimates from their grids.  PURE"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any, Final

import numpy as np

from ...telemetry.records import Histogram
from ...tensors.tree import Block
from . import grids
from .summaries import MODE_ONLY, WHOLE, Remarks, counts_up_to

Counted = Sequence[tuple[Sequence[Any], Remarks]]  # each site's summary in the second round
_NEGLIGIBLE: Final = 0.02  # share of withheld values


def locate(counted: Counted, edges: Sequence[float], levels: Sequence[float]) -> dict[float, tuple[float, float]]:
    """Return the edges between which each quantile lies, wherever the suppressed values are."""
    if not counted:
        return dict.fromkeys(levels, (-math.inf, math.inf))
    least, most = np.sum([counts_up_to(*each) for each in counted], axis=0)
    return {level: bounds(edges, least, most, level) for level in levels}


def bounds(edges: Sequence[float], least: Block, most: Block, q: float) -> tuple[float, float]:
    """Return the edges between which the quantile lies, by every usual definition; ±inf outside the range.

    least, most: bounds of the number of values up to the end of each cell: below the range, the bins, above it.
    """
    ends, position = [-math.inf, *edges, math.inf], round((most[-1] - 1) * q, 9)
    first = int(np.searchsorted(most, math.floor(position), "right"))
    last = int(np.searchsorted(least, math.ceil(position), "right"))
    return ends[first], ends[last + 1]


def estimate(
    counted: Counted, edges: Sequence[float], levels: Sequence[float], min_count: int
) -> dict[float, float | None]:
    """Return each quantile; None if the sites' grids do not reach it, and the histograms leave several values."""
    from_grids = _combine_grids(counted, levels, min_count)
    are_whole = all(WHOLE in remarks.traits for _, remarks in counted)
    found: dict[float, float | None] = {}
    for level, (low, high) in locate(counted, edges, levels).items():
        value = from_grids.get(level)
        if are_whole:  # only the last bin includes its upper edge
            low, high = np.ceil(low), np.floor(high) if high == edges[-1] else np.ceil(high) - 1
        if value is None:
            found[level] = float(low) if low == high else None
        else:
            is_rounded = are_whole and len(counted) > 1
            found[level] = float(np.clip(round(value) if is_rounded else value, low, high))
    return found


def _combine_grids(counted: Counted, levels: Sequence[float], min_count: int) -> dict[float, float]:
    """Return the quantiles that the grids reach, except those that withheld values could move."""
    known = [remarks.grid for _, remarks in counted if remarks.grid]
    counts = [sum(row) for row, remarks in counted if remarks.grid]
    if not known:
        return {}
    tail = grids.measure_tail(known, counts)
    reached = [level for level in levels if min(level, 1 - level) >= tail / 2]
    found = dict(zip(reached, grids.combine(known, counts, reached), strict=True))

    total = sum(sum(row) for row, _ in counted)
    withheld = total - sum(counts) + sum(min_count - 1 for _, remarks in counted if MODE_ONLY in remarks.traits)
    share = withheld / total
    if share <= max(_NEGLIGIBLE, tail / 3):  # coarse grids are no more precise than that
        return found

    def is_certain(level: float) -> bool:
        return share < level < 1 - share and len(set(grids.combine(known, counts, (level - share, level + share)))) == 1

    return {level: value for level, value in found.items() if is_certain(level)}


def override(histogram: Histogram, values: Mapping[float, float]) -> Histogram:
    """Return a histogram with other values for those of its quantiles that have one. values: by level."""
    named = {str(level): value for level, value in values.items() if str(level) in histogram.quantiles}
    return replace(histogram, quantiles={**histogram.quantiles, **named})
