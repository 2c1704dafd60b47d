"""Counts of values from which a small number of missing values would follow.  PURE

The server needs the exact counts to pool means. It publishes a lower bound instead, which depends only on the number of
rows and on counts that are not small.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Any, NamedTuple

from ...telemetry.records import Moments
from ..small_groups import is_small


class Count(NamedTuple):
    """A number of values that may be published."""

    value: int
    is_bound: bool = False


def is_evident(count: int, rows: int, min_count: int) -> bool:
    """Return whether there are so few rows that showing a feature at all would tell how many values it lacks."""
    return min_count <= count < rows <= min_count + 2  # a variance above 0 needs `min_count` + 1 values


def protect_count(parts: Sequence[tuple[int, int]], min_count: int) -> Count:
    """Return the count to publish of at least `min_count` values. parts: the values and the rows of disjoint sets."""
    counts = [
        Count(rows - min_count, is_bound=True) if is_small(rows - count, min_count) else Count(count)
        for count, rows in parts
    ]
    total = add_counts(counts)
    return Count(max(total.value, min_count), is_bound=True) if total.is_bound else total


def add_counts(counts: Collection[Count]) -> Count:
    """Return the count of disjoint sets together."""
    return Count(sum(each.value for each in counts), any(each.is_bound for each in counts))


def describe_moments(row: Sequence[Any], published: Count) -> Moments:
    """Return the record of count, mean and sum of squared deviations."""
    count, mean, squares = row
    return Moments(published.value, mean, squares / (count - 1), published.is_bound)
