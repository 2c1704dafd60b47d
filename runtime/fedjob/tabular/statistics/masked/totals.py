"""Counts and moments as integers that add up over sites and groups.  PURE

The sum and the sum of squares have as many digits as any float64 needs. Σx² - n mean² then has no rounding error, so a
column far from 0 keeps its precision, and a constant has a variance of exactly 0.

Moments are withheld if nearly all values are equal. A count-min sketch (Cormode, Muthukrishnan, 2005) bounds the count
of the most frequent value from above, so it can err only towards withholding.

They are also withheld if one value dominates. The sums of third and fourth powers give Σ(x - mean)⁴ of any groups
together. Its root bounds the largest squared deviation from above, and tightly if that one dominates. The sites could
count such values instead, but would have to be told the very moments that are to be withheld.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from fractions import Fraction
from typing import Final

import numpy as np

from ....api.v1alpha1.workflows.statistics import Feature, StatisticsOptions
from ....tensors import digits
from ....tensors.tree import Block
from ...small_groups import is_dominated, is_small_group
from .. import summaries
from .ranks import to_keys

_SCALE: Final = 1 << 1074  # makes every float64 an integer
_DIGITS: Final = 74
_HASHES: Final = 4
_BUCKET_BITS: Final = 4
_BUCKETS: Final = 1 << _BUCKET_BITS
_MIXERS: Final = (0xFF51AFD7ED558CCD, 0xC4CEB9FE1A85EC53, 1)  # the finalizer of MurmurHash3
_MOMENTS: Final = 2 * _DIGITS + _HASHES * _BUCKETS
_POWER_DIGITS: Final = 2 * _DIGITS
POWERS: Final = 2 * _POWER_DIGITS  # the length of `encode_powers`


@dataclass(frozen=True)
class FeatureTotals:
    """A feature at all sites.

    units: of the sites that have values. cells: [groups, states], the numbers of missing values, then of each category
    or of all numbers. moments, powers: [groups, integers], for `summarize`. A job without groups has one.
    """

    units: Sequence[str]
    cells: Block
    moments: Block
    powers: Block

    def summarize(self, groups: Sequence[int], min_count: int) -> list[float] | None:
        """Return `summaries.moments` of these groups together, or None if they must be withheld."""
        count = int(self.cells[list(groups), 1].sum())
        if not count:
            return [0, 0, 0]
        if self.is_small(groups, min_count):
            return None
        sums = self._add_powers(groups)
        mean = sums[1] / count
        squares = _shift(sums[:3], -mean)
        if squares and is_dominated(count, _bound_largest_share(_shift(sums, -mean), squares)):
            return None
        return [count, float(mean), float(squares)]

    def is_small(self, groups: Sequence[int], min_count: int) -> bool:
        """Return whether these groups together have too few values, or too few that differ from the rest."""
        sums = self._add_powers(groups)
        count = int(sums[0])
        is_constant = count * sums[2] == sums[1] ** 2
        sketch = self.moments[list(groups), 2 * _DIGITS :].sum(axis=0)
        most_equal = sketch.reshape(_HASHES, _BUCKETS).max(axis=1).min()
        return is_small_group(count, 0 if is_constant else max(count - most_equal, 1), min_count)

    def _add_powers(self, groups: Sequence[int]) -> list[Fraction]:
        """Return Σx⁰ to Σx⁴ of these groups together."""
        count = int(self.cells[list(groups), 1].sum())
        first, second = np.split(self.moments[list(groups), : 2 * _DIGITS].sum(axis=0), 2)
        third, fourth = np.split(self.powers[list(groups)].sum(axis=0), 2)
        return [Fraction(count), *map(_read_sum, (first, second, third, fourth), (1, 2, 3, 4), strict=True)]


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


def encode_powers(values: Block) -> Block:
    """Return a site's integers for the sums of third and fourth powers of a numeric feature in one group."""
    count, mean, squares = summaries.measure_moments(values)
    unit = math.sqrt(squares) or 1.0  # in which no power underflows
    deviations = (values - mean) / unit
    squared = np.square(deviations)  # NumPy's higher powers of negative numbers are many times slower than products
    cubes = Fraction((squared * deviations).sum()) * Fraction(unit) ** 3
    fourth_powers = Fraction(np.square(squared).sum()) * Fraction(unit) ** 4
    centred = [Fraction(count), Fraction(0), Fraction(squares), cubes, fourth_powers]
    sums = [int(_shift(centred[: power + 1], Fraction(mean)) * _SCALE**power) for power in (3, 4)]
    return digits.write_integers(sums, _POWER_DIGITS)


def count_integers(options: StatisticsOptions) -> int:
    """Return the length of an answer."""
    return 1 + sum(_list_lengths(options))


def decode(integers: Block, powers: Iterable[Block], options: StatisticsOptions) -> Totals:
    """Return what the sums of the answers stand for. powers: [groups, POWERS] for each numeric feature."""
    features = []
    of_numeric = iter(powers)
    parts = np.split(integers[1:], np.cumsum(_list_lengths(options))[:-1])
    for feature, part in zip(options.features, parts, strict=True):
        units = [unit for at, unit in enumerate(summaries.UNITS) if part[at]]
        by_group = part[len(summaries.UNITS) :].reshape(len(options.groups) or 1, -1)
        states = 1 + len(feature.categories) if feature.categories else 2
        own_powers = np.empty((len(by_group), 0), np.int64) if feature.categories else next(of_numeric)
        features.append(FeatureTotals(units, by_group[:, :states], by_group[:, states:], own_powers))
    return Totals(int(integers[0]), features)


def _list_lengths(options: StatisticsOptions) -> list[int]:
    widths = [1 + len(feature.categories) if feature.categories else 2 + _MOMENTS for feature in options.features]
    return [len(summaries.UNITS) + (len(options.groups) or 1) * width for width in widths]


def _encode_moments(values: Block) -> Block:
    count, mean, squares = map(Fraction, summaries.measure_moments(values))
    total = count * mean * _SCALE
    total_of_squares = (squares + count * mean**2) * _SCALE**2
    return digits.write_integers([int(total), int(total_of_squares)], _DIGITS)


def _read_sum(integers: Block, power: int) -> Fraction:
    return Fraction(digits.read_integer(integers.tolist()), _SCALE**power)


def _shift(sums: Sequence[Fraction], offset: Fraction) -> Fraction:
    """Return Σ(x + offset)ᵖ. sums: Σx⁰ to Σxᵖ."""
    power = len(sums) - 1
    return sum((math.comb(power, at) * each * offset ** (power - at) for at, each in enumerate(sums)), Fraction(0))


def _bound_largest_share(fourth_powers: Fraction, squares: Fraction) -> float:
    """Return at least the share of the largest squared deviation in their sum. Both sums are about the mean."""
    return math.sqrt(min(abs(fourth_powers) / squares**2, Fraction(1)))


def _sketch(values: Block) -> Block:
    hashes = to_keys(values)
    for mixer in _MIXERS:
        hashes = (hashes ^ (hashes >> np.uint64(33))) * np.uint64(mixer)
    buckets = [(hashes >> (_BUCKET_BITS * at)) & (_BUCKETS - 1) for at in range(_HASHES)]
    return np.concatenate([np.bincount(each.astype(np.int64), minlength=_BUCKETS) for each in buckets])
