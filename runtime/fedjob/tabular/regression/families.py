"""What each row adds to the fit, in each family with its canonical link.  PURE"""

from __future__ import annotations

import math
from typing import Final, NamedTuple

import numpy as np

from ...api.v1alpha1.workflows.regression import Family
from ...tensors.tree import Block

_LARGEST_LOG_MEAN: Final = 60.0  # far above any count, so only a step that will be halved gets there


class RowTerms(NamedTuple):
    """For each row: outcome minus fitted mean, the variance of that mean, and the deviance."""

    residual: Block
    weight: Block
    deviance: Block


def evaluate(family: Family, outcome: Block, predictor: Block) -> RowTerms:
    """Return the terms of rows with these outcomes and values of the linear predictor."""
    if family == "Linear":
        residual = outcome - predictor
        return RowTerms(residual, np.ones_like(residual), residual**2)
    if family == "Logistic":
        return _evaluate_logistic(outcome, predictor)
    return _evaluate_poisson(outcome, predictor)


def _evaluate_logistic(outcome: Block, predictor: Block) -> RowTerms:
    # In logarithms, as 1 - p would round to 0 for a row that is predicted well.
    sign = 2 * outcome - 1
    log_right = -np.logaddexp(0, -sign * predictor)
    log_wrong = -np.logaddexp(0, sign * predictor)
    return RowTerms(sign * np.exp(log_wrong), np.exp(log_right + log_wrong), -2 * log_right)


def _evaluate_poisson(outcome: Block, predictor: Block) -> RowTerms:
    log_mean = np.minimum(predictor, _LARGEST_LOG_MEAN)
    mean = np.exp(log_mean)
    log_outcome = np.log(np.maximum(outcome, 1))  # a count of 0 multiplies it by 0
    return RowTerms(outcome - mean, mean, 2 * (outcome * (log_outcome - log_mean) - (outcome - mean)))


def find_null_intercept(family: Family, outcome: float, exposure: float) -> float | None:
    """Return the intercept of a model without predictors, from the totals of all rows; None if it is infinite."""
    if family == "Linear":
        return outcome / exposure
    if outcome <= 0:
        return None
    if family != "Logistic":
        return math.log(outcome / exposure)
    return math.log(outcome / (exposure - outcome)) if outcome < exposure else None
