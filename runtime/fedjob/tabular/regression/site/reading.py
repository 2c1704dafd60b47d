"""A site's table as the design of a regression. No error quotes a value or a small count: it reaches the server."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

import numpy as np

from ....api.v1alpha1.workflows.regression import Predictor, RegressionOptions
from ....tensors.tree import Block
from ... import columns
from .design import Design
from .missing_by_outcome import find_missing_by_outcome
from .terms import MakeTerms, compute_terms

_LARGEST_OFFSET: Final = 50.0  # on a logarithmic scale
_TIED: Final = 1e-10  # relative difference of two times
_LIST_OUTCOMES: Final = "list its two values in spec.workflow.options.outcomeCategories, the event last"


def read_design(table: Any, make_terms: MakeTerms | None, options: RegressionOptions) -> Design:
    """Return the rows that have all values. Raises ValueError if they are unusable."""
    named = columns.by_name(table, "the table")
    for name in options.columns:
        if name not in named:
            raise ValueError(f"the table has no column {name!r}, which spec.workflow.options names")
    terms = compute_terms(table, make_terms, options)

    outcome = _read_outcome(named[options.outcome], options)
    read = [(options.outcome, outcome)]
    for label, neutral in ((options.exposure, 1), (options.weights, 1), (options.offset, 0), (options.time, 0)):
        values = _read_numbers(named, label) if label else np.full_like(outcome, neutral)
        read.append((label or "", values))
    read += [(each.name, _read_predictor(named, each)) for each in options.predictors]
    read += terms.columns.items()
    _check_columns(read, options)

    rows = np.array([values for _, values in read])
    is_complete = ~np.isnan(rows).any(axis=0)
    has_weight = rows[2] != 0  # a row without weight must not count towards any threshold
    kept = np.flatnonzero(is_complete & has_weight)
    outcome, exposure, weights, offset, time, *predictors = rows.take(_sort_rows(rows, kept), axis=1)
    if (time < 0).any():
        raise ValueError(f"the time {options.time!r} has negative values; correct them")
    declared = map(_expand, predictors, options.predictors, strict=False)  # the columns of terms follow
    design = Design(
        options=options,
        outcome=outcome,
        matrix=np.vstack([*declared, *predictors[len(options.predictors) :]]),
        exposure=exposure,
        weights=weights,
        offset=offset,
        ranks=_rank_times(time),
        incomplete=rows.shape[1] - len(outcome),
        script_terms=tuple(terms.columns),
        encoding=terms.encoding,
        defects=tuple(find_missing_by_outcome(dict(read), options)),
    )
    _check_values(design)
    return design


def _read_outcome(column: Any, options: RegressionOptions) -> Block:
    what = f"the column {options.outcome!r}"
    if options.outcome_categories:
        return columns.encode_categories(column, options.outcome_categories, what)
    try:
        return columns.plain_numbers(column, what, f", or {_LIST_OUTCOMES}" if options.has_binary_outcome else "")
    except ValueError:
        if (answers := columns.read_yes_or_no(column, what)) is None:
            raise
        return answers


def _read_numbers(named: Mapping[str, Any], name: str) -> Block:
    return columns.plain_numbers(named[name], f"the column {name!r}")


def _read_predictor(named: Mapping[str, Any], predictor: Predictor) -> Block:
    """Return a column's numbers, or the positions of its categories; NaN where a value is missing."""
    what = f"the column {predictor.name!r}"
    if predictor.categories:
        return columns.encode_categories(named[predictor.name], predictor.categories, what)
    return columns.plain_numbers(named[predictor.name], what, columns.LIST_CATEGORIES)


def _sort_rows(rows: Block, positions: Block) -> Block:
    """Return some rows' positions in the order of `numpy.lexsort`. It reads no more columns than tell the rows apart."""
    ranks = np.zeros(len(positions), np.int64)
    for column in rows[::-1]:
        values, own_ranks = np.unique(column[positions], return_inverse=True)
        distinct, ranks = np.unique(ranks * len(values) + own_ranks, return_inverse=True)
        if len(distinct) == len(positions):
            break
    return positions.take(np.argsort(ranks, kind="stable"))


def _expand(values: Block, predictor: Predictor) -> Block:
    """Return a predictor's columns of the design matrix: an indicator for each category but the first."""
    if not predictor.categories:
        return values[None]
    return np.array([values == position for position in range(1, len(predictor.categories))], np.float64)


def _rank_times(times: Block) -> Block:
    """Return the rank of each time. Times that differ only by rounding, as differences of ages do, are tied."""
    distinct, positions = np.unique(times, return_inverse=True)
    is_later = np.diff(distinct, prepend=-np.inf) > _TIED * distinct
    ranks: Block = is_later.cumsum(dtype=np.float64)[positions]
    return ranks


def _check_columns(read: Sequence[tuple[str, Block]], options: RegressionOptions) -> None:
    if len({len(values) for _, values in read}) > 1:
        raise ValueError("the columns have different numbers of rows")
    if options.is_pooled:  # a small site may lack a value in all its rows, and the server warns of that
        return
    for name, values in read:
        if len(values) and np.isnan(values).all():
            raise ValueError(f"the column {name!r} has no values, so no row is complete; check the table's export")


def _check_values(design: Design) -> None:
    options = design.options
    outcome = design.outcome
    what = f"the outcome {options.outcome!r}"
    if options.has_binary_outcome and not np.isin(outcome, (0, 1)).all():
        raise ValueError(f"{what} has other values than 0 and 1; map it to these, or {_LIST_OUTCOMES}")
    if options.family == "Poisson" and ((outcome < 0) | (outcome % 1 != 0)).any():
        raise ValueError(f"{what} has values that are no counts; for a rate, pass the count and set exposure")
    if (design.exposure <= 0).any():
        raise ValueError(f"the exposure {options.exposure!r} has values of 0 or less; give each row its time at risk")
    if (design.weights < 0).any():
        raise ValueError(f"the weights {options.weights!r} have negative values; correct them")
    if options.standard_errors is None and (design.weights > 1).any() and not (design.weights % 1).any():
        fix = "set standardErrors to Model if they count patients, or to Robust if they are sampling weights"
        raise ValueError(f"the weights {options.weights!r} are whole numbers, which have two meanings; {fix}")
    if options.family != "Linear" and (np.abs(design.offset) > _LARGEST_OFFSET).any():
        raise ValueError(f"the offset {options.offset!r} has values beyond ±{_LARGEST_OFFSET:g}; pass its logarithm")
