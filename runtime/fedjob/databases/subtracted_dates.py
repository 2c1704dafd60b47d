"""Columns that MySQL has computed as `a - b` from two dates, which it takes for the numbers YYYYMMDD.  PURE

Such a difference is 10,000 × years + 100 × months + days, with at most 11 months and 30 days of either sign. Most
integers cannot be written so, and a column of other numbers is therefore ruled out within a few rows.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

_MOST_DAYS: Final = 30
_MOST_MONTHS: Final = 11
_MIDNIGHT: Final = 1_000_000  # the digits HHMMSS of a timestamp
_FEWEST_DAYS: Final = 32  # distinct ones, and hence of both signs; other numbers get that far once in ten million times
_FEWEST_MONTHS: Final = 3


class SubtractedDates:
    """Follows the integer columns of a result while all their values could be such differences."""

    def __init__(self, positions: Iterable[int]) -> None:
        self._seen: dict[int, set[tuple[int, int]]] = {position: set() for position in positions}

    def add(self, rows: Sequence[Sequence[bytes | None]]) -> None:
        """Examine further rows, whose values are digits."""
        for position, seen in list(self._seen.items()):
            values = {row[position] for row in rows}
            seen.update(_split(int(value)) for value in values if value is not None)
            if any(abs(months) > _MOST_MONTHS or abs(days) > _MOST_DAYS for months, days in seen):
                del self._seen[position]

    def find(self) -> int | None:
        """Return the position of a column whose values prove the mistake, if there is one."""
        for position, seen in self._seen.items():
            months = {each for each, _ in seen}
            days = {each for _, each in seen}
            if len(days) >= _FEWEST_DAYS and len(months) >= _FEWEST_MONTHS:
                return position
        return None


def _split(value: int) -> tuple[int, int]:
    """Return the months and the days of a difference, each between -50 and 49."""
    if value % _MIDNIGHT == 0:
        value //= _MIDNIGHT
    hundreds, days = divmod(value + 50, 100)
    months = (hundreds + 50) % 100
    return months - 50, days - 50
