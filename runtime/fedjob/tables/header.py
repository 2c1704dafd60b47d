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
    for i, (header_line, cells) in enumerate(sample):
        if 2 * len(keys.intersection(map(key_of, cells))) <= max(len(keys), 2):
            continue
        # A row with numbers in the wanted columns may be data, which must not be dropped as a title.
        own = [j for j, cell in enumerate(cells) if key_of(cell) in keys]
        for line, above in sample[:i]:
            if len(above) == len(cells) and 2 * sum(is_number(above[j]) for j in own) >= len(own):
                raise ValueError(
                    f"{unit} {line} has numbers above the header in {unit} {header_line}; move or delete it, or pass "
                    f"header_line={header_line} to skip it"
                )
        return i
    usual = find_usual(count_filled(cells) for _, cells in sample)  # a title fills few cells of its row
    wide = [i for i, (_, cells) in enumerate(sample) if 2 * count_filled(cells) > usual]
    data = next((i for i in wide if any(map(is_number, sample[i][1]))), len(sample))
    # A single name is weak evidence, so it counts only above the data. A narrow header is one with unnamed columns.
    candidates = [i for i in wide if i < data] or range(data)[-1:]
    named = (i for i in candidates if keys and keys.issubset(map(key_of, sample[i][1])))
    return next(named, wide[0])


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
