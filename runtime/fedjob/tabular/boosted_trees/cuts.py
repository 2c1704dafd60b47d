"""The bins of each feature, from counts of all sites' values in ever smaller intervals.

Float32 values are ordered as 32-bit keys. An interval is a prefix of a key, and each request adds two bits to it. Only
intervals with many values are divided, so a cut is a round binary number, or a value that many rows share. While a
feature has fewer intervals than bins, "many" is anything above the privacy floor, so rare values get bins of their own.
If there are more intervals than bins, the smallest neighbours merge, but not across a wide gap.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple

import numpy as np

from ...tensors.tree import Block

LEVELS, PARTS = 16, 4
FINER = 4  # intervals that may be divided, for each bin
FEWEST = 10  # the privacy floor: an interval with no more values is not divided
UNUSED = np.finfo(np.float32).max  # as a cut
_GAP_STEPS = 8  # a gap is wider than this many usual steps from one interval to the next
_BINS_PER_GAP = 4  # so gaps take at most a quarter of the bins
_ZERO = 1 << 31  # its key
Count = Callable[[int, Sequence[Sequence[int]]], Block]
"""Takes a level, and the prefixes of each feature; returns the counts [sites, all prefixes, PARTS].

With secure aggregation, the sum of all sites counts as one site.
"""


class Intervals(NamedTuple):
    """The intervals that hold a feature's values, in their order. first, last: keys. counts: [sites, intervals]."""

    first: Block
    last: Block
    counts: Block


def sorted_keys(column: Block) -> Block:
    """Return the keys of the float32 values that are not missing."""
    values = np.sort(column[~np.isnan(column)])
    magnitudes = np.abs(values).view(np.uint32)
    keys: Block = np.where(values < 0, _ZERO - magnitudes, _ZERO + magnitudes)
    return keys


def counts(keys: Block, level: int, prefixes: Sequence[int]) -> Block:
    """Return the number of keys in the parts of some intervals: int64 [prefixes, PARTS]."""
    edges = (np.array(prefixes, np.int64)[:, None] * PARTS + np.arange(PARTS + 1)) * _width(level)
    return np.diff(np.searchsorted(keys, np.minimum(edges, 2**32 - 1).astype(np.uint32)))


def find_intervals(count: Count, features: int, bins: int) -> list[Intervals]:
    """Return the intervals of each feature, from one call of `count` for each level."""
    prefixes = [np.zeros(1, np.int64) for _ in range(features)]
    undivided: list[list[Intervals]] = [[] for _ in range(features)]  # of each level
    for level in range(LEVELS):
        if not any(map(len, prefixes)):
            break
        counted = count(level, [each.tolist() for each in prefixes])
        starts = np.cumsum([len(each) for each in prefixes])[:-1]
        for feature, own in enumerate(np.split(counted, starts, axis=1)):
            parts = (prefixes[feature][:, None] * PARTS + np.arange(PARTS)).ravel()
            by_site = own.reshape(len(own), len(parts))
            sizes = by_site.sum(axis=0)
            divided = (sizes > _most_values(sizes, undivided[feature], bins)) & (level < LEVELS - 1)
            kept = (sizes > 0) & ~divided
            first = parts[kept] * _width(level)
            undivided[feature].append(Intervals(first, first + _width(level) - 1, by_site[:, kept]))
            prefixes[feature] = parts[divided]
    return [_joined(levels) for levels in undivided]


def _most_values(sizes: Block, undivided: Sequence[Intervals], bins: int) -> float:
    """Return the most values of an interval that stays whole. sizes: of this level's. undivided: of earlier levels."""
    intervals = np.count_nonzero(sizes) + sum(len(each.first) for each in undivided)
    if intervals < bins:
        return FEWEST
    rows = int(sizes.sum()) + sum(int(each.counts.sum()) for each in undivided)
    return max(rows / (FINER * bins), FEWEST)


