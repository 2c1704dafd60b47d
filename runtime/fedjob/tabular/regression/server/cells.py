"""Small cells in the table of the outcome by the model's categories.  PURE

No combination of columns isolates the only event among 46 married patients, so `leverage` passes it. But the coefficient
of such a category and its standard error give the number of its events.

`site.cells` finds the categories. A *cell* is a set of rows whose indicator is a combination of theirs. The number of rows
that two categories share shows whether one lies within the other.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Sequence
from typing import Final

import numpy as np

from ....api.v1alpha1.workflows.regression import RegressionOptions
from ....tensors.tree import Block
from ..sums import Cells

_PASSES: Final = 4


def find_small_cell(cells: Cells, terms: Sequence[str], options: RegressionOptions) -> list[str]:
    """Return the terms of a cell with too few events, or too few rows without one; none if there is no such cell."""
    if cells.vetoes[-1]:
        return []
    categories = _select_categories(cells)
    shared = cells.counts[np.ix_(categories, categories)]
    has_two_outcomes = options.family != "Cox" and cells.counts[-1, -1] == cells.counts[0, -1]

    for cell in itertools.chain(_list_finest_cells(shared), _list_crossed_cells(shared)):
        events = cell @ cells.counts[categories, -1]
        others = cell @ shared[0] - events if has_two_outcomes else 0
        if 0 < events < options.strictest_count or 0 < others < options.strictest_count:
            columns = {(at - 1) % len(terms) for at in categories[cell != 0] if at}
            return [terms[at] for at in sorted(columns)]
    return []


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
