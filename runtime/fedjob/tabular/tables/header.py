"""The header of a table that people have laid out: which row it is, and what it names."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from . import markers
from .conversion import TRUTH
from .names import key_of, name_of
from .numbers import is_number
from .options import Options

SAMPLE_ROWS = 200

Row = tuple[int, list[str]]  # the number of its first line, and its cells without padding


@dataclass(frozen=True)
class Header:
    """A table's header. cells: as written. below: the first rows under it."""

    line: int
    cells: list[str]
    names: list[str]
    below: list[Row]


def find_header(sample: list[Row], wanted: Sequence[str], options: Options, unit: str) -> Header:
    """Return the header among the first rows that are not empty. Raises ValueError.

    wanted: names that the header should have. unit: "line" or "row", for messages.
    """
    if options.header_line is not None:
        if not sample or sample[0][0] != options.header_line:
            raise ValueError(f"{unit} {options.header_line} is empty or skipped, so it cannot be the header_line")
        position = 0
    elif not sample:
        raise ValueError("the file is empty")
    else:
        position = _find_by_names(sample, wanted, unit)
        _require_names(sample[position], wanted, unit)
    line, cells = sample[position]
    return Header(line, cells, _list_names(cells), sample[position + 1 :])


def reject_second_header(header: Header, positions: Iterable[int], options: Options, unit: str) -> None:
    """Raise ValueError if the first row has only words in these columns, above columns of numbers."""
    if options.all_rows or len(header.below) < 2:
        return
    (line, first), *rest = header.below
    if first == header.cells or any(map(_is_value, first)):
        return
    labeled = 0
    for position in positions:
        if position >= len(first) or _is_missing(first[position], options.list_markers(header.names[position])):
            continue
        cells = [cells[position] for _, cells in rest if position < len(cells) and not _is_missing(cells[position])]
        labeled += bool(cells) and all(map(_is_value, cells))
    if labeled >= 2:
        raise ValueError(
            f"{unit} {line} has text above columns of numbers, like a second header; pass skip_lines=[{line}], or "
            f"header_line={line} if it is the header, or all_rows=True if it is data"
        )


def find_usual(counts: Iterable[int]) -> int:
    """Return the most frequent count; of several, the largest."""
    return max(Counter(counts).items(), key=lambda item: item[::-1], default=(0, 0))[0]


def count_filled(cells: list[str]) -> int:
    """Return how many cells are not empty."""
    return len(cells) - cells.count("")


def _is_value(cell: str) -> bool:
    return is_number(cell) or cell.lower() in TRUTH


def _is_missing(cell: str, added: Sequence[object] = ()) -> bool:
    return not cell or cell in markers.IN_NUMBERS or cell in added


def _find_by_names(sample: list[Row], wanted: Sequence[str], unit: str) -> int:
    """Return which row is the header: the first with most of the wanted names, or else the first that is no title."""
    keys = set(map(key_of, wanted))
    for position, (_, cells) in enumerate(sample):
        if _has_most_names(cells, keys):
            _reject_data_above(sample[position], sample[:position], keys, unit)
            return position
    return _find_below_titles(sample, keys)


def _has_most_names(cells: list[str], keys: set[str]) -> bool:
    """Return whether a row has more than half of the wanted names, and at least two. keys: those of the names."""
    found = len(keys.intersection(map(key_of, cells)))
    return found >= 2 and 2 * found > len(keys)


def _reject_data_above(header: Row, above: list[Row], keys: set[str], unit: str) -> None:
    """Raise ValueError if a row above the header has numbers in at least half of the wanted columns.

    Such a row may be data, which must not be dropped as a title.
    """
    header_line, names = header
    wanted_columns = [column for column, name in enumerate(names) if key_of(name) in keys]
    for line, cells in above:
        if len(cells) != len(names):
            continue
        numbers = sum(is_number(cells[column]) for column in wanted_columns)
        if 2 * numbers >= len(wanted_columns):
            raise ValueError(
                f"{unit} {line} has numbers above the header in {unit} {header_line}; move or delete it, or pass "
                f"header_line={header_line} to skip it"
            )


def _find_below_titles(sample: list[Row], keys: set[str]) -> int:
    """Return the position of the first row that is no title, unless a row above the data has the one wanted name."""
    rows = [cells for _, cells in sample]
    usual = find_usual(map(count_filled, rows))
    # A title fills few cells of its row.
    wide = [position for position, cells in enumerate(rows) if 2 * count_filled(cells) > usual]
    if keys:
        # A single name is weak evidence, so it counts only above the data.
        for position in _list_header_candidates(rows, wide):
            if keys.issubset(map(key_of, rows[position])):
                return position
    return wide[0]


def _list_header_candidates(rows: list[list[str]], wide: list[int]) -> list[int]:
    """Return the positions of the rows above the data that may be the header. wide: those of rows that are no title."""
    with_numbers = (position for position in wide if any(map(is_number, rows[position])))
    first_data = next(with_numbers, len(rows))
    wide_above_data = [position for position in wide if position < first_data]
    if wide_above_data:
        return wide_above_data
    # A header with unnamed columns is as narrow as a title, but it stands right above the data.
    return [first_data - 1] if first_data > 0 else []


def _require_names(row: Row, wanted: Sequence[str], unit: str) -> None:
    """Raise ValueError if the supposed header looks like data."""
    line, cells = row
    names = [name_of(cell) for cell in cells]
    numeric = [name for name in names if is_number(name)]
    whole = [int(name) for name in numeric if name.isdigit() and len(name) < 6]
    counting = len(whole) == len(numeric) > 2 and whole == list(range(whole[0], whole[0] + len(whole)))
    recognized = not set(map(key_of, wanted)).isdisjoint(map(key_of, names))
    if numeric and not counting and not recognized:  # years or pixels count up
        raise ValueError(
            f"{unit} {line}, column {names.index(numeric[0]) + 1}: found a number, expected the column's name; "
            "add a header that names every column, or pass header_line= with the number of the header's line"
        )


def _list_names(cells: list[str]) -> list[str]:
    names = [name_of(cell) for cell in cells]
    while len(names) > 1 and not names[-1]:
        names.pop()
    return [name or f"Unnamed: {i}" for i, name in enumerate(names)]  # as pandas calls them
