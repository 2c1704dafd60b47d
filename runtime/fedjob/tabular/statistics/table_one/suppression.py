"""Which counts and moments of a site stay hidden, so that no small one follows from a total.  PURE

A complement is a large cell that is hidden to protect small ones. It is the last in the job's order, not the smallest:
a choice by size would let the visible cells bound the hidden ones. Sites then also tend to hide the same cell.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from ....tensors.tree import Block
from .. import summaries

Entry = Sequence[float | None] | None
"""A feature in some rows: its number of values, then mean and sum of squared deviations, or each category's count.

None stands for whatever is suppressed.
"""


def suppress_counts(counts: Sequence[int], min_count: int) -> list[int | None]:
    """Return counts whose total is public, with None for the hidden ones."""
    if not any(0 < count < min_count for count in counts):
        return list(counts)
    hidden = {at for at, count in enumerate(counts) if count < min_count}  # zeros too, or None would mean "not 0"
    complements = [at for at in range(len(counts)) if at not in hidden]
    while complements and _follow_from_their_sum([counts[at] for at in hidden], min_count):
        hidden.add(complements.pop())
    return [None if at in hidden else count for at, count in enumerate(counts)]


def _follow_from_their_sum(hidden: Sequence[int], min_count: int) -> bool:
    """Return whether the sum of hidden counts is small itself, or may be possible in only one way."""
    return sum(hidden) < min_count + 2 or all(count == min_count - 1 for count in hidden)


def count_categories(by_group: Sequence[Block], shown: Sequence[bool], categories: int, min_count: int) -> list[Entry]:
    """Return an entry for each group, and one for all rows of the groups that have none.

    by_group: the positions of each group's values among the categories. shown: whether a group may have an entry.
    No total over the groups is sent, so each entry only has to protect its own cells.
    """
    entries = [
        _count(values, categories, min_count) if is_shown else None
        for values, is_shown in zip(by_group, shown, strict=True)
    ]
    return [*entries, _count(_collect_rest(by_group, entries), categories, min_count)]


def compute_moments(by_group: Sequence[Block], shown: Sequence[bool], min_count: int) -> list[Entry]:
    """Return entries as `count_categories` does, of numbers.

    The site also sends the moments of all values. Those of the rest follow by subtraction, so they must be safe too.
    """
    if _summarize(np.concatenate(by_group), min_count) is None:
        return [None] * (len(by_group) + 1)
    entries = [
        _summarize(values, min_count) if is_shown else None for values, is_shown in zip(by_group, shown, strict=True)
    ]
    complements = [at for at, entry in enumerate(entries) if entry and entry[0]]
    while (rest := _summarize(_collect_rest(by_group, entries), min_count)) is None:
        entries[complements.pop()] = None
    return [*entries, rest]


def _collect_rest(by_group: Sequence[Block], entries: Sequence[Entry]) -> Block:
    return np.concatenate([[], *(values for values, entry in zip(by_group, entries, strict=True) if entry is None)])


def _count(positions: Block, categories: int, min_count: int) -> Entry:
    if 0 < len(positions) < min_count:
        return None
    counts = np.bincount(positions.astype(np.int64), minlength=categories).tolist()
    return [len(positions), *suppress_counts(counts, min_count)]


def _summarize(values: Block, min_count: int) -> Entry:
    moments = summaries.moments(values, min_count)
    return moments if moments[0] == len(values) else None
