"""Which rows below a header are records, as opposed to repeated headers, notes and lines that the caller skips."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator, Sequence, Set

from .header import Header, Row, count_filled
from .names import key_of
from .numbers import is_number
from .options import Options


def resolve_skipped(rows: Iterable[Row], options: Options) -> frozenset[int]:
    """Return the numbers of the lines to skip. `rows` is consumed only if some count from the end."""
    skipped = {line for line in options.skip_lines if line > 0}
    if from_end := [line for line in options.skip_lines if line < 0]:
        last = deque((line for line, _ in rows), maxlen=-int(min(from_end)))
        skipped.update(last[line] for line in from_end if -line <= len(last))
    return frozenset(skipped)


def drop_skipped(rows: Iterable[Row], skipped: Set[int], options: Options) -> Iterator[Row]:
    """Yield the rows that are neither skipped nor above the header that the caller names."""
    start = options.header_line or 1
    return (row for row in rows if row[0] >= start and row[0] not in skipped)


def is_lone(cells: list[str]) -> bool:
    """Return whether only the first cell of a row is filled."""
    return bool(cells[0]) and count_filled(cells) == 1


class RecordFilter:
    """Passes on the rows of a table in their order, and holds back what may be notes below it.

    A note has nothing but a first cell, which is unlike the others of its column or set off by a blank line.
    wanted: the names of the columns that the caller declares.
    """

    def __init__(self, header: Header, wanted: Sequence[str], options: Options, unit: str) -> None:
        self._header, self._unit = header, unit
        self._header_cells = set(header.cells)
        self._finds_notes = not options.all_rows and len(header.names) > 1
        self._first_cells = [cells[0] for _, cells in header.below if cells[0] and not is_lone(cells)]
        self._first_is_declared = key_of(header.names[0]) in map(key_of, wanted)
        self._follows_blank = False
        self._has_blanks_between_records = False
        self.held: list[Row] = []

    def take(self, row: Row) -> list[Row]:
        """Return the rows that are now known to be records. Raises ValueError."""
        line, cells = row
        is_set_off, self._follows_blank = self._follows_blank, not any(cells)
        if self._follows_blank:
            return []
        if cells == self._header.cells:  # exports that were joined repeat it
            return []
        if cells[0] in self._header_cells and sorted(cells) == sorted(self._header.cells):
            raise ValueError(
                f"{self._unit} {line} repeats the header with the columns in another order; give the joined "
                "tables the same order"
            )
        if self._finds_notes and is_lone(cells) and not is_number(cells[0]):
            stands_apart = is_set_off and not self._has_blanks_between_records
            if stands_apart or self._is_unlike_its_column(cells[0]):
                self.held.append(row)
                return []
        self._has_blanks_between_records |= is_set_off
        records, self.held = [*self.held, row], []
        return records

    def _is_unlike_its_column(self, cell: str) -> bool:
        above = self._first_cells
        if not above:
            return False
        if len(self._header.names) == 2 and not all(map(is_number, above)):  # such as a sentence without its label
            return False
        more_words = len(cell.split()) - max(len(each.split()) for each in above)
        if len(above) >= 3 and all(map(_has_digit, above)):  # IDs, dates or measurements
            if not self._first_is_declared:
                return more_words > 0 or not _has_digit(cell)
            if not any(map(is_number, above)):
                return more_words > 0
        # It takes more to tell a note from a name, a category or a result such as "not measured".
        is_punctuated = ":" in cell or not cell[0].isalnum()
        return more_words >= (1 if is_punctuated else 3)


def _has_digit(cell: str) -> bool:
    return any(map(str.isdigit, cell))
