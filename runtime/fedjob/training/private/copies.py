"""Whether a dataset's equal records are copies, as after oversampling, or people with equal values.  PURE

Where whole records are equal by chance, parts of them are equal far more often. So if half of the features already
tell all different records apart, chance does not explain the equal ones.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

# Smaller numbers occur in correct data: a placeholder for missing values, a few rows that were entered twice.
_LEAST_DISTINCT = 32
_LEAST_REPEATED = 5
_LEAST_SHARE_OF_COPIES = 0.05


def are_frequent(occurrences: Collection[int]) -> bool:
    """Return whether more records are equal than a few mistakes explain. occurrences: of each distinct record."""
    records, distinct = sum(occurrences), len(occurrences)
    repeated = sum(count > 1 for count in occurrences)
    has_many_copies = records - distinct >= _LEAST_SHARE_OF_COPIES * records
    return has_many_copies and distinct >= _LEAST_DISTINCT and repeated >= _LEAST_REPEATED


def exclude_chance(halves: Sequence[tuple[bytes, bytes] | None]) -> bool:
    """Return whether one half of the features identifies each distinct record. halves: their digests, if known."""
    firsts = {each[0] for each in halves if each}
    seconds = {each[1] for each in halves if each}
    return len(halves) in (len(firsts), len(seconds))
