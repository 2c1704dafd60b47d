"""Exact quantiles, from counts of all sites' values in ever smaller intervals.  PURE

Float64 values are ordered as 64-bit keys. An interval is a prefix of a key, and each request adds a byte to it. Only the
intervals that hold a neighbour of a quantile are divided.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np

from ....api.v1alpha1.workflows.statistics import StatisticsOptions
from ....tensors.tree import Block
from ..grids import FEWEST, QUARTILES

LEVELS: Final = 8
PARTS: Final = 256
_ZERO: Final = np.uint64(1 << 63)  # its key
Count = Callable[[int, tuple[tuple[int, ...], ...]], Block]
"""Takes a level, and the prefixes of each sample; returns the counts [all prefixes, PARTS]."""


@dataclass
class _Search:
    """rank: of the wanted value among those in the interval, from 0.

    min_rows: that must share the value. Once the interval has fewer, the search is abandoned.
    """

    rank: int
    min_rows: int
    prefix: int = 0
    is_abandoned: bool = False

    def narrow(self, counts: Block) -> None:
        part = int(np.searchsorted(counts.cumsum(), self.rank, "right"))
        self.is_abandoned = bool(counts[part : part + 1].sum() < self.min_rows)
        self.rank -= int(counts[:part].sum())
        self.prefix = self.prefix * PARTS + part


def list_samples(options: StatisticsOptions) -> list[tuple[int, int]]:
    """Return the positions of feature and column for each median. Column 0 has all rows, and the groups follow."""
    features = [at for at, feature in enumerate(options.features) if feature.median]
    return [(feature, column) for feature in features for column in range(1 + len(options.groups))]


def select_quantiles(options: StatisticsOptions, size: int) -> list[float]:
    """Return the job's quantiles that may be published of so many values: none but a quartile is near an extreme."""
    if size < FEWEST:
        return []
    return [q for q in options.quantiles if min(q, 1 - q) >= min(QUARTILES[0], options.min_count / size)]


def sort_keys(values: Block) -> Block:
    """Return the keys of finite float64 values, as sorted uint64."""
    return np.sort(to_keys(values))


def to_keys(values: Block) -> Block:
    """Return the key of each finite float64 value, as uint64."""
    magnitudes = np.abs(values).view(np.uint64)
    return np.where(values < 0, _ZERO - magnitudes, _ZERO + magnitudes)


def count_parts(keys: Block, level: int, prefix: int) -> Block:
    """Return the number of keys in each part of an interval: int64 [PARTS]."""
    width = PARTS ** (LEVELS - 1 - level)
    starts = (prefix * PARTS + np.arange(PARTS, dtype=np.uint64)) * width
    end = np.uint64(min((prefix + 1) * PARTS * width, 2**64 - 1))
    return np.diff(np.searchsorted(keys, np.append(starts, end)))


def find_quantiles(count: Count, sizes: Sequence[int], wanted: Sequence[Sequence[float]]) -> list[list[float]]:
    """Return the wanted quantiles of each sample, interpolated as in pandas and R. sizes: numbers of values."""
    found = find_shared_quantiles(count, sizes, [dict.fromkeys(own, 0) for own in wanted])
    return [[values[level] for level in own] for values, own in zip(found, wanted, strict=True)]


def find_shared_quantiles(
    count: Count, sizes: Sequence[int], wanted: Sequence[Mapping[float, int]]
) -> list[dict[float, float]]:
    """Return the quantiles of each sample by level, without those next to a value that too few rows share.

    wanted: for each sample and level, the fewest rows that must share each neighbour of the quantile.
    """
    searches = [_start_searches(size, own) for size, own in zip(sizes, wanted, strict=True)]
    for level in range(LEVELS):
        running = [[search for search in own.values() if not search.is_abandoned] for own in searches]
        if not any(running):
            break
        prefixes = tuple(tuple(sorted({search.prefix for search in own})) for own in running)
        counted = iter(count(level, prefixes))
        for own, asked in zip(running, prefixes, strict=True):
            counts = {prefix: next(counted) for prefix in asked}
            for search in own:
                search.narrow(counts[search.prefix])
    return [_interpolate(*each) for each in zip(searches, sizes, wanted, strict=True)]


def _start_searches(size: int, wanted: Mapping[float, int]) -> dict[tuple[int, int], _Search]:
    keys = [(rank, min_rows) for level, min_rows in wanted.items() for rank in _find_neighbours(size, level)]
    return {key: _Search(*key) for key in keys}


def _find_neighbours(size: int, level: float) -> tuple[int, int]:
    position = (size - 1) * level
    return math.floor(position), math.ceil(position)


def _interpolate(
    searches: Mapping[tuple[int, int], _Search], size: int, wanted: Mapping[float, int]
) -> dict[float, float]:
    found = {}
    for level, min_rows in wanted.items():
        neighbours = [searches[rank, min_rows] for rank in _find_neighbours(size, level)]
        if not any(each.is_abandoned for each in neighbours):
            values = [_read_key(each.prefix) for each in neighbours]
            found[level] = float(np.quantile(values, (size - 1) * level % 1))
    return found


def _read_key(key: int) -> float:
    signed = key - int(_ZERO)
    return math.copysign(np.uint64(abs(signed)).view(np.float64), signed)
