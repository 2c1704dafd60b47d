"""Standardized mean differences, as R's package tableone defines them.  PURE

Yang, Dalton: A Unified Approach to Measuring the Effect Size between Two Groups Using SAS, SAS Global Forum 2012.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from itertools import combinations
from statistics import fmean

from .pooling import Sample


def average_over_pairs(samples: Sequence[Sample], categories: int) -> float:
    """Return the mean absolute difference of all pairs. samples: at least two, complete and with values."""
    if categories:
        shares = [[each.count_category(at)[0] / each.count for at in range(categories)] for each in samples]
        return fmean(_compare_shares(*pair) for pair in combinations(shares, 2))
    moments = [each.compute_moments() for each in samples]
    return fmean(_compare_means(*pair) for pair in combinations(moments, 2))


def _compare_means(one: tuple[float, float], other: tuple[float, float]) -> float:
    """Return the distance of two means, in units of the root of the mean variance. one, other: mean and variance."""
    distance = abs(one[0] - other[0])
    deviation = math.sqrt((one[1] + other[1]) / 2)
    rounding = 1e-14 * max(abs(one[0]), abs(other[0]))  # the mean of a constant such as 0.1 is not exact
    if deviation <= rounding:
        return 0.0 if distance <= rounding else math.inf
    return distance / deviation


def _compare_shares(one: Sequence[float], other: Sequence[float]) -> float:
    """Return the Mahalanobis distance of two distributions under the mean of their multinomial covariances.

    That mean is the covariance of the mean distribution less a matrix of rank 1, so the formula of Sherman and Morrison
    gives the distance without an inverse, also if a category is empty.
    """
    pairs = [(p, q) for p, q in zip(one, other, strict=True) if p or q]
    separation = sum((p - q) ** 2 / (p + q) for p, q in pairs)
    overlap = sum(p * q / (p + q) for p, q in pairs)
    return math.sqrt(separation / overlap) if overlap else math.inf
