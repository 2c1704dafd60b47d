"""A site's part in the table of the outcome by the model's categories, which `server.cells` checks.  PURE

A model can code a category in many ways: as 0 and 1, as -1 and 1, standardized, or in contrasts. So each column is split
at its mean, which separates any two values, and at 0, which separates the levels of a contrast. The rows above a split
form a *category* if their indicator is a combination of the model's columns.

The server combines the categories into *cells*, and asks twice: for each cell's sums, and then for its contributors.

Any other column may be a *dose*, whose product with the outcome rests on the rows in which it differs from
the value of the untreated. That is 0 or, as in a centered dose, the most frequent value.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

import numpy as np

from ....tensors.tree import Block
from ..sums import Cells
from ..tasks import Request
from .design import Design, add_intercept

_TOLERANCE: Final = 0.01  # of a fitted indicator, which is 0 or 1
_ROUNDING: Final = 1e-11  # relative difference of two values that count as equal
_NEGLIGIBLE: Final = 1e-3  # a weight, as a share of the mean in its cell


def count_cells(design: Design, centres: Block) -> Cells:
    """Return the counts of the rows that affect the fit. centres: the means over all sites."""
    categories, is_category = _split_columns(design, centres)

    outcome = design.outcome[design.is_informative]
    events = outcome
    is_countable = True
    if design.options.family == "Cox":
        events = design.is_compared_event[design.is_informative]
    elif design.options.family == "Linear":
        events = outcome > centres[len(design.matrix)]
        is_countable = all(len(np.unique(outcome[side])) <= 1 for side in (events, ~events))

    columns = np.vstack([categories, events])
    is_vetoed = ~np.append(is_category, is_countable)
    # The counts of other splits would tell the server more than the site's checked sums do. With pooled thresholds they
    # stay, as the total would otherwise describe only the smallest sites, at which every split is a category.
    if not design.options.is_pooled:
        columns[is_vetoed] = 0
    return Cells(is_vetoed.astype(np.float64), columns @ columns.T, _count_dose_contributors(design, centres))


def add_up_cells(design: Design, request: Request) -> Block:
    """Return [cells, 4]: the rows that contribute to each cell, and the sums of their outcomes, weights and exposures."""
    sums = []
    for members in _select_members(design, request):
        weight = design.weights[members].sum()
        magnitude = 2 ** np.ceil(np.log2(weight)) if weight else 0  # the exact sum could give one row's weight
        sums.append(
            [members.sum(), design.response[members].sum(), magnitude, _select_exposures(design, members).sum()]
        )
    return np.array(sums, np.float64)


def count_contributors(design: Design, request: Request) -> Block:
    """Return [cells, 3, 3]: how many rows differ from the usual outcome if that is below, at or above the cell's mean.

    The first three numbers count all rows, the next only those whose weight is not negligible, and the last compare
    exposures instead. The usual value of all sites is unknown here. Each site assumes its own on each side, so the least
    of the three totals is a lower bound.
    """
    counts = []
    for members, (mean, weight, exposure) in zip(_select_members(design, request), request.cell_means, strict=True):
        has_weight = design.weights >= _NEGLIGIBLE * weight
        outcomes = [_count_differing_outcomes(design, rows, mean) for rows in (members, members & has_weight)]
        counts.append([*outcomes, _count_differing_by_side(_select_exposures(design, members), exposure)])
    return np.array(counts, np.float64)


def _count_dose_contributors(design: Design, centres: Block) -> Block:
    """Return [columns, 2, 2, 3]: counts as in `count_contributors`, among the rows that differ from each `_list_baselines`.

    The mean of these rows would tell the server more than the site's checked sums do, so the sides are those of 0, and
    of 1 or a linear model's mean outcome. Counts stop at the threshold for the same reason.
    """
    options = design.options
    contributes = design.is_informative
    if options.family == "Cox":
        contributes = design.is_compared_event
    centre = centres[len(design.matrix)] if options.family == "Linear" else 1
    counts = []
    for column in design.matrix:
        baselines = _list_baselines(column)
        doses = {baseline: contributes & (column != baseline) for baseline in baselines}
        counted = {
            baseline: [_count_differing_outcomes(design, rows, middle) for middle in (0, centre)]
            for baseline, rows in doses.items()
        }
        counts.append([counted[baseline] for baseline in baselines])
    capped: Block = np.minimum(np.array(counts, np.float64), options.strictest_count)
    return capped.reshape(-1, 2, 2, 3)


def _list_baselines(column: Block) -> tuple[float, float]:
    """Return the values that the untreated may have in a column: 0, and the site's most frequent value."""
    values, counts = np.unique(column, return_counts=True)
    return 0, (values[counts.argmax()] if len(values) else 0)


def _select_exposures(design: Design, members: Block) -> Block:
    """Return the weighted exposures whose sum follows from a cell's estimate and variance; none in a Cox model."""
    return np.zeros(0) if design.options.family == "Cox" else design.weighted_exposure[members]


def _count_differing_outcomes(design: Design, rows: Block, middle: float) -> list[int]:
    if design.options.family == "Cox":  # the estimate does not give the number of censored rows
        return [int(design.outcome[rows].sum())] * 3
    return _count_differing_by_side(design.response[rows], middle, np.abs(design.outcome[rows]).max(initial=0))


def _count_differing_by_side(values: Block, middle: float, magnitude: float = 0) -> list[int]:
    """Return a count for each side of the middle. magnitude: of the numbers whose rounding errors the values have."""
    scale = max(np.abs(values).max(initial=0), abs(middle), magnitude) or 1
    deviations, counts = np.unique(np.round((values - middle) / (_ROUNDING * scale)), return_counts=True)
    sides = [deviations < 0, deviations == 0, deviations > 0]
    return [len(values) - int(counts[side].max(initial=0)) for side in sides]


def _select_members(design: Design, request: Request) -> Iterator[Block]:
    """Yield, for each cell, whether each row contributes to its estimate."""
    options = design.options
    has_own_intercept = options.family == "Cox" or options.site_effects or request.within_sites
    categories, is_category = _split_columns(design, np.array(request.centres))
    categories[~is_category] = 0  # other splits would let the server select any rows
    for cell in request.cells:
        members = np.zeros(design.rows, bool)
        members[design.is_informative] = sum(factor * categories[at] for at, factor in cell) == 1
        yield _keep_compared(design, members) if has_own_intercept else members


def _keep_compared(design: Design, members: Block) -> Block:
    """Return the members that a fit within sites compares with other rows. In a Cox model, those must be at risk."""
    others = design.is_informative & ~members
    if design.has_one_outcome or not others.any():
        return np.zeros_like(members)
    compared: Block = members & ((design.ranks <= design.ranks[others].max()) | (design.outcome == 0))
    return compared


def _split_columns(design: Design, centres: Block) -> tuple[Block, Block]:
    """Return the indicators of everyone and of each split, in the rows that affect the fit, and which are categories."""
    matrix = design.keep_informative(design.matrix)
    splits = np.vstack([np.ones(matrix.shape[1]), matrix > centres[: len(matrix), None], matrix > 0])
    return splits, _find_combinations(splits, add_intercept(matrix, centres))


def _find_combinations(indicators: Block, columns: Block) -> Block:
    """Return whether each indicator is a combination of the columns."""
    basis, _ = np.linalg.qr(columns.T)
    errors = (indicators @ basis) @ basis.T
    errors -= indicators
    is_combination: Block = np.abs(errors, out=errors).max(axis=1, initial=0) <= _TOLERANCE
    return is_combination
