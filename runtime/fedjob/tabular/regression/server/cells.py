"""Small cells in the table of the outcome by the model's categories.  PURE

No combination of columns isolates the only event among 46 married patients, so `leverage` passes it. But the coefficient
of such a category and its standard error give the number of its events.

`site.cells` finds the categories. A *cell* is a set of rows whose indicator is a combination of theirs. The number of rows
that two categories share shows whether one lies within the other. Each cell must pass the rule of
`small_groups`, among the rows that contribute to its estimate. So must its exposures, as the events and the rate give
their sum, and the outcomes of the rows that have a dose.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final

import numpy as np

from ....api.v1alpha1.workflows.regression import RegressionOptions
from ....base.text.formatting import names_text
from ....tensors.tree import Block
from ...small_groups import is_small, is_small_group
from ...sums.cohort import Cohort
from ..sums import Cells
from ..tasks import Cell, Request
from .sample import Sample

_PASSES: Final = 4


def explain_small_group(
    cohort: Cohort, sample: Sample, table: Cells, options: RegressionOptions, *, within_sites: bool = False
) -> str:
    """Return which estimate rests on too few rows, as a clause, or "". Raises BeginAgain and JobFailed.

    table: of the sites in the fit. within_sites: whether that fit is the estimate within sites.
    """
    sets_apart = f"sets fewer than {options.strictest_count} rows of all sites apart"
    if found := _find_small_cell(cohort, sample, table, options, within_sites=within_sites):
        cell, column = found
        return f"within {describe_cell(cell, sample.terms, options)}, {column} {sets_apart}"
    if rows := _find_small_dose(table, sample.terms, options.strictest_count):
        return f"where {rows}, {options.outcome!r} {sets_apart}"
    return ""


def _find_small_cell(
    cohort: Cohort, sample: Sample, table: Cells, options: RegressionOptions, *, within_sites: bool
) -> tuple[Cell, str] | None:
    """Return a cell that fails the rule, and the column in which it does as a noun phrase."""
    cells = list_cells(table)
    if not cells:
        return None
    request = Request(subject="Cells", centres=tuple(sample.centres.tolist()), cells=cells, within_sites=within_sites)
    sums = cohort.add_up(request.encode(), 4 * len(cells)).total.reshape(-1, 4)
    sizes = sums[:, 0]
    means = sums[:, 1:] / np.maximum(sizes, 1)[:, None]

    request = replace(request, subject="Contributors", cell_means=tuple(map(tuple, means.tolist())))
    counts = cohort.add_up(request.encode(), 9 * len(cells)).total.reshape(-1, 3, 3).min(axis=2)
    for cell, rows, (differing, with_weight, exposures) in zip(cells, sizes, counts, strict=True):
        contributors = max(with_weight, 1) if differing else 0  # a negligible weight still shows in a standard error
        if is_small_group(rows, contributors, options.strictest_count):
            return cell, repr(options.outcome)
        if is_small(exposures, options.strictest_count):
            return cell, _describe_exposure(options)
    return None


def _describe_exposure(options: RegressionOptions) -> str:
    """Return `Design.weighted_exposure` as a noun phrase."""
    offset = options.offset if options.family == "Poisson" else None
    return " with ".join(repr(name) for name in (options.exposure, offset, options.weights) if name)


def _find_small_dose(table: Cells, terms: Sequence[str], min_count: int) -> str:
    """Return the rows of a dose among which too few outcomes differ, as a clause; or ""."""
    is_dose = table.vetoes[1 : 1 + len(terms)] > 0
    contributors = table.dose_contributors.min(axis=3).max(axis=2)  # the better of two lower bounds
    for at in np.flatnonzero(is_dose).tolist():
        for count, baseline in zip(contributors[at], ("0", "its most frequent value"), strict=True):
            if is_small(count, min_count):
                return f"{terms[at]!r} is not {baseline}"
    return ""


def list_cells(table: Cells) -> tuple[Cell, ...]:
    """Return the distinct cells that have rows."""
    categories = _select_categories(table)
    shared = table.counts[np.ix_(categories, categories)]
    cells = []
    for factors in itertools.chain(_list_finest_cells(shared), _list_crossed_cells(shared)):
        if factors @ shared[0]:
            used = factors != 0
            cells.append(tuple(zip(categories[used].tolist(), factors[used].tolist(), strict=True)))
    return tuple(dict.fromkeys(cells))


def describe_cell(cell: Cell, terms: Sequence[str], options: RegressionOptions) -> str:
    """Return a cell as a noun phrase. The rows without any of a predictor's terms are its reference."""
    factors = {terms[(at - 1) % len(terms)]: factor for at, factor in cell if at}
    for predictor in options.predictors:
        if not predictor.categories:
            continue
        if factors == dict.fromkeys(predictor.terms, -1):
            reference = f"{predictor.name}={predictor.categories[0]}"
            return f"the category {reference!r}"
        for term in predictor.terms:
            if factors == {term: 1}:
                return f"the category {term!r}"
    return f"a category of {names_text([repr(term) for term in terms if term in factors], 6)}"


def _select_categories(cells: Cells) -> Block:
    """Return the positions of everyone and of each category that divides the rows in a new way."""
    counts = cells.counts
    selected = [0]
    for at in np.flatnonzero(cells.vetoes[:-1] == 0):
        differing_rows = counts[at, at] + counts.diagonal()[selected] - 2 * counts[at, selected]
        if not np.isin(differing_rows, [0, counts[0, 0]]).any():
            selected.append(int(at))
    return np.array(selected)


def _list_finest_cells(shared: Block) -> list[Block]:
    """Return cells as combinations of categories. shared: the rows of each two categories; the first is everyone."""
    everyone, *categories = np.eye(len(shared))
    cells = [*categories, *(everyone - category for category in categories)]
    # A remainder may lie within a smaller cell, so one pass does not suffice.
    for _ in range(_PASSES):
        cells.sort(key=lambda cell: float(cell @ shared[0]))
        for at, cell in enumerate(cells):
            cells[at] = _remove_nested(cell, cells[:at], shared)
    return cells


def _remove_nested(cell: Block, others: Sequence[Block], shared: Block) -> Block:
    """Return a cell without the others that lie within it, such as a category without its interactions."""
    overlaps = shared @ cell
    for other in others:
        if other @ overlaps == other @ shared[0]:
            cell = cell - other
            overlaps = shared @ cell
    return cell


def _list_crossed_cells(shared: Block) -> Iterator[Block]:
    """Yield the four cells of two categories if a third is the product of their signs, as with codes of -1 and 1."""
    signs = 2 * np.eye(len(shared))
    signs[:, 0] -= 1
    products = signs @ shared @ signs.T
    for first, second in itertools.combinations(range(1, len(shared)), 2):
        expected = products[[first, 0, 0], [second, second, first]]
        for direction in (1, -1):
            is_product = (direction * products[second + 1 :, [0, first, second]] == expected).all(axis=1)
            for third in direction * signs[second + 1 :][is_product]:
                for a, b in itertools.product((1, -1), repeat=2):
                    yield (signs[0] + a * signs[first] + b * signs[second] + a * b * third) / 4
