"""Which cells of a table stay hidden if both of its margins are published.  PURE

A small cell is safe if some other table has the same visible cells, no negative ones, and at least `minCount` in that
cell. No subtraction then gives the cell, or any small sum that includes it.

The table is a network, in which rows flow from each group to each state, and from there to the total. Two tables with the
same group sizes differ by cycles. So each small cell is raised along the cycles that hide the fewest further cells.
"""

from __future__ import annotations

from typing import Final

import numpy as np

from ....tensors.tree import Block

# The costs of hiding a cell. They do not grow with its count, or the visible cells would bound the hidden ones.
_HIDDEN: Final = 1
_ZERO: Final = 1_000
_LARGE: Final = 10_000
_MISSING: Final = 5_000  # in addition, as the percentages of the group then become bounds
_TOTAL: Final = 1_000  # a factor
_MARGIN: Final = 2  # above the threshold, as in `suppress_counts`


def find_hidden(cells: Block, is_shown: Block, min_count: int) -> Block:
    """Return bool [1 + groups, states]: whether each state's total, and each cell, is hidden.

    cells: [groups, states]; the first state is "missing". Each group's size is public, and 0 or at least `min_count`.
    is_shown: [groups], whether a group has a column in the table.
    """
    table = np.vstack([cells.sum(axis=0), cells])
    is_small = (table > 0) & (table < min_count)
    hidden = is_small.copy()
    hidden[1:][~is_shown] = True
    # Zeros beside a small cell are hidden too, or "suppressed" would mean "not 0".
    hidden[:, 1:] |= (table[:, 1:] == 0) & is_small.any(axis=1, keepdims=True)
    hidden[:, is_small[0]] = True

    for line, state in np.argwhere(is_small).tolist():
        margins = [each for each in (table[line].sum(), table[0, state]) if each >= min_count]
        _raise_cell(table.copy(), hidden, (line, state), min(min_count + _MARGIN, *margins))
    return hidden


def _raise_cell(table: Block, hidden: Block, cell: tuple[int, int], target: int) -> None:
    """Change a table until a cell has the target count, and hide every cell that changes."""
    while table[cell] < target:
        signs = _find_cycle(table, hidden, cell)
        step = min(target - table[cell], table[signs < 0].min())
        table += step * signs
        hidden |= signs != 0


def _find_cycle(table: Block, hidden: Block, cell: tuple[int, int]) -> Block:
    """Return the cheapest change of -1, 0 or 1 to each cell that raises this one and keeps all sums consistent."""
    lines, states = table.shape
    costs = _price_cells(table, hidden)
    costs[cell] = np.inf
    # The change of a cell that the cycle crosses from its line to its state. A total moves with its groups' cells.
    direction = np.ones((lines, 1), np.int64)
    direction[0] = -1
    direction *= direction[cell[0], 0]

    edges = np.full((lines + states, lines + states), np.inf)
    edges[:lines, lines:] = np.where(table + direction >= 0, costs, np.inf)
    edges[lines:, :lines] = np.where(table - direction >= 0, costs, np.inf).T
    crossed = _find_path(edges, lines + cell[1], cell[0])
    signs: Block = direction * (crossed[:lines, lines:] - crossed[lines:, :lines].T)
    signs[cell] = 1
    return signs


def _price_cells(table: Block, hidden: Block) -> Block:
    costs = np.where(table > 0, _LARGE, _ZERO).astype(np.float64)
    costs[:, 0] += _MISSING
    costs -= np.indices(table.shape).sum(axis=0)  # the last in the job's order goes first
    costs[0] *= _TOTAL
    with_hidden: Block = np.where(hidden, _HIDDEN, costs)
    return with_hidden


def _find_path(edges: Block, start: int, end: int) -> Block:
    """Return 1 for each edge of a shortest path, by Bellman and Ford. edges: positive lengths [from, to]."""
    distances = np.full(len(edges), np.inf)
    distances[start] = 0
    while ((through := (distances[:, None] + edges).min(axis=0)) < distances).any():
        distances = np.minimum(distances, through)
    assert np.isfinite(distances[end]), "a cell can always grow up to its margins"

    crossed = np.zeros(edges.shape, np.int64)
    while end != start:
        previous = int(np.argmin(distances + edges[:, end]))
        crossed[previous, end] = 1
        end = previous
    return crossed
