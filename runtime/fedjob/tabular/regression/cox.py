"""Cox's partial likelihood in one stratum, with Efron's correction for tied events.  PURE

Therneau, Grambsch: Modeling Survival Data, 2000, sections 3.3, 4.5 and 7.3. Risk sets never span sites, and all results
depend only on the order of the times.
"""

from __future__ import annotations

from typing import Final

import numpy as np

from ...tensors.tree import Block
from .sums import OUT_OF_RANGE, Derivatives, sum_products

_LEAST_LOG_RISK: Final = -500.0  # of an event, relative to the highest risk; far above the underflow of a float


class Stratum:
    """The rows that are at risk at the first event, at some coefficients. There must be an event.

    x: [columns, rows]. predictor: each row's linear predictor. times, is_event, weights: [rows].
    """

    def __init__(self, x: Block, predictor: Block, times: Block, is_event: Block, weights: Block) -> None:
        self._x = x - np.median(x, axis=1, keepdims=True)  # a constant becomes exactly 0
        self._is_event = is_event
        self._weights = weights
        self._log_risks = predictor - predictor.max()
        self._risks = weights * np.exp(np.maximum(self._log_risks, 1.2 * _LEAST_LOG_RISK))
        self._ranks = np.unique(times, return_inverse=True)[1]

        # Each of d tied events is a step, in which these d rows have left the risk set by 0, 1/d, 2/d and so on.
        self._steps = np.sort(self._ranks[is_event])
        self._ties = np.bincount(self._steps)[self._steps]
        self._gone = (np.arange(len(self._steps)) - np.searchsorted(self._steps, self._steps)) / self._ties
        self._step_weights = np.bincount(self._ranks, weights * is_event)[self._steps] / self._ties
        self._at_risk = self._sum_risk_sets(self._risks)
        self._means = np.array([self._sum_risk_sets(self._risks * column) for column in self._x]) / self._at_risk

    def differentiate(self) -> Derivatives:
        """Return -2 times the log partial likelihood, with the score and the information."""
        event_weights = self._weights * self._is_event
        log_likelihood = (event_weights * self._log_risks).sum() - (self._step_weights * np.log(self._at_risk)).sum()
        expected = self._integrate(1)
        score = (self._x * (event_weights - expected)).sum(axis=1)
        information = sum_products(self._x, expected) - sum_products(self._means, self._step_weights)
        is_exact = self._log_risks[self._is_event].min() > _LEAST_LOG_RISK
        return Derivatives(-2 * float(log_likelihood) if is_exact else OUT_OF_RANGE, score, information)

    def compute_residuals(self) -> Block:
        """Return each row's weighted part in the score: [columns, rows]."""
        expected = self._integrate(1)
        residuals = []
        for column, means in zip(self._x, self._means, strict=True):
            mean_at_exit = self._sum_by_time(means / self._ties)[self._ranks]
            observed = self._weights * self._is_event * (column - mean_at_exit)
            residuals.append(observed - (column * expected - self._integrate(means)))
        return np.array(residuals)

    def _sum_risk_sets(self, values: Block) -> Block:
        """Return, for each step, the sum of the values of the rows at risk."""
        remaining = np.bincount(self._ranks, values)[::-1].cumsum()[::-1]
        of_events = np.bincount(self._ranks, values * self._is_event)
        sums: Block = remaining[self._steps] - self._gone * of_events[self._steps]
        return sums

    def _integrate(self, values: Block | float) -> Block:
        """Return, for each row, the sum of the steps' values times the row's hazard in each step."""
        increments = values * self._step_weights / self._at_risk
        until_exit = self._sum_by_time(increments).cumsum()[self._ranks]
        after_leaving = self._sum_by_time(increments * self._gone)[self._ranks]
        integrals: Block = self._risks * (until_exit - self._is_event * after_leaving)
        return integrals

    def _sum_by_time(self, values: Block) -> Block:
        return np.bincount(self._steps, values, self._ranks.max() + 1)
