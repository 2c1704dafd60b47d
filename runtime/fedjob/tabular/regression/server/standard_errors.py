"""The covariance of a fit's coefficients, and the method that suits its rows.  PURE"""

from __future__ import annotations

import math
from typing import Literal

import numpy as np

from ....tensors.tree import Block
from .newton import Maximum

Method = Literal["Model", "Robust"]


def estimate_covariance(method: Method, maximum: Maximum, residuals: Block | None) -> Block:
    """Return the covariance matrix. residuals: the products of the score residuals, which robust errors need."""
    if method == "Robust":
        assert residuals is not None
        sandwich: Block = maximum.inverse @ residuals @ maximum.inverse
        return sandwich
    return maximum.dispersion * maximum.inverse


def is_overdispersed(maximum: Maximum, residuals: Block | None, freedom: float, events: float) -> bool:
    """Return whether counts clearly vary more than a Poisson model assumes."""
    # The deviance of a Poisson count has a mean of at most 1.16, and a variance of about 2.
    if maximum.deviance > 1.2 * freedom + 5 * math.sqrt(2 * freedom):
        return True
    if residuals is None:
        return False
    # The deviance of rare counts is low even if they cluster, but their squared residuals are not.
    inflation = np.trace(maximum.inverse @ residuals) / len(residuals)
    return bool(inflation > 1.2 + 5 * math.sqrt(2 / min(freedom, events)))
