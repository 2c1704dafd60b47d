"""Which groups of rows give a small group when they are added to and subtracted from others.  PURE

A site has only each group's histogram. If a group nearly equals a sum or difference of others, so does its histogram,
and least squares finds the coefficients. Unrelated groups of similar sizes differ in many bins, in both directions.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

import numpy as np

from .sums import Floats, Integers

# A script may score a subgroup's rows again, in other batches or with 16 bits, which moves some to adjacent bins.
_MERGED_BINS: Final = (1, 8, 64)
_MOVED_SHARE: Final = 0.04
_DISTINCT_BINS: Final = 32  # that tell the rows of a few groups apart


def find_revealing(histograms: Integers, min_count: int) -> set[int]:
    """Return the groups that give fewer rows than `min_count` with the earlier ones. histograms: the largest first."""
    revealing: set[int] = set()
    for width in _MERGED_BINS:
        merged = histograms.reshape(len(histograms), -1, width).sum(axis=2, dtype=np.float64)
        occupied = merged.compress(merged.any(axis=0), axis=1)  # unlike indexing, this keeps each row contiguous
        needed_bins = min(occupied[0].sum() / 2, max(_DISTINCT_BINS, 4 * len(occupied)))
        is_ambiguous = occupied.shape[1] < needed_bins
        if width == 1 or not is_ambiguous:
            revealing |= _release_in_turn(occupied, min_count, is_ambiguous=is_ambiguous)
    return revealing


def _release_in_turn(histograms: Floats, min_count: int, *, is_ambiguous: bool) -> set[int]:
    """Return the groups that cannot follow those before them.

    is_ambiguous: the bins are too few for a fit, as with a clinical scale. Its values do not move either.
    """
    products = histograms @ histograms.T
    sizes = histograms.sum(axis=1)
    moved_share = 0.0 if is_ambiguous else _MOVED_SHARE
    released: list[int] = []
    independent: list[int] = []
    for group in range(len(histograms)):
        # 1. List the combinations that could leave few rows.
        candidates = list(_subtract_from_wholes(sizes, released, [group], min_count))
        if is_ambiguous:
            for at, other in enumerate(released):
                candidates += _subtract_from_wholes(sizes, released[:at], [other, group], min_count)
        else:
            candidates.append(_fit(products, independent, group))

        # 2. Keep those that do. One that leaves no row shows that the group adds nothing to the others.
        near = (each for each in candidates if abs(each @ sizes) < min_count)
        remainders = [each @ sizes for each in near if _is_remainder(each, histograms, sizes, moved_share)]
        if not any(remainders):
            released.append(group)
        if not remainders:
            independent.append(group)
    return set(range(len(histograms))) - set(released)


def _subtract_from_wholes(sizes: Floats, wholes: list[int], parts: list[int], min_count: int) -> Iterator[Floats]:
    """Yield the coefficients that take the parts from each whole of about their size."""
    is_near = np.abs(sizes[wholes] - sizes[parts].sum()) < min_count
    for whole in np.compress(is_near, wholes):
        coefficients = np.zeros(len(sizes))
        coefficients[whole] = 1
        coefficients[parts] = -1
        yield coefficients


def _fit(products: Floats, others: list[int], group: int) -> Floats:
    """Return the whole coefficients that take from a group the nearest combination of others."""
    coefficients = np.zeros(len(products))
    solution, *_ = np.linalg.lstsq(products[np.ix_(others, others)], products[others, group])
    coefficients[others] = -solution.round()
    coefficients[group] = 1
    return coefficients


def _is_remainder(coefficients: Floats, histograms: Floats, sizes: Floats, moved_share: float) -> bool:
    """Return whether a combination consists of rows, so that its bins do not have both signs."""
    used = np.flatnonzero(coefficients)
    counts = coefficients[used] @ histograms[used]
    opposite = counts[counts < 0] if counts.sum() >= 0 else counts[counts > 0]
    return bool(opposite @ opposite <= moved_share * np.abs(coefficients) @ sizes)
