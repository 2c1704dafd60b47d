"""Whether bins that were found without a site's rows can tell its values apart."""

from dataclasses import dataclass

import numpy as np

from ...tensors.tree import Block
from .cuts import FEWEST, UNUSED, Intervals, values_of

_CROWDED = 4  # times the rows of an average bin
_NOTABLE = 0.05  # share of a site's rows


@dataclass(frozen=True)
class Span:
    """The values from which a feature's bins were found: their number, and bounds on them."""

    count: int
    low: float
    high: float


def span_of(intervals: Intervals) -> Span:
    """Return the span of all sites' values."""
    if not len(intervals.first):
        return Span(0, 0.0, 0.0)
    return Span(int(intervals.counts.sum()), float(values_of(intervals.first)[0]), float(values_of(intervals.last)[-1]))


def fits(cuts: Block, span: Span | None, own: Intervals) -> bool:
    """Return whether a feature's bins suit a site's values about as well as those of any further sample.

    span: None if unknown. own: of that site alone.
    """
    sizes = own.counts.sum(axis=0)
    if (rows := int(sizes.sum())) <= FEWEST:
        return True
    if span and not span.count:
        return False
    one_row = rows / span.count if span else 0  # the site's rows for each row behind the bins
    if span:
        outside = sizes[(values_of(own.last) < span.low) | (values_of(own.first) > span.high)].sum()
        own_bin = 0 if (cuts[:-1] == UNUSED).any() else rows / len(cuts)
        if outside > max(FEWEST, FEWEST * one_row, own_bin):
            return False
    crowded = min(_CROWDED / len(cuts), 0.9)
    return _most_mixed(cuts, own) <= max(FEWEST, 3 * FEWEST * one_row, max(crowded, _NOTABLE) * rows)


def _most_mixed(cuts: Block, own: Intervals) -> int:
    """Return the most rows of one bin that lie outside its fullest interval, which may be a single value."""
    first, last = (np.searchsorted(cuts, values_of(keys), "right") for keys in (own.first, own.last))
    sizes = own.counts.sum(axis=0) * (first == last)
    fullest = np.zeros(len(cuts) + 1, sizes.dtype)
    np.maximum.at(fullest, first, sizes)
    return int((np.bincount(first, sizes, len(fullest)) - fullest).max())