def _joined(levels: Sequence[Intervals]) -> Intervals:
    first, last, counted = (np.concatenate(each, axis=-1) for each in zip(*levels, strict=True))
    order = np.argsort(first)
    return Intervals(first[order], last[order], counted[:, order])


def cuts_of(features: Sequence[Intervals], bins: int) -> Block:
    """Return float32 [features, bins]: the upper end of each bin; the largest float32 for the last and unused ones."""
    cuts = np.full((len(features), bins), UNUSED)
    for row, intervals in zip(cuts, features, strict=True):
        keys = _merged(intervals, bins)[1:]
        row[: len(keys)] = values_of(keys)
    return cuts


def values_of(keys: Block) -> Block:
    """Return the float32 of each key; for keys beyond the finite numbers, the nearest of these."""
    signed = keys - _ZERO
    magnitudes = np.minimum(np.abs(signed), UNUSED.view(np.uint32)).astype(np.uint32).view(np.float32)
    values: Block = np.where(signed < 0, -magnitudes, magnitudes)
    return values


def _merged(intervals: Intervals, bins: int) -> Block:
    """Return the lowest key of each bin. The smallest neighbours merge first, so a frequent value keeps its own bin."""
    keys, sizes = intervals.first, intervals.counts.sum(axis=0)
    if len(keys) <= bins:
        return keys
    follows_gap = _gaps(intervals, bins // _BINS_PER_GAP)
    return np.delete(keys, _merging_order(sizes, follows_gap)[: len(keys) - bins])


def _merging_order(sizes: Block, follows_gap: Block) -> Block:
    """Return the intervals in the order in which they join the bin before them: the smallest, then the lowest pair first.

    Pairs only grow, so one that is smaller than both of its neighbours merges as it is. All of these merge in one step.
    """
    firsts = np.arange(len(sizes))  # the first interval of each bin
    merges = []
    while not follows_gap[firsts[1:]].all():
        pairs = np.where(follows_gap[firsts[1:]], np.inf, sizes[:-1] + sizes[1:])
        padded = np.concatenate([[np.inf], pairs, [np.inf]])
        at = np.flatnonzero((pairs < padded[:-2]) & (pairs <= padded[2:]))
        merges.append((pairs[at], firsts[at], firsts[at + 1]))
        sizes[at] += sizes[at + 1]
        sizes, firsts = np.delete(sizes, at + 1), np.delete(firsts, at + 1)
    pairs, lower, upper = map(np.concatenate, zip(*merges, strict=True))
    order: Block = upper[np.lexsort((lower, pairs))]
    return order


def _gaps(intervals: Intervals, most: int) -> Block:
    """Return for each interval whether one of the widest gaps precedes it. Each group of values exceeds the floor."""
    low, high = (values_of(keys).astype(np.float64) for keys in (intervals.first, intervals.last))
    below = np.append(0, intervals.counts.sum(axis=0).cumsum())  # the values before each interval, and all
    widths = low[1:] - high[:-1]
    # A thin tail has gaps by chance, but these are narrower than the range of the nearest values on either side.
    before = np.maximum(np.searchsorted(below, below[1:-1] - FEWEST) - 1, 0)
    after = np.minimum(np.searchsorted(below, below[1:-1] + FEWEST, "right"), len(low)) - 1
    nearest_range = np.minimum(high[:-1] - low[before], high[after] - low[1:])
    wide = np.flatnonzero(widths > np.maximum(nearest_range, _GAP_STEPS * np.median(np.diff(low))))
    follows_gap = np.zeros(len(low), bool)
    borders = [0, below[-1]]  # of the groups, as numbers of values below them
    for at in wide[np.argsort(-widths[wide], kind="stable")] + 1:
        if follows_gap.sum() < most and all(abs(below[at] - border) > FEWEST for border in borders):
            follows_gap[at] = True
            borders.append(below[at])
    return follows_gap


def _width(level: int) -> int:
    """Return the number of keys in a part of an interval of this level."""
    return 1 << 2 * (LEVELS - 1 - level)
