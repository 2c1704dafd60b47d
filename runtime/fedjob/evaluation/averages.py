"""Macro averages over the columns of an outcome, and their confidence intervals.  PURE

The columns share their rows, so their errors are correlated, which sums by column cannot show. Each site therefore
measures the mean correlation on its own rows, and the interval combines it with the standard errors of all rows.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence

import numpy as np
from numpy.typing import NDArray

from ..telemetry.records import Figure
from ..tensors import digits
from .intervals import Estimate, estimate_symmetric
from .sums import Floats, Sums


class Correlations:
    """The mean correlation between the errors of an outcome's columns, for each of `Family.averaged`."""

    def __init__(self, sums: Sums, rows: int) -> None:
        self._sums = sums
        self._rows = rows
        self.is_needed = len(sums.outcome.columns) > 1
        averaged = sums.outcome.family.averaged if self.is_needed else ()
        self._totals = {name: np.zeros(rows) for name in averaged}
        self._errors: dict[str, list[float]] = {name: [] for name in averaged}

    def add_column(self, is_present: NDArray[np.bool_], influences: Mapping[str, Floats]) -> None:
        """Add how far each row that a column has moves its figures."""
        for name in self._totals.keys() & influences.keys():
            self._totals[name][is_present] += influences[name]
            self._errors[name].append(math.sqrt(np.square(influences[name]).sum()))

    def store(self) -> None:
        """Write each correlation into the sums, weighted by the rows."""
        weighted = np.zeros((len(self._sums.outcome.family.averaged), 2))
        for at, (name, total) in enumerate(self._totals.items()):
            independent, spread = _bound_variance(self._errors[name])
            if spread > 1e-9 * independent:  # else at most one column varies
                weighted[at] = self._rows, self._rows * (np.square(total).sum() - independent) / spread
        self._sums.correlations[:] = digits.encode(weighted.ravel())


def average(sums: Sums, name: str, estimates: Sequence[Estimate], bounds: tuple[float, float]) -> Figure:
    """Return the mean of a figure over some columns, with an interval if it is one of `Family.averaged`."""
    value = math.fsum(each.figure.value for each in estimates) / len(estimates)
    averaged = sums.outcome.family.averaged
    errors = [each.standard_error for each in estimates if each.standard_error is not None]
    if name not in averaged or len(errors) < len(estimates):
        return Figure(value)
    if len(estimates) == 1:
        return estimates[0].figure

    rows, weighted = digits.decode(sums.correlations).reshape(-1, 2)[averaged.index(name)].tolist()
    correlation = weighted / rows if rows > 0 else 1.0  # which gives the widest interval
    independent, spread = _bound_variance(errors)
    variance = (independent + correlation * spread) / len(estimates) ** 2
    fewest_rows = min((each.rows for each in estimates if each.rows is not None), default=None)
    return estimate_symmetric(value, variance, bounds, rows=fewest_rows).figure


def _bound_variance(errors: Sequence[float]) -> tuple[float, float]:
    """Return the variance of a sum of independent estimates, and how much a perfect correlation adds to it."""
    independent = math.fsum(error * error for error in errors)
    return independent, math.fsum(errors) ** 2 - independent
