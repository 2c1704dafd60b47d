"""The range of a histogram, and the sum of histograms whose small bins are suppressed.  PURE"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Any, Final

import numpy as np

from ...api.v1alpha1.workflows.statistics import Feature, StatisticsOptions
from ...telemetry.records import Histogram, Missing, Moments
from . import quantiles, summaries
from .missing import Count

_DEVIATIONS: Final = 3  # from the mean to each end of a histogram


def choose_range(feature: Feature, pooled: Moments | None) -> tuple[float, float]:
    """Return the ends of a feature's histogram."""
    if feature.low is not None and feature.high is not None:
        return feature.low, feature.high
    if pooled is None:
        return 0.0, 0.0
    reach = _DEVIATIONS * math.sqrt(pooled.variance)
    return pooled.mean - reach, pooled.mean + reach


def are_allowed(ranges: Any, options: StatisticsOptions) -> bool:
    """Return whether a server has sent a range for each numeric feature that the job allows."""
    try:
        return all(
            low <= high
            and math.isfinite(float(high) - float(low))
            and (feature.low, feature.high) in ((None, None), (low, high))
            for feature, (low, high) in zip(options.numeric_features, ranges, strict=True)
        )
    except TypeError, ValueError, OverflowError:
        return False


def pool(
    counted: Sequence[tuple[Sequence[Any], summaries.Remarks]],
    total: Count,
    ends: tuple[float, float],
    options: StatisticsOptions,
    left_out: tuple[Missing, ...],
    min_count: int = 0,
) -> Histogram:
    """Return the sum of some summaries, with quantiles.

    total: to which its counts add up. min_count: the highest threshold of a site, if above the job's.
    """
    threshold = max(min_count, options.min_count)
    cells = [sum(row[at] for row, _ in counted) for at in range(options.bins + 2)]
    # Missing values must hide among suppressed ones, or they would be all that the bins leave of the rows.
    while total.is_bound and any(cells) and total.value - sum(cells) < threshold:
        cells[np.flatnonzero(cells)[-1]] = 0

    edges = tuple(np.linspace(*ends, options.bins + 1).tolist())
    estimated = quantiles.estimate(counted, edges, options.quantiles, threshold)
    estimates = {str(q): value for q, value in estimated.items()}
    located = quantiles.locate(counted, edges, options.quantiles)
    bounds = {str(q): tuple(x if math.isfinite(x) else None for x in own) for q, own in located.items()}
    below, *counts, above = cells
    return Histogram(edges, tuple(counts), below, above, total.value - sum(cells), estimates, bounds, left_out)
