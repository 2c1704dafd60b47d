"""Which outcomes are subgroups of others, and which groups are too small to leave a site.  PURE

A script does not say which of its calls are subgroups. The counts show it: each row of a subgroup has one of its whole
with the same label and nearly the same score or value.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Final

import numpy as np

from .remainders import find_revealing
from .sums import CLASSIFICATION, ROWS, WITHHELD, Integers, Sums

_SLACK_BINS: Final = 8  # a script may predict a subgroup's rows again, in other batches and with 16 bits


@dataclass(frozen=True, eq=False)
class Group:
    """The rows of one column of an outcome."""

    sums: Sums
    column: int

    @property
    def counts(self) -> Integers:
        """See `Sums.counts`."""
        counts: Integers = self.sums.counts[self.column]
        return counts

    @cached_property
    def sizes(self) -> Integers:
        """The number of rows of each label, or else of all rows."""
        return self.counts.sum(axis=-1).reshape(-1)

    @property
    def histograms(self) -> Integers:
        """The rows [labels, bins] by their score, or in other tasks [1, buckets] by their value."""
        is_classifier = self.sums.outcome.family is CLASSIFICATION
        return self.counts if is_classifier else self.sums.buckets[self.column, np.newaxis]

    def contains(self, other: Group) -> bool:
        """Return whether the rows of another group of a classifier can be among these."""
        if (other.sizes > self.sizes).any():
            return False
        # No range of bins may have more of its rows than this group has in it and its margins.
        # The tightest ranges begin and end in bins that have some of its rows.
        bins = other._occupied_bins
        at_end = other._count_below(bins + 1) - self._count_below(bins + 1 + _SLACK_BINS)
        at_start = other._count_below(bins) - self._count_below(bins - _SLACK_BINS)
        return bool((at_end <= np.minimum.accumulate(at_start, axis=1)).all())

    def _count_below(self, bins: Integers) -> Integers:
        """Return the rows [labels, bins] below each of these bins, which may lie beyond either end."""
        return self._cumulative_counts.take(bins, axis=1, mode="clip")

    @cached_property
    def _cumulative_counts(self) -> Integers:
        return np.cumulative_sum(self.counts, axis=1, include_initial=True)

    @cached_property
    def _occupied_bins(self) -> Integers:
        return np.flatnonzero(self.counts.any(axis=0))


def list_comparable_groups(all_sums: Sequence[Sums]) -> list[list[Group]]:
    """Return the groups of each class, label, target or structure, in the order of the outcomes."""
    found = defaultdict(list)
    for sums in all_sums:
        for column, name in enumerate(sums.outcome.columns):
            found[sums.outcome.family, sums.outcome.measure, name].append(Group(sums, column))
    return list(found.values())


def withhold_small_groups(all_sums: Sequence[Sums], min_count: int) -> list[Sums]:
    """Return a site's sums without the groups of fewer rows, and without those that give one by subtraction."""
    withheld: defaultdict[Sums, set[int]] = defaultdict(set)
    for groups in list_comparable_groups(all_sums):
        small = [group for group in groups if is_small(group.sizes, min_count)]
        for group in small:
            withheld[group.sums].add(group.column)
        large = [group for group in groups if group not in small]
        for group in (*_find_revealing(large, min_count), *_find_parts_of_classes(groups, small)):
            withheld[group.sums].update(_list_linked_columns(group))
    return [_withhold(sums, withheld[sums], min_count) for sums in all_sums]


def _find_revealing(groups: Sequence[Group], min_count: int) -> list[Group]:
    """Return the groups that leave few rows, or few of either label, in a combination with larger ones."""
    if len(groups) < 2:
        return []
    largest_first = sorted(groups, key=lambda group: -group.sizes.sum())
    by_label = np.stack([group.histograms for group in largest_first], axis=1)
    return [largest_first[at] for histograms in by_label for at in find_revealing(histograms, min_count)]


def _find_parts_of_classes(groups: Sequence[Group], small: Sequence[Group]) -> Iterator[Group]:
    """Yield all subgroups of a class that is small in one of them or in the whole.

    Each would hide that class among other ones, and their sizes together would give it away.
    """
    classes = [group for group in groups if small and group.sums.outcome.task == "MultiClass"]
    for whole in classes:
        parts = [group for group in classes if 0 < group.sizes.sum() < whole.sizes.sum() and whole.contains(group)]
        if any(group in small for group in (whole, *parts)):
            yield from parts


def _list_linked_columns(group: Group) -> Iterable[int]:
    """Return a group's column, with the other classes of its outcome, which would give its size."""
    outcome = group.sums.outcome
    return range(len(outcome.columns)) if outcome.task == "MultiClass" else [group.column]


def is_small(sizes: Integers, min_count: int) -> bool:
    """Return whether some rows are few, or those of either label. An empty group describes no patient."""
    return bool(((sizes > 0) & (sizes < min_count)).any())


def _withhold(sums: Sums, columns: set[int], min_count: int) -> Sums:
    marked = replace(sums, integers=sums.integers.copy())
    marked.buckets[:] = 0
    if not columns:
        return marked
    if sums.outcome.task == "MultiClass":
        columns = _add_covering_classes(sums, columns, min_count)
    marked.withheld[list(columns)] = 1
    found = marked.fill_withheld(0)
    # With those of another call, the rows of all columns together could count a small group.
    found.joint[ROWS] = max(map(found.count_rows, range(len(found.columns))))
    if not found.counts.any():  # else the totals over all columns describe no small group
        found.joint[:] = 0
    found.joint[WITHHELD] = 1
    return found


def _add_covering_classes(sums: Sums, columns: set[int], min_count: int) -> set[int]:
    """Add the smallest other classes until the withheld rows, which the remaining classes add up to, are no small group."""
    sizes = sums.counts[:, 1].sum(axis=1).tolist()
    others = sorted((size, column) for column, size in enumerate(sizes) if size and column not in columns)
    covered = set(columns)
    for _, column in others:
        hidden = [sizes[each] for each in covered if sizes[each]]
        if len(hidden) != 1 and not 0 < sum(hidden) < min_count:
            break
        covered.add(column)
    return covered
