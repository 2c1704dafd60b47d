"""The sum of the sites' answers for one feature in one column of Table 1.  PURE"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import reduce
from typing import Any

from .. import grids, summaries
from .answer import RARE, Answer, list_entries


@dataclass(frozen=True)
class Sample:
    """What is known of a feature in some rows.

    entries: of disjoint sets of rows; see `suppression.Entry`. rows: number of the rows in these sets.
    is_partial: whether further rows belong to the sample, about which nothing is known.
    missing: the number of missing values of each entry; None if it is hidden, and `count` must then stay hidden too.
    """

    entries: Sequence[Sequence[Any]]
    rows: int
    is_partial: bool
    missing: Sequence[int | None] = ()

    @property
    def hides_missing(self) -> bool:
        """Whether `least_missing` is only a lower bound."""
        return None in self.missing

    @property
    def least_missing(self) -> int:
        """Number of missing values, without the hidden ones."""
        return sum(count or 0 for count in self.missing)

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
    entries, rows = zip(*list_entries(answer, feature), strict=True)
    asked = range(len(entries)) if group is None else [group]
    shown = [at for at in asked if entries[at] is not None]
    missing = [answer["missing"][feature][at] if "missing" in answer else None for at in shown]
    is_partial = asked[-1] not in shown  # the last entry of all has the rows of the groups without one
    return Sample([entries[at] for at in shown], sum(rows[at] for at in shown), is_partial, missing)


def pool(answers: Sequence[Answer], feature: int, group: int | None) -> Sample:
    """Return a feature at several sites together. See `select`."""
    samples = [select(answer, feature, group) for answer in answers]
    entries = [entry for sample in samples for entry in sample.entries]
    missing = [count for sample in samples for count in sample.missing]
    is_partial = any(sample.is_partial for sample in samples)
    return Sample(entries, sum(sample.rows for sample in samples), is_partial, missing)


def lacks_rare_values(answers: Sequence[Answer], feature: int, group: int | None) -> bool:
    """Return whether a site has withheld a group because of its values. See `select`."""
    return any(group in answer.get(RARE, {}).get(str(feature), ()) for answer in answers)


def collect_grids(answers: Sequence[Answer], feature: int, group: int | None) -> list[tuple[grids.Grid, int]]:
    """Return the quantiles of each site that has sent some, with its number of values. See `select`."""
    found = []
    for answer in answers:
        own = answer.get(grids.KEY, {}).get(str(feature))
        count = select(answer, feature, group).count
        if own and count and (grid := own[-1 if group is None else group]):
            found.append((grid, count))
    return found


def count_rows(answer: Answer, group: int | None) -> int | None:
    """Return the number of a site's rows in a group, or in all; None if it is unknown."""
    if not answer:
        return None
    count: int | None = answer["rows"] if group is None else answer["sizes"][group]
    return count
