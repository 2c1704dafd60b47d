"""Whether a dataset's equal records are copies, as after oversampling, or people with equal values.  PURE

Where whole records are equal by chance, parts of them are equal far more often. So if half of the features already
tell nearly all distinct records apart, chance does not explain the equal ones.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Hashable, Iterable, Sequence

# Smaller numbers occur in correct data: a placeholder for missing values, a few rows that were entered twice.
_LEAST_DISTINCT = 32
_LEAST_REPEATED = 5
_LEAST_SHARE_OF_COPIES = 0.05
# Oversampled data still has the coincidences of its original records.
_LEAST_SHARE_TOLD_APART = 0.8
_REPEATS_PER_SHARED_HALF = 3
_REPEATS_PER_CONFLICT = 50


def are_frequent(occurrences: Collection[int]) -> bool:
    """Return whether more records are equal than a few mistakes explain. occurrences: of each distinct record."""
    records, distinct = sum(occurrences), len(occurrences)
    has_many_copies = records - distinct >= _LEAST_SHARE_OF_COPIES * records
    return has_many_copies and distinct >= _LEAST_DISTINCT and _count_repeated(occurrences) >= _LEAST_REPEATED


def exclude_chance(occurrences: Collection[int], halves: Sequence[tuple[bytes, bytes] | None]) -> bool:
    """Return whether distinct records share parts too rarely for chance to have made whole records equal.

    halves: for each distinct record, the digests of the two halves of its features; None if it has no such features.
    """
    known = [each for each in halves if each is not None]
    if len(known) < len(halves):
        return False
    repeated = _count_repeated(occurrences)
    # Equal features with different labels belong to different people.
    if _count_shared(known) * _REPEATS_PER_CONFLICT > repeated:
        return False
    return any(_identifies(half, repeated) for half in zip(*known, strict=True))


def _identifies(half: Sequence[bytes], repeated: int) -> bool:
    tells_most_apart = len(set(half)) >= _LEAST_SHARE_TOLD_APART * len(half)
    return tells_most_apart and _count_shared(half) * _REPEATS_PER_SHARED_HALF <= repeated


def _count_shared(digests: Iterable[Hashable]) -> int:
    return _count_repeated(Counter(digests).values())


def _count_repeated(occurrences: Iterable[int]) -> int:
    return sum(count > 1 for count in occurrences)
