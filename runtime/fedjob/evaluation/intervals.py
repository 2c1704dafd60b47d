"""Estimates with 95 % confidence intervals.  PURE"""

from __future__ import annotations

import math
from dataclasses import dataclass
from functools import cache
from statistics import NormalDist
from typing import Final

from ..base import student_t
from ..telemetry.records import Figure

_CONFIDENCE: Final = 0.95
Z: Final = NormalDist().inv_cdf((1 + _CONFIDENCE) / 2)
_LEAST_ERROR: Final = 1e-15  # relative; below it, a standard error is only rounding
_NORMAL_FROM_ROWS: Final = 100_000


@dataclass(frozen=True)
class Estimate:
    """A figure with its standard error, which is None if the rows give none. rows: of a mean, for Student's interval."""

    figure: Figure
    standard_error: float | None = None
    rows: int | None = None


def estimate_symmetric(
    value: float, variance: float, bounds: tuple[float, float] = (-math.inf, math.inf), *, rows: int | None = None
) -> Estimate:
    """Return a value with Wald's interval, cut at the bounds. rows: of a mean, which gets Student's interval."""
    error = math.sqrt(max(variance, 0))
    if not _LEAST_ERROR * abs(value) < error < math.inf or (rows is not None and rows < 2):
        return Estimate(Figure(value), 0.0 if error < math.inf and (rows is None or rows >= 2) else None)
    margin = error * (Z if rows is None else _find_t(rows))
    return Estimate(Figure(value, max(value - margin, bounds[0]), min(value + margin, bounds[1])), error, rows)


def estimate_on_logit_scale(value: float, variance: float) -> Estimate:
    """Return a value between 0 and 1 with an interval that is symmetric in its log-odds."""
    error = math.sqrt(variance)
    if not 0 < value < 1 or error <= _LEAST_ERROR:
        return Estimate(Figure(value), 0.0)
    shrinkage = math.exp(-Z * error / (value * (1 - value)))
    low = value * shrinkage / (value * shrinkage + 1 - value)
    high = value / (value + (1 - value) * shrinkage)
    return Estimate(Figure(value, low, high), error)


def estimate_share(hits: float, rows: float) -> Figure:
    """Return a proportion with Wilson's interval. rows: above 0."""
    centre = (hits + Z**2 / 2) / (rows + Z**2)
    margin = Z * math.sqrt(max(hits * (rows - hits), 0) / rows + Z**2 / 4) / (rows + Z**2)
    share = hits / rows
    return Figure(share, min(max(centre - margin, 0.0), share), max(min(centre + margin, 1.0), share))


@cache
def _find_t(rows: int) -> float:
    return Z if rows >= _NORMAL_FROM_ROWS else student_t.find_critical_value(_CONFIDENCE, rows - 1)
