"""Median and quartiles in Table 1, from the quantiles of each site.  PURE

A grid has the quantiles that divide some values into 4, 8 or 16 equal parts, without the minimum and the maximum. The
quartiles of one grid are exact. Those of several are an estimate.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

import numpy as np

from ....api.v1alpha1.workflows.statistics import LARGEST
from ....tensors.tree import Block

KEY: Final = "quantiles"  # in an answer
QUARTILES: Final = (0.25, 0.5, 0.75)
FEWEST: Final = 7  # values; of fewer, the quartiles and the moments together would nearly give the extremes
_PARTS: Final = (4, 8, 16)
_POINTS: Final = 1024  # that stand for the values of a site
Grid = Sequence[float]


def make_grid(values: Block, min_count: int) -> Grid | None:
    """Return the quartiles of some values, or a finer grid if each of its parts has `min_count` values."""
    if len(values) < max(min_count, FEWEST):
        return None
    parts = max((each for each in _PARTS if each * min_count <= len(values)), default=_PARTS[0])
    return [float(each) for each in np.quantile(values, np.arange(1, parts) / parts)]


def is_grid(grid: Any) -> bool:
    """Return whether some values have this grid."""
    if not (isinstance(grid, list) and len(grid) + 1 in _PARTS):
        return False
    return all(type(each) in (int, float) and abs(each) <= LARGEST for each in grid) and grid == sorted(grid)


def combine(grids: Sequence[Grid], counts: Sequence[int]) -> list[float]:
    """Return the quartiles of several sites' values together. counts: of the values behind each grid."""
    points = np.concatenate([_spread(grid) for grid in grids])
    order = np.argsort(points, kind="stable")
    weights = np.repeat(np.array(counts, np.float64), _POINTS)[order]
    estimates = points[order][np.searchsorted(weights.cumsum() / weights.sum(), QUARTILES)]
    # A quantile of a mixture lies between those of its parts.
    own = np.array([[grid[round(q * (len(grid) + 1)) - 1] for q in QUARTILES] for grid in grids])
    return [float(each) for each in np.clip(estimates, own.min(axis=0), own.max(axis=0))]


def _spread(grid: Grid) -> Block:
    """Return values that are evenly spread within each part. An outer part is twice as wide as its neighbour."""
    knots = [grid[0] - 2 * (grid[1] - grid[0]), *grid, grid[-1] + 2 * (grid[-1] - grid[-2])]
    values: Block = np.interp((np.arange(_POINTS) + 0.5) / _POINTS, np.linspace(0, 1, len(knots)), knots)
    return values
