"""Refits from the sums that the server already has.  PURE

Near the coefficients of its last iteration, a site's log-likelihood is a quadratic, and in a linear model it is one
everywhere. The maximum of a sum of quadratics is one step of Newton's method. So a refit asks nothing more of any site,
and no site receives the coefficients of a subset of the others.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import dataclass
from functools import reduce
from operator import add
from typing import Final

import numpy as np

from ....tensors.tree import Block
from .fitting import SiteSums

_RIDGE: Final = 1e-11  # share of a column's information, above the rounding of a direction that has none


@dataclass(frozen=True)
class Quadratic:
    """The log-likelihood `constant + gradient·θ - θ·information·θ / 2`, where θ begins with an intercept.

    ridge: added to the diagonal of the information, so that a coefficient without any gets a huge variance.
    """

    constant: float
    gradient: Block
    information: Block
    ridge: Block

    def __add__(self, other: Quadratic) -> Quadratic:
        """Return the log-likelihood of the rows of both."""
        return Quadratic(*map(add, vars(self).values(), vars(other).values(), strict=True))

    def divide(self, dispersion: float) -> Quadratic:
        """Return the log-likelihood of rows that vary this many times as much as it assumes."""
        return Quadratic(*(each / dispersion for each in vars(self).values()))

    def free_intercept(self, spread: float) -> Quadratic:
        """Return it for a site whose intercept differs from the shared one with this standard deviation, up to inf."""
        column = self.information[0]
        if not (spread and column[0]):
            return self
        shrinkage = 1 / (column[0] + spread**-2)
        gradient = self.gradient - shrinkage * self.gradient[0] * column
        return Quadratic(self.constant, gradient, self.information - shrinkage * np.outer(column, column), self.ridge)

    def substitute(self, matrix: Block, shift: float) -> Quadratic:
        """Return it for a site whose coefficients are `matrix @ θ`, with a shift of the intercept."""
        column = self.information[0]
        constant = self.constant + shift * self.gradient[0] - shift**2 * column[0] / 2
        gradient = matrix.T @ (self.gradient - shift * column)
        return Quadratic(constant, gradient, matrix.T @ self.information @ matrix, self.ridge)

    def maximize(self) -> tuple[Block, Block]:
        """Return the estimates and their variances."""
        inverse = np.linalg.inv(self._standardize()) / np.outer(self._scale, self._scale)
        return inverse @ self.gradient, inverse.diagonal()

    def integrate(self) -> float:
        """Return twice the log of the marginal likelihood under a flat prior, up to a constant."""
        estimates, _ = self.maximize()
        log_determinant = np.linalg.slogdet(self._standardize())[1] + 2 * np.log(self._scale).sum()
        return float(2 * self.constant + self.gradient @ estimates - log_determinant)

    @property
    def _scale(self) -> Block:
        return np.sqrt(np.where(self.ridge > 0, self.ridge, 1))

    def _standardize(self) -> Block:
        """Return the information in units of the ridge, so that the units of the columns do not matter."""
        standardized: Block = self.information / np.outer(self._scale, self._scale) + np.eye(len(self.ridge))
        return standardized


def expand(sums: SiteSums, *, has_intercept: bool) -> Quadratic:
    """Return a site's quadratic. A model without an intercept gets one that has no information."""
    padding = (0 if has_intercept else 1, 0)
    information = np.pad(sums.derivatives.information, padding)
    gradient = np.pad(sums.derivatives.score, padding) + information @ np.pad(sums.coefficients, padding)
    return Quadratic(0.0, gradient, information, _RIDGE * np.abs(information.diagonal()))


def observe_level(level: float, means: Block, information: float) -> Quadratic:
    """Return the log-likelihood of a site's linear predictor at the means of its centred columns."""
    row = np.append(1.0, means)
    matrix = information * np.outer(row, row)
    return Quadratic(0.0, information * level * row, matrix, _RIDGE * matrix.diagonal())


def add_up(quadratics: Iterable[Quadratic]) -> Quadratic:
    """Return the log-likelihood of several sites. There must be one."""
    return reduce(add, quadratics)


def find_least_deviance(sums: SiteSums) -> float:
    """Return about the deviance of a site under its own best coefficients."""
    own = sums.derivatives
    step, _ = Quadratic(0.0, own.score, own.information, _RIDGE * np.abs(own.information.diagonal())).maximize()
    return max(own.deviance - float(own.score @ step), math.ulp(own.deviance))
