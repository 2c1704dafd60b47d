"""The quantiles of several sites' values together, from a grid of quantiles of each site.  PURE

A grid has the quantiles that divide some values into 4, 8 or 16 equal parts, without the minimum and the maximum. It can
have further ones that halve the outer parts. The quartiles of one grid are exact. Those of several are an estimate.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache
from statistics import NormalDist
from typing import Any, Final

import numpy as np

from ...api.v1alpha1.workflows.statistics import LARGEST
from ...tensors.tree import Block

KEY: Final = "quantiles"  # in the answer for Table 1
QUARTILES: Final = (0.25, 0.5, 0.75)
FEWEST: Final = 7  # values; of fewer, the quartiles and the moments together would nearly give the extremes
_PARTS: Final = 16  # of equal size, at most
_SIZES: Final = (3, 7, 15, 17, 19, 21, 23)
_POINTS: Final = 4096  # that stand for the values of a site
_SHARES: Final = tuple((at + 0.5) / _POINTS for at in range(_POINTS))
Grid = Sequence[float]


def make_grid(values: Block, min_count: int, most: int = _PARTS - 1) -> Grid | None:
    """Return the quartiles of some values, or the finest grid that has `min_count` values in each of its parts.

    most: the largest number of quantiles.
    """
    if len(values) < max(min_count, FEWEST):
        return None
    sizes = [size for size in _SIZES if size <= most and _list_levels(size)[0] * len(values) >= min_count]
    levels = _list_levels(max(sizes, default=len(QUARTILES)))
    return [float(each) for each in np.quantile(values, levels)]


def is_grid(grid: Any) -> bool:
    """Return whether some values have this grid."""
    if not (isinstance(grid, list) and len(grid) in _SIZES):
        return False
    return all(type(each) in (int, float) and abs(each) <= LARGEST for each in grid) and grid == sorted(grid)


def measure_tail(grids: Sequence[Grid], counts: Sequence[int]) -> float:
    """Return the share of all values that lie beyond the grids at each end."""
    return float(np.average([_list_levels(len(grid))[0] for grid in grids], weights=counts))


def combine(grids: Sequence[Grid], counts: Sequence[int], levels: Sequence[float] = QUARTILES) -> list[float]:
    """Return quantiles of several sites' values together. counts: of the values behind each grid."""
    scores = _score(_SHARES)
    points = np.concatenate([_interpolate(grid, scores) for grid in grids])
    order = np.argsort(points, kind="stable")
    weights = np.repeat(np.array(counts, np.float64), _POINTS)[order]
    estimates = np.interp(levels, (weights.cumsum() - weights / 2) / weights.sum(), points[order])
    if len(grids) > 1 and _are_counts(grids):
        estimates = estimates.round()

    # A quantile of a mixture lies between those of its parts.
    own = np.array([_interpolate(grid, _score(tuple(levels))) for grid in grids])
    return [float(each) for each in np.clip(estimates, own.min(axis=0), own.max(axis=0))]


def _list_levels(size: int) -> tuple[float, ...]:
    """Return the levels of the quantiles in a grid of this length."""
    parts = min(size + 1, _PARTS)
    tail = [1 / (parts * 2**times) for times in range(1, (size + 1 - parts) // 2 + 1)]
    return tuple(sorted([*tail, *(part / parts for part in range(1, parts)), *(1 - level for level in tail)]))


@lru_cache(maxsize=64)
def _score(levels: tuple[float, ...]) -> Block:
    return np.array([NormalDist().inv_cdf(level) for level in levels])


def _interpolate(grid: Grid, scores: Block) -> Block:
    """Return a site's quantiles at these normal scores.

    Between and beyond the grid's values, the distribution is taken to be normal, or log-normal where that fits better.
    """
    knots = _score(_list_levels(len(grid)))
    values = np.array(grid, np.float64)
    below = np.clip(np.searchsorted(knots, scores, "right") - 1, 0, len(grid) - 2)
    progress = (scores - knots[below]) / (knots[below + 1] - knots[below])
    low, high = values[below], values[below + 1]
    found: Block = low + progress * (high - low)

    is_curved = _grows_outward(values, knots) & (np.sign(low) * np.sign(high) > 0)
    growth = np.log(np.abs(high[is_curved])) - np.log(np.abs(low[is_curved]))
    found[is_curved] = low[is_curved] * np.exp(np.clip(progress[is_curved] * growth, -100, 100))
    return np.where(progress == 1, high, found)


def _grows_outward(values: Block, knots: Block) -> bool:
    """Return whether a grid has one sign, and a longer tail away from 0 than towards it."""
    lower, upper = np.diff(np.interp([knots[0], 0, knots[-1]], knots, values))
    return bool((values[0] >= 0 and upper > lower) or (values[-1] <= 0 and lower > upper))


def _are_counts(grids: Sequence[Grid]) -> bool:
    """Return whether the values appear to be whole numbers. A quantile between two of them is an exception."""
    values = np.concatenate(grids)
    has_ties = any(len(set(grid)) < len(grid) for grid in grids)
    nonzero = values[values != 0]
    return has_ties and 4 * int((nonzero % 1 == 0).sum()) >= 3 * len(nonzero) > 0
