"""The mistakes that a site can find in its own columns.  PURE"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from ....tensors.tree import Block
from ... import own_comparison, placeholders
from .design import Design


def find_mistakes(design: Design, pooled: Sequence[own_comparison.Pooled]) -> Block:
    """Return [rows, columns]. The first row says whether each column has a marker for missing values, such as -999.

    pooled: the moments of each column, for rows with the site's votes. Without them, the server compares the sites, and a
    second row says whether a column may have a marker such as 0.
    """
    columns = list(design.stack_columns())
    markers = [_has_marker(values, design) for values in columns]
    min_count = design.options.strictest_count
    if pooled:
        further = own_comparison.vote(columns, pooled, min_count)
    else:
        further = np.array([placeholders.may_have_low_marker(values, min_count) for values in columns])
    found = np.vstack([markers, further]).astype(np.float64)
    for at, role in enumerate(design.options.further_columns, len(design.matrix)):
        if role == "weights":  # sampling fractions differ between sites by design
            found[:, at] = 0
    return found


def _has_marker(values: Block, design: Design) -> bool:
    """Return whether a column has a marker, unless the model has an indicator of those rows, which absorbs it."""
    min_count = design.options.strictest_count
    if not placeholders.has_certain_marker(values, min_count):
        return False
    is_marked = values == float(placeholders.find_marker(values, min_count))
    return not any((column == is_marked).all() or (column == ~is_marked).all() for column in design.matrix)
