"""Newton's method for the maximum of the likelihood, and the reasons why there may be none.  PURE"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np

from ....base.text.formatting import names_text
from ....errors import JobFailed
from ....tensors.tree import Block
from ..sums import OUT_OF_RANGE, Derivatives

# The share of a column's variance that the columns before it must leave unexplained. Below it, rounding would reach
# the seventh digit of a standard error.
_LEAST_UNEXPLAINED: Final = 1e-9
_LEAST_INFORMATION: Final = 1e-9  # in the direction of a step, as a share of that at the start
_CONVERGED: Final = 1e-16  # squared length of a step, in standard errors
_ROUNDING: Final = 1e-26  # the same, relative to the coefficients
_NEAR: Final = 1e-2  # after a step as short as this, only rounding can raise the deviance


@dataclass(frozen=True)
class Problem:
    """A likelihood. terms: the names of its coefficients, any intercept first.

    differentiate: takes the iteration, from 1, and the coefficients.
    residual_freedom: for a family that estimates its dispersion; else None.
    """

    terms: Sequence[str]
    differentiate: Callable[[int, Block], Derivatives]
    residual_freedom: float | None
    has_intercept: bool


@dataclass(frozen=True)
class Maximum:
    """The estimates. inverse: of the information; times the dispersion, it is their covariance."""

    coefficients: Block
    inverse: Block
    dispersion: float
    deviance: float
    iterations: int


def maximize(problem: Problem, start: Block, most_iterations: int) -> Maximum:
    """Return the maximum of a likelihood. Raises JobFailed: Collinearity, Separation or NotConverged."""
    coefficients = start
    here = problem.differentiate(1, coefficients)
    first_information = here.information
    _check_rank(first_information, problem)

    iteration = 1
    while True:
        inverse = _invert(here.information)
        step = inverse @ here.score
        length = float(step @ here.information @ step)
        dispersion = 1.0 if problem.residual_freedom is None else here.deviance / problem.residual_freedom
        _check_separation(step, length, first_information, problem)
        if length <= _CONVERGED * dispersion + _ROUNDING * (coefficients**2 @ here.information.diagonal()):
            return Maximum(coefficients + step, inverse, dispersion, here.deviance, iteration)

        while True:
            if iteration == most_iterations:
                raise _describe_slow_fit(iteration)
            iteration += 1
            there = problem.differentiate(iteration, coefficients + step)
            is_near = length < _NEAR * dispersion and there.deviance < OUT_OF_RANGE
            if there.deviance <= here.deviance or is_near:
                break
            step = step / 2
        coefficients, here = coefficients + step, there


def _invert(information: Block) -> Block:
    """Invert at a unit diagonal, so that the units of the columns do not matter."""
    scale = np.sqrt(information.diagonal())
    scales = np.outer(scale, scale)
    try:
        with np.errstate(divide="raise", invalid="raise"):
            inverse_root = np.linalg.inv(np.linalg.cholesky(information / scales))
    except np.linalg.LinAlgError, FloatingPointError:  # it had full rank at the start, so weights have vanished
        raise _describe_separation("the predictors") from None
    inverse: Block = inverse_root.T @ inverse_root / scales
    return inverse


def _check_rank(information: Block, problem: Problem) -> None:
    """Raise JobFailed for the first column that follows from those before it."""
    scale = np.sqrt(np.where(information.diagonal() > 0, information.diagonal(), 1))
    correlation = information / np.outer(scale, scale)
    terms = problem.terms
    first = int(problem.has_intercept)
    for at in range(first, len(terms)):
        shares = np.linalg.solve(correlation[:at, :at], correlation[:at, at])
        if correlation[at, at] - shares @ correlation[:at, at] >= _LEAST_UNEXPLAINED:
            continue
        partners = [terms[other] for other in range(first, at) if abs(shares[other]) > 1e-4]
        raise _describe_collinearity(terms[at], partners, problem)


def _check_separation(step: Block, length: float, first_information: Block, problem: Problem) -> None:
    """Raise JobFailed if a step moves only rows that are already predicted perfectly: it would never end."""
    if length >= _LEAST_INFORMATION * (step @ first_information @ step):
        return
    first = int(problem.has_intercept)
    moves = np.abs(step[first:]) * np.sqrt(first_information.diagonal()[first:])
    growing = [term for term, move in zip(problem.terms[first:], moves, strict=True) if move > 1e-3 * moves.max()]
    raise _describe_separation(names_text(growing, 8))


def _describe_collinearity(term: str, partners: Sequence[str], problem: Problem) -> JobFailed:
    what = "is the same in all rows" if problem.has_intercept else "is the same in all rows at risk of each site"
    remedy = "drop or merge a term"
    if partners:
        what = f"is a linear combination of {names_text(partners, 8)}"
        remedy += ", choose a reference category that has rows, or centre a column before taking its powers"
    return JobFailed("Collinearity", f"{term} {what}, so its effect cannot be estimated; {remedy}")


def _describe_separation(terms: str) -> JobFailed:
    what = f"the outcome of some rows is predicted perfectly by {terms}, so no finite estimate exists"
    return JobFailed("Separation", f"{what}; remove a predictor, merge categories, or correct extreme values")


def _describe_slow_fit(iterations: int) -> JobFailed:
    remedy = "raise spec.workflow.options.maxIterations, or look for extreme values"
    return JobFailed("NotConverged", f"the fit has not converged in {iterations} iterations; {remedy}")
