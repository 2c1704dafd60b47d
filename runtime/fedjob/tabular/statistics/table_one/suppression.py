"""Which counts and moments of a site stay hidden, so that no small one follows from a total.  PURE

A complement is a large cell that is hidden to protect small ones. It is the last in the job's order, not the smallest:
a choice by size would let the visible cells bound the hidden ones. Sites then also tend to hide the same cell.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

import numpy as np

from ....tensors.tree import Block
from ...small_groups import is_small
from .. import summaries

Entry = Sequence[float | None] | None
"""A feature in some rows: its number of values, then mean and sum of squared deviations, or each category's count.

None stands for whatever is suppressed.
"""


def suppress_counts(counts: Sequence[int], min_count: int) -> list[int | None]:
    """Return counts whose total is public, with None for the hidden ones."""
    if not any(is_small(count, min_count) for count in counts):
        return list(counts)
    return suppress_beside(counts, 0, min_count)


def suppress_beside(counts: Sequence[int], further: int, min_count: int) -> list[int | None]:
    """Return counts with None for the small ones and their complements. further: a hidden count in the same total."""
    hidden = {at for at, count in enumerate(counts) if count < min_count}  # zeros too, or None would mean "not 0"
    complements = [at for at in range(len(counts)) if at not in hidden]
    beside = [further] if further else []
    while complements and _follow_from_their_sum([*beside, *(counts[at] for at in hidden)], min_count):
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
    """Return entries as `count_categories` does, of numbers."""

    def summarize(groups: Sequence[int]) -> Entry:
        return _summarize(np.concatenate([[], *(by_group[at] for at in groups)]), min_count)

    return select_moments(summarize, shown)


def find_rare_groups(by_group: Sequence[Block], shown: Sequence[bool], min_count: int) -> list[int]:
    """Return the groups that have enough values for an entry, but too few that differ, or one that dominates."""
    if _summarize(np.concatenate(by_group), min_count) is None:  # the site withholds all, and need not say where
        return []
    large = [at for at, values in enumerate(by_group) if shown[at] and len(values) >= min_count]
    return [at for at in large if _summarize(by_group[at], min_count) is None]


def select_moments(summarize: Callable[[Sequence[int]], Entry], shown: Sequence[bool]) -> list[Entry]:
    """Return the entries of a numeric feature. summarize: returns that of some groups together, if it is safe.

    The moments of all values are known too. Those of the rest follow by subtraction, so they must be safe as well.
    """
    if summarize(range(len(shown))) is None:
        return [None] * (len(shown) + 1)
    entries = [summarize([at]) if is_shown else None for at, is_shown in enumerate(shown)]
    complements = [at for at, entry in enumerate(entries) if entry and entry[0]]
    while (rest := summarize([at for at, entry in enumerate(entries) if entry is None])) is None:
        entries[complements.pop()] = None
    return [*entries, rest]


def _collect_rest(by_group: Sequence[Block], entries: Sequence[Entry]) -> Block:
    return np.concatenate([[], *(values for values, entry in zip(by_group, entries, strict=True) if entry is None)])


def _count(positions: Block, categories: int, min_count: int) -> Entry:
    if is_small(len(positions), min_count):
        return None
    counts = np.bincount(positions.astype(np.int64), minlength=categories).tolist()
    return [len(positions), *suppress_counts(counts, min_count)]


def _summarize(values: Block, min_count: int) -> Entry:
    moments = summaries.moments(values, min_count)
    return moments if moments[0] == len(values) else None
