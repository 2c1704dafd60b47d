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
    except (TypeError, ValueError, OverflowError):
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
    cells = [sum(row[at] for row, _ in counted) for at in range(options.bins + 2)]
    # Missing values must hide among suppressed ones, or they would be all that the bins leave of the rows.
    while total.is_bound and any(cells) and total.value - sum(cells) < max(min_count, options.min_count):
        cells[np.flatnonzero(cells)[-1]] = 0

    edges = tuple(np.linspace(*ends, options.bins + 1).tolist())
    estimates: dict[str, float | None] = {str(q): None for q in options.quantiles}
    bounds: dict[str, tuple[float | None, ...]] = {str(q): (None, None) for q in options.quantiles}
    if counted:
        least, most = np.sum([summaries.counts_up_to(*each) for each in counted], axis=0)
        traits = set.intersection(*(set(remarks.traits) for _, remarks in counted))
        for q in options.quantiles:
            estimates[str(q)] = quantiles.estimate(edges, least, most, q, traits, is_coarse=total.is_bound)
            bounds[str(q)] = tuple(x if math.isfinite(x) else None for x in quantiles.bounds(edges, least, most, q))
    below, *counts, above = cells
    return Histogram(edges, tuple(counts), below, above, total.value - sum(cells), estimates, bounds, left_out)
