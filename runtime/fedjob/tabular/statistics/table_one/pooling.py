"""The sum of the sites' answers for one feature in one column of Table 1.  PURE"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import reduce
from typing import Any

from .. import summaries
from .answer import Answer


@dataclass(frozen=True)
class Sample:
    """What is known of a feature in some rows.

    entries: of disjoint sets of rows; see `suppression.Entry`. rows: number of the rows in these sets.
    is_partial: whether further rows belong to the sample, about which nothing is known.
    """

    entries: Sequence[Sequence[Any]]
    rows: int
    is_partial: bool

    @property
    def count(self) -> int:
        """Number of values."""
        return sum(entry[0] for entry in self.entries)

    @property
    def is_complete(self) -> bool:
        """Whether nothing is suppressed."""
        return not self.is_partial and not any(None in entry for entry in self.entries)

    def count_category(self, position: int) -> tuple[int, bool]:
        """Return a category's count, and whether that is only a lower bound."""
        counts = [entry[1 + position] for entry in self.entries]
        return sum(count or 0 for count in counts), None in counts

    def compute_moments(self) -> tuple[float, float]:
        """Return the mean and the sample variance. The sample must have values."""
        count, mean, squares = reduce(summaries.merge_moments, (entry for entry in self.entries if entry[0]))
        return mean, squares / (count - 1)


def select(answer: Answer, feature: int, group: int | None) -> Sample:
    """Return a feature at a site. feature, group: positions in the job; None for all groups together."""
    if not answer:
        return Sample([], 0, is_partial=True)
    *of_groups, rest = answer["entries"][feature]
    asked = range(len(of_groups)) if group is None else [group]
    shown = [at for at in asked if of_groups[at] is not None]
    entries = [of_groups[at] for at in shown]
    if group is None and rest is not None:
        return Sample([*entries, rest], answer["rows"], is_partial=False)
    rows = sum(answer["sizes"][at] for at in shown)
    return Sample(entries, rows, is_partial=group is None or not shown)


def pool(answers: Sequence[Answer], feature: int, group: int | None) -> Sample:
    """Return a feature at several sites together. See `select`."""
    samples = [select(answer, feature, group) for answer in answers]
    entries = [entry for sample in samples for entry in sample.entries]
    return Sample(entries, sum(sample.rows for sample in samples), any(sample.is_partial for sample in samples))


def count_rows(answer: Answer, group: int | None) -> int | None:
    """Return the number of a site's rows in a group, or in all; None if it is unknown."""
    if not answer:
        return None
    count: int | None = answer["rows"] if group is None else answer["sizes"][group]
    return count
