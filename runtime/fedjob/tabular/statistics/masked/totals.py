"""Counts and moments as integers that add up over sites and groups.  PURE

The sum and the sum of squares have as many digits as any float64 needs. Σx² - n mean² then has no rounding error, so a
column far from 0 keeps its precision, and a constant has a variance of exactly 0.

Moments are withheld if nearly all values are equal. A count-min sketch (Cormode, Muthukrishnan, 2005) bounds the count
of the most frequent value from above, so it can err only towards withholding.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from fractions import Fraction
from typing import Final

import numpy as np

from ....api.v1alpha1.workflows.statistics import Feature, StatisticsOptions
from ....tensors.tree import Block
from ...small_groups import is_small_group
from ...sums import digits
from .. import summaries
from .ranks import sort_keys

_SCALE: Final = 1 << 1074  # makes every float64 an integer
_DIGITS: Final = 74
_HASHES: Final = 4
_BUCKETS: Final = 16
_MIXERS: Final = (0xFF51AFD7ED558CCD, 0xC4CEB9FE1A85EC53, 1)  # the finalizer of MurmurHash3
_MOMENTS: Final = 2 * _DIGITS + _HASHES * _BUCKETS


@dataclass(frozen=True)
class FeatureTotals:
    """A feature at all sites.

    units: of the sites that have values. cells: [groups, states], the numbers of missing values, then of each category
    or of all numbers. moments: [groups, integers], for `summarize`. A job without groups has one.
    """

    units: Sequence[str]
    cells: Block
    moments: Block

    def summarize(self, groups: Sequence[int], min_count: int) -> list[float] | None:
        """Return `summaries.moments` of these groups together, or None if they must be withheld."""
        count = int(self.cells[list(groups), 1].sum())
        if not count:
            return [0, 0, 0]
        first, second, sketch = np.split(self.moments[list(groups)].sum(axis=0), [_DIGITS, 2 * _DIGITS])
        total = Fraction(digits.read_integer(first.tolist()), _SCALE)
        squares = Fraction(digits.read_integer(second.tolist()), _SCALE**2) - total**2 / count
        most_equal = sketch.reshape(_HASHES, _BUCKETS).max(axis=1).min()
        differing = max(count - most_equal, 1) if squares else 0
        if is_small_group(count, differing, min_count):
            return None
        return [count, float(total / count), float(squares)]


@dataclass(frozen=True)
class Totals:
    """The sum of the sites' answers, with nothing suppressed. ungrouped: number of rows without a group."""

    ungrouped: int
    features: Sequence[FeatureTotals]


def encode_feature(feature: Feature, by_group: Sequence[summaries.Column]) -> Block:
    """Return a site's integers for a feature. Its answer has the rows without a group, and then these of each."""
    has_values = any(len(column.values) for column in by_group)
    parts: list[Sequence[int] | Block] = [[int(has_values and unit == by_group[0].unit) for unit in summaries.UNITS]]
    for column in by_group:
        parts.append([column.missing])
        if feature.categories:
            parts.append(np.bincount(column.values.astype(np.int64), minlength=len(feature.categories)))
        else:
            parts += [[len(column.values)], _encode_moments(column.values), _sketch(column.values)]
    return np.concatenate(parts)


def count_integers(options: StatisticsOptions) -> int:
    """Return the length of an answer."""
    return 1 + sum(_list_lengths(options))


def decode(integers: Block, options: StatisticsOptions) -> Totals:
    """Return what the sum of the answers stands for."""
    features = []
    parts = np.split(integers[1:], np.cumsum(_list_lengths(options))[:-1])
    for feature, part in zip(options.features, parts, strict=True):
        units = [unit for at, unit in enumerate(summaries.UNITS) if part[at]]
        by_group = part[len(summaries.UNITS) :].reshape(len(options.groups) or 1, -1)
        states = 1 + len(feature.categories) if feature.categories else 2
        features.append(FeatureTotals(units, by_group[:, :states], by_group[:, states:]))
    return Totals(int(integers[0]), features)


def _list_lengths(options: StatisticsOptions) -> list[int]:
    widths = [1 + len(feature.categories) if feature.categories else 2 + _MOMENTS for feature in options.features]
    return [len(summaries.UNITS) + (len(options.groups) or 1) * width for width in widths]


def _encode_moments(values: Block) -> Block:
    count, mean, squares = map(Fraction, summaries.moments(values, min_count=1))
    total = count * mean * _SCALE
    total_of_squares = (squares + count * mean**2) * _SCALE**2
    return digits.write_integers([int(total), int(total_of_squares)], _DIGITS)


def _sketch(values: Block) -> Block:
    hashes = sort_keys(values)
    for mixer in _MIXERS:
        hashes = (hashes ^ (hashes >> np.uint64(33))) * np.uint64(mixer)
    buckets = [hashes // np.uint64(_BUCKETS**at) % np.uint64(_BUCKETS) for at in range(_HASHES)]
    return np.concatenate([np.bincount(each.astype(np.int64), minlength=_BUCKETS) for each in buckets])
