"""A site's part in the table of the outcome by the model's categories, which `server.cells` checks.  PURE

A model can code a category in many ways: as 0 and 1, as -1 and 1, standardized, or in contrasts. So each column is split
at its mean, which separates any two values, and at 0, which separates the levels of a contrast. The rows above a split
form a *category* if their indicator is a combination of the model's columns.
"""

from __future__ import annotations

from typing import Final

import numpy as np

from ....tensors.tree import Block
from ..sums import Cells
from .design import Design, add_intercept

_TOLERANCE: Final = 0.01  # of a fitted indicator, which is 0 or 1


def count_cells(design: Design, centres: Block) -> Cells:
    """Return the counts of a site's rows. centres: the means over all sites."""
    splits = np.vstack([design.matrix > centres[: len(design.matrix), None], design.matrix > 0])
    is_category = _find_combinations(splits, add_intercept(design.matrix, centres))

    events = design.outcome
    is_countable = True
    if design.options.family == "Linear":
        events = design.outcome > centres[len(design.matrix)]
        is_countable = all(len(np.unique(design.outcome[side])) <= 1 for side in (events, ~events))

    columns = np.vstack([np.ones(design.rows), splits, events])
    is_vetoed = ~np.array([True, *is_category, is_countable])
    # The counts of other splits would tell the server more than the site's checked sums do. With pooled thresholds they
    # stay, as the total would otherwise describe only the smallest sites, at which every split is a category.
    if not design.options.is_pooled:
        columns[is_vetoed] = 0
    return Cells(vetoes=is_vetoed.astype(np.float64), counts=columns @ columns.T)


def _find_combinations(indicators: Block, columns: Block) -> list[bool]:
    """Return whether each indicator is a combination of the columns."""
    basis, _ = np.linalg.qr(columns.T)
    return [np.allclose(basis @ (each @ basis), each, rtol=0, atol=_TOLERANCE) for each in indicators]
