"""Which part of the covariance matrix may be published.  PURE

Its inverse is a sum over the rows of each product of two columns. In a Poisson model, it also has each column's sum over
the events. So it can describe one row although no coefficient does, and `leverage` must clear these products too.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

import numpy as np

from ...api.limits import COVARIANCE_WORK, REGRESSION_PARAMETERS
from ...api.v1alpha1.workflows.regression import Family, RegressionOptions
from ...tensors.tree import Block
from .sums import count_triangle


def count_products(family: Family, columns: int) -> int:
    """Return the number of columns of `expand`. columns: of the design, without the intercept."""
    return count_triangle(1 + columns) + (1 + columns if family == "Poisson" else 0)


def can_check(family: Family, columns: int, rows: float) -> bool:
    """Return whether the products of a design are few enough to be checked."""
    products = count_products(family, columns)
    return products <= REGRESSION_PARAMETERS.value and rows * products**2 <= COVARIANCE_WORK.value


def expand(family: Family, x: Block, outcome: Block) -> Block:
    """Return the products whose sums the matrix reveals. x: [columns, rows], with the intercept."""
    products = np.empty((count_products(family, len(x) - 1), x.shape[1]))
    first = 0
    for at, column in enumerate(x):
        np.multiply(column, x[at:], out=products[first : first + len(x) - at])
        first += len(x) - at
    if family == "Poisson":
        np.multiply(outcome, x, out=products[first:])
    return products


def keep_blocks(covariance: Block, terms: Sequence[str], options: RegressionOptions) -> Block:
    """Return the covariances within each predictor, which contrasts and joint tests need, and NaN for the others."""
    declared = {term: each.name for each in options.predictors if each.categories for term in each.terms}
    # formulaic and patsy name the columns of a spline or a factor NAME[1], NAME[2] and so on.
    predictors = np.array([declared.get(term) or re.sub(r"\[[^\[\]]*\]", "[]", term) for term in terms])
    return np.where(predictors[:, None] == predictors, covariance, np.nan)
