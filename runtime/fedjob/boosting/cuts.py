"""The bins of each feature, from counts of all sites' values in ever smaller intervals.

Float32 values are ordered as 32-bit keys. An interval is a prefix of a key, and each request adds two bits to it. Only
intervals with many values are divided, so a cut is a round binary number, or a value that many rows share.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

import numpy as np

from ..tensors.tree import Block

LEVELS, PARTS = 16, 4
FINER = 4  # intervals that may be divided, for each bin
_FEWEST = 10  # an interval with no more values is not divided
_ZERO = 1 << 31  # its key
Count = Callable[[int, Sequence[Sequence[int]]], Block]
"""Takes a level, and the prefixes of each feature; returns the counts [all prefixes, PARTS] of all sites."""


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


def find_cuts(count: Count, features: int, bins: int) -> Block:
    """Return float32 [features, bins]: the upper end of each bin; the largest float32 for the last and unused ones."""
    prefixes, rows = [[0] for _ in range(features)], [0] * features
    intervals: list[dict[int, int]] = [{} for _ in range(features)]  # lowest key -> number of values
    for level in range(LEVELS):
        if not any(prefixes):
            break
        counted = iter(count(level, prefixes).tolist())
        for feature, divided in enumerate(prefixes):
            parts = {prefix * PARTS + at: n for prefix in divided for at, n in enumerate(next(counted)) if n}
            rows[feature] = rows[feature] or sum(parts.values())
            most = max(rows[feature] / (FINER * bins), _FEWEST) if level < LEVELS - 1 else np.inf
            prefixes[feature] = [prefix for prefix, n in parts.items() if n > most]
            intervals[feature] |= {prefix * _width(level): n for prefix, n in parts.items() if n <= most}
    cuts = np.full((features, bins), np.finfo(np.float32).max)
    for row, found in zip(cuts, intervals, strict=True):
        keys = _merged(found, bins)[1:] - _ZERO
        row[: len(keys)] = np.copysign(np.abs(keys).astype(np.uint32).view(np.float32), keys)
    return cuts


def _merged(intervals: dict[int, int], bins: int) -> Block:
    """Return the lowest key of each bin. The smallest neighbours merge first, so a frequent value keeps its own bin."""
    keys = np.array(sorted(intervals), np.int64)
    sizes = np.array([intervals[key] for key in keys.tolist()], np.int64)
    while len(keys) > bins:
        at = int(np.argmin(sizes[:-1] + sizes[1:]))
        sizes[at] += sizes[at + 1]
        keys, sizes = np.delete(keys, at + 1), np.delete(sizes, at + 1)
    return keys


def _width(level: int) -> int:
    """Return the number of keys in a part of an interval of this level."""
    return 1 << 2 * (LEVELS - 1 - level)
