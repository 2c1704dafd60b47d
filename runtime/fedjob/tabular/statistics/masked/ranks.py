"""Exact quantiles, from counts of all sites' values in ever smaller intervals.  PURE

Float64 values are ordered as 64-bit keys. An interval is a prefix of a key, and each request adds a byte to it. Only the
intervals that hold a neighbour of a quantile are divided.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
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
    """rank: of the wanted value among those in the interval, from 0."""

    rank: int
    prefix: int = 0

    def narrow(self, counts: Block) -> None:
        part = int(np.searchsorted(counts.cumsum(), self.rank, "right"))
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
    magnitudes = np.abs(values).view(np.uint64)
    return np.sort(np.where(values < 0, _ZERO - magnitudes, _ZERO + magnitudes))


def count_parts(keys: Block, level: int, prefix: int) -> Block:
    """Return the number of keys in each part of an interval: int64 [PARTS]."""
    width = PARTS ** (LEVELS - 1 - level)
    edges = [min((prefix * PARTS + part) * width, 2**64 - 1) for part in range(PARTS + 1)]
    return np.diff(np.searchsorted(keys, np.array(edges, np.uint64)))


def find_quantiles(count: Count, sizes: Sequence[int], wanted: Sequence[Sequence[float]]) -> list[list[float]]:
    """Return the wanted quantiles of each sample, interpolated as in pandas and R. sizes: numbers of values."""
    positions = [[(size - 1) * q for q in own] for size, own in zip(sizes, wanted, strict=True)]
    searches = [{rank: _Search(rank) for at in own for rank in (math.floor(at), math.ceil(at))} for own in positions]
    for level in range(LEVELS if any(wanted) else 0):
        prefixes = tuple(tuple(sorted({search.prefix for search in own.values()})) for own in searches)
        counted = iter(count(level, prefixes))
        for own, asked in zip(searches, prefixes, strict=True):
            counts = {prefix: next(counted) for prefix in asked}
            for search in own.values():
                search.narrow(counts[search.prefix])
    return [[_interpolate(found, at) for at in own] for found, own in zip(searches, positions, strict=True)]


def _interpolate(found: dict[int, _Search], position: float) -> float:
    neighbours = [_read_key(found[rank].prefix) for rank in (math.floor(position), math.ceil(position))]
    return float(np.quantile(neighbours, position % 1))


def _read_key(key: int) -> float:
    signed = key - int(_ZERO)
    return math.copysign(np.uint64(abs(signed)).view(np.float64), signed)
