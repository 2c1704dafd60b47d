"""Small cells in the table of the outcome by the model's categories.  PURE

No combination of columns isolates the only event among 46 married patients, so `leverage` passes it. But the coefficient
of such a category and its standard error give the number of its events.

An indicator is a column of two adjacent whole numbers, and a cell a set of rows whose indicator is a combination of these
columns. The sums of products count the rows that two indicators share, and so show whether one lies within the other.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import numpy as np

from ....api.v1alpha1.workflows.regression import RegressionOptions
from ....tensors.tree import Block

_ROUNDING: Final = 1e-5  # of a count


def find_small_cell(products: Block, centres: Block, terms: Sequence[str], options: RegressionOptions) -> list[str]:
    """Return the terms of a cell with too few events, or too few rows without one; none if there is no such cell.

    products, centres: as in the `Survey` of a model that is not Cox's.
    """
    outcome = 1 + len(terms)
    lowest = np.floor(centres + products[0, 1:] / products[0, 0])
    if options.family == "Poisson":
        lowest[len(terms)] = 0
    counts = _move_origins(products, lowest - centres)
    is_indicator = (np.abs(counts.diagonal() - counts[0]) < _ROUNDING) & (counts[0] > 1 - _ROUNDING)
    if not (is_indicator[outcome] or options.family == "Poisson"):
        return []

    columns = np.flatnonzero(is_indicator[:outcome])
    counts = counts.round()
    for cell in _list_cells(counts[np.ix_(columns, columns)]):
        events = cell @ counts[columns, outcome]
        others = cell @ counts[columns, 0] - events if is_indicator[outcome] else 0
        if 0 < events < options.strictest_count or 0 < others < options.strictest_count:
            return [terms[at - 1] for at in columns[cell != 0] if at]
    return []


def _move_origins(products: Block, origins: Block) -> Block:
    """Return the sums of products after a number is subtracted from each column but the intercept."""
    change = np.eye(len(products))
    change[1:, 0] = -origins
    moved: Block = change @ products @ change.T
    return moved


def _list_cells(shared: Block) -> list[Block]:
    """Return the finest cells as combinations. shared: the rows of each two indicators, the first of which is all 1."""
    everyone, *indicators = np.eye(len(shared))
    cells: list[Block] = []
    for at in np.argsort(shared.diagonal()[1:], kind="stable"):
        cells.append(_remove_nested(indicators[at], cells, shared))
    return cells + [_remove_nested(everyone - indicator, cells, shared) for indicator in indicators]


def _remove_nested(cell: Block, others: Sequence[Block], shared: Block) -> Block:
    """Return a cell without the others that lie within it, such as a category without its interactions."""
    overlaps = shared @ cell
    for other in others:
        if other @ overlaps == other @ shared[0]:
            cell = cell - other
            overlaps = shared @ cell
    return cell
