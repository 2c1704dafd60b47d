"""Quantiles from the sites' histograms: bounds that hold wherever the suppressed values are, and an estimate.  PURE"""

from __future__ import annotations

import math
from collections.abc import Collection, Sequence

import numpy as np

from ...tensors.tree import Block
from .summaries import AT_MOST_ONE, NOT_NEGATIVE, WHOLE


def bounds(edges: Sequence[float], least: Block, most: Block, q: float) -> tuple[float, float]:
    """Return the edges between which the quantile lies, by every usual definition; ±inf outside the range.

    least, most: bounds of the number of values up to the end of each cell: below the range, the bins, above it.
    """
    ends, position = [-math.inf, *edges, math.inf], round((most[-1] - 1) * q, 9)
    first = int(np.searchsorted(most, math.floor(position), "right"))
    last = int(np.searchsorted(least, math.ceil(position), "right"))
    return ends[first], ends[last + 1]


def estimate(
    edges: Sequence[float], least: Block, most: Block, q: float, traits: Collection[str], *, is_coarse: bool = False
) -> float | None:
    """Return a value within a bin of the quantile, or None if there is none.

    traits: that all sites' columns have. is_coarse: round to a quarter of a bin, as interpolation reveals the total.
    """
    low, high = bounds(edges, least, most, q)
    if not math.isfinite(high - low):
        return None
    width = (edges[-1] - edges[0]) / (len(edges) - 1) * (1 + 1e-12)
    if WHOLE in traits:  # only the last bin includes its upper edge
        low, high = math.ceil(low), math.floor(high) if high == edges[-1] else math.ceil(high) - 1
    low, high = max(low, high - width), min(high, low + width)  # near every value that the quantile may have
    if WHOLE in traits:
        low, high = math.ceil(low), math.floor(high)
    if low > high:
        return None
    value = float(np.interp(q * most[-1], (least + most)[:-1] / 2, edges))
    if is_coarse and width:
        value -= math.remainder(value - edges[0], width / 4)
    value = max(value, 0.0) if NOT_NEGATIVE in traits else value
    value = min(value, 1.0) if AT_MOST_ONE in traits else value
    return float(min(max(round(value) if WHOLE in traits else value, low), high))
