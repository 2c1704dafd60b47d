"""A site's table as the design matrix of a regression. No error quotes a value or a small count: it reaches the server."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import Any, Final

import numpy as np

from ....api.v1alpha1.workflows.regression import Predictor, RegressionOptions
from ....tensors.tree import Block
from ... import columns
from .. import families
from ..sums import Derivatives, Totals

CALL: Final = "fit_regression(): "
ROWS_PER_PARAMETER: Final = 3  # as DataSHIELD requires by default


@dataclass(frozen=True)
class Design:
    """The complete rows of a site, sorted, so that its sums do not depend on the order of its table.

    matrix: [columns, rows], without the intercept. incomplete: number of further rows.
    """

    outcome: Block
    exposure: Block
    matrix: Block
    incomplete: int

    @cached_property
    def digest(self) -> bytes:
        """A digest of all values."""
        return hashlib.sha256(self.outcome.tobytes() + self.exposure.tobytes() + self.matrix.tobytes()).digest()

    def add_up(self) -> Totals:
        """Return the totals of the rows."""
        outcome, exposure = float(self.outcome.sum()), float(self.exposure.sum())
        return Totals(len(self.outcome), self.incomplete, outcome, exposure, self.matrix.sum(axis=1))

    def differentiate(self, options: RegressionOptions, centres: Block, coefficients: Block) -> Derivatives:
        """Return the sums at some coefficients, the first of which is this site's intercept."""
        x = np.vstack([np.ones_like(self.outcome), self.matrix - centres[:, None]])
        # Without BLAS, whose sums depend on its threads: under masks, a restarted site must repeat its very answer.
        predictor = np.einsum("i,in->n", coefficients, x) + np.log(self.exposure)
        terms = families.evaluate(options.family, self.outcome, predictor)
        information = np.zeros((len(x), len(x)))
        for at, column in enumerate(x):
            weighted = terms.weight * column
            information[at, at:] = information[at:, at] = [(weighted * other).sum() for other in x[at:]]
        return Derivatives(float(terms.deviance.sum()), (x * terms.residual).sum(axis=1), information)


def read_design(table: Any, options: RegressionOptions) -> Design:
    """Return the rows that have all values. Raises ValueError if they are unusable, or if sums would disclose them."""
    named = columns.by_name(table, f"{CALL}the table")
    for name in options.columns:
        if name not in named:
            raise ValueError(f"{CALL}the table has no column {name!r}, which spec.workflow.options names")

    outcome = _read_numbers(named, options.outcome)
    exposure = _read_numbers(named, options.exposure) if options.exposure else np.ones_like(outcome)
    read = [outcome, exposure, *(_read_predictor(named, predictor) for predictor in options.predictors)]
    if len({len(values) for values in read}) > 1:
        raise ValueError(f"{CALL}the columns have different numbers of rows")
    names = [options.outcome, options.exposure, *(predictor.name for predictor in options.predictors)]
    for label, values in zip(names, read, strict=True):
        if len(values) and np.isnan(values).all():
            raise ValueError(f"{CALL}the column {label!r} has no values, so no row is complete; fill it, or drop it")

    rows = np.array(read)
    complete = rows[:, ~np.isnan(rows).any(axis=0)]
    outcome, exposure, *predictors = np.ascontiguousarray(complete[:, np.lexsort(complete)])
    _check_outcome(outcome, exposure, options)
    _check_disclosure(outcome, exposure, predictors, options)
    matrix = np.vstack([_expand(*pair) for pair in zip(predictors, options.predictors, strict=True)])
    return Design(outcome, exposure, matrix, rows.shape[1] - len(outcome))


def _read_numbers(named: Mapping[str, Any], name: str) -> Block:
    return columns.plain_numbers(named[name], f"{CALL}the column {name!r}")


def _read_predictor(named: Mapping[str, Any], predictor: Predictor) -> Block:
    """Return a column's numbers, or the positions of its categories; NaN where a value is missing."""
    what = f"{CALL}the column {predictor.name!r}"
    if predictor.categories:
        return columns.encode_categories(named[predictor.name], predictor.categories, what)
    return columns.plain_numbers(named[predictor.name], what, columns.LIST_CATEGORIES)


def _expand(values: Block, predictor: Predictor) -> Block:
    """Return a predictor's columns of the design matrix: an indicator for each category but the first."""
    if not predictor.categories:
        return values[None]
    return np.array([values == position for position in range(1, len(predictor.categories))], np.float64)


def _check_outcome(outcome: Block, exposure: Block, options: RegressionOptions) -> None:
    what = f"{CALL}the outcome {options.outcome!r}"
    if options.family == "Logistic" and not np.isin(outcome, (0, 1)).all():
        raise ValueError(f"{what} has other values than 0 and 1; map it to these")
    if options.family == "Poisson" and ((outcome < 0) | (outcome % 1 != 0)).any():
        raise ValueError(f"{what} has values that are no counts; for a rate, pass the count and set exposure")
    if (exposure <= 0).any():
        raise ValueError(f"{CALL}the exposure {options.exposure!r} has values of 0 or less; drop those rows")


def _check_disclosure(outcome: Block, exposure: Block, predictors: list[Block], options: RegressionOptions) -> None:
    least = ROWS_PER_PARAMETER * options.shared_parameters
    if len(outcome) < least:
        what = f"this site has fewer than {least} complete rows for {options.shared_parameters} coefficients"
        raise ValueError(f"{CALL}{what}, so its sums could disclose them; use fewer predictors")

    _check_groups(outcome, Predictor(name=options.outcome), options.min_category_rows)
    for values, predictor in zip(predictors, options.predictors, strict=True):
        _check_groups(values, predictor, options.min_category_rows)
    if options.exposure:  # it weights the sums, and the totals are the same sums without weights
        _check_groups(exposure, Predictor(name=options.exposure), options.min_category_rows)


def _check_groups(values: Block, column: Predictor, least: int) -> None:
    """Raise ValueError if only a few rows stand out in a column: its sums would be the values of those rows."""
    counts = np.unique(values, return_counts=True)[1]
    smallest_group = counts.min() if column.categories else len(values) - counts.max()
    if 0 < smallest_group < least:
        what = f"the column {column.name!r} sets fewer than {least} rows apart"
        remedy = "merge its categories, or drop it" if column.categories else "drop those rows, or the column"
        raise ValueError(f"{CALL}{what}, so its sums could disclose them; {remedy}")
