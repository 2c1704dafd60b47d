"""The layout of a CSV text: its separator, header and rows.

pandas fills short rows, takes the surplus of long ones for an index, and does not tell on which line a row was.
So the standard library's reader checks the rows first.
"""

from __future__ import annotations

import csv
import io
import re
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import chain, islice
from unicodedata import normalize

from ..text.sanitize import one_line
from .numbers import is_number

SEPARATORS = "\t;|,"  # the comma is last, because numbers contain it too
_SAMPLE_ROWS = 200
_DECLARATION = re.compile(r'"?sep=([^"\r\n])"?[,;\t]*(?=[\r\n])', re.IGNORECASE)
_LINE = re.compile(r"[^\r\n]*(?:\r\n?|\n)|[^\r\n]+")
_SUMMARY = re.compile(
    r"(?:(?:grand |sub-?)?total[es]?(?: général)?|totaal|sum|summ[ae]|somme|gesamt(?:summe|ergebnis)?|zwischensumme"
    r"|итого|合計|合计|overall|mean|average|avg|median|mittelwert|durchschnitt|moyenne|promedio)(?: \d{4}| ?\(.*\))?",
    re.IGNORECASE,
)

Row = tuple[int, list[str]]  # the number of its first line, and its cells


@dataclass(frozen=True)
class Layout:
    """A table without its decorations.

    body: the rows as standard CSV in UTF-8, each with a cell for every name. lines: where each was in the file.
    """

    separator: str
    names: list[str]
    body: bytes
    lines: list[int]


def layout_of(text: str, separator: str | None, wanted: Sequence[str], categories: Sequence[str]) -> Layout:
    """Find the table in a text. Raises ValueError if there is none, or if a row does not fit the header.

    wanted: names that the header should have. categories: columns in which a word such as "Total" can be a value.
    """
    if declared := _DECLARATION.match(text):
        text, separator = text[declared.end() :], separator or declared[1]
    separator = separator or max(SEPARATORS, key=lambda each: _regular_rows(text, each))
    rows = _rows(text, separator)
    sample = list(islice(rows, _SAMPLE_ROWS))
    if not sample:
        raise ValueError("the file is empty")
    at = _header_position(sample, wanted)
    header, below = sample[at], sample[at + 1 :]
    names = _names(*header, wanted)
    width = max(len(names), _usual([len(cells) for _, cells in below]))

    body = io.TextIOWrapper(io.BytesIO(), encoding="utf-8", newline="")
    writer, lines, last = csv.writer(body), [], []
    labels: dict[tuple[str, str], list[int]] = {}
    for line, cells in chain(below, rows):
        if cells == header[1]:  # exports that were joined repeat it
            continue
        if len(cells) != width or "".join(cells[len(names) :]).strip():
            raise ValueError(_misfit(line, cells, header[0], names, width, separator))
        if _holds_rows(cells, separator):
            raise ValueError(f"line {line}: a stray quotation mark joins the next rows into one cell; delete it")
        first = cells[0] or next(filter(None, cells))
        if _SUMMARY.fullmatch(label := first.strip(" :")):
            labels.setdefault((names[cells.index(first)], label), []).append(line)
        writer.writerow(last := cells[: len(names)])
        lines.append(line)
    if not lines:
        raise ValueError(f"no rows below the header in line {header[0]}")
    for (name, label), found in labels.items():
        # "Total" can also be a category, as of a knee replacement.
        if key_of(name) not in map(key_of, categories):
            raise ValueError(
                f"line {found[0]} is labeled as a row of totals or means; delete it, or name the column "
                f"{quoted(name)} in text=[...] if that word is one of its categories"
            )
        if found == lines[-1:] or label.lower().startswith(("sub", "zwischen", "grand")):
            raise ValueError(f"line {found[0]} is a row of totals or means; delete it")
    if len(names) > 2 and _filled(last[1:]) == 0 and not is_number(last[0].strip()):
        raise ValueError(f"line {lines[-1]} has only text in its first column; delete notes below the table")
    return Layout(separator, names, body.detach().getvalue(), lines)


def name_of(cell: str) -> str:
    """Return a column's name without padding, line breaks or differences that do not show."""
    return " ".join(normalize("NFC", cell).replace("\u200b", "").split())


def key_of(cell: str) -> str:
    """Return a column's name without regard to case, which databases change in their exports."""
    return name_of(cell).casefold()


def quoted(name: str) -> str:
    """Return a column's name for a message."""
    return f'"{one_line(name, 60)}"'


def _rows(text: str, separator: str) -> Iterator[Row]:
    """Yield the rows that are not empty."""
    source = (found[0] for found in _LINE.finditer(text))
    reader = csv.reader(source, delimiter=separator, skipinitialspace=True, strict=True)
    line = 1
    try:
        for cells in reader:
            if any(map(str.strip, cells)):
                yield line, cells
            line = reader.line_num + 1
    except csv.Error:
        raise ValueError(
            f"line {line}: a quotation mark is not closed at the end of its cell, or the cell has more than "
            f'{csv.field_size_limit():,} characters; inside a quoted cell, write "" for a quotation mark'
        ) from None


def _regular_rows(text: str, separator: str) -> float:
    """Return how many of the first rows this separator divides into the same number of cells."""
    widths = []
    with suppress(ValueError):
        for _, cells in islice(_rows(text, separator), _SAMPLE_ROWS):
            widths.append(len(cells))
    usual = _usual(widths)
    if usual > 1:
        return widths.count(usual)
    return 0.5 if separator == "," else 0  # a single column


def _usual(counts: list[int]) -> int:
    """Return the most frequent count; of several, the largest."""
    return max(Counter(counts).items(), key=lambda item: item[::-1], default=(0, 0))[0]


def _filled(cells: list[str]) -> int:
    return sum(1 for cell in cells if cell.strip())


def _header_position(sample: list[Row], wanted: Sequence[str]) -> int:
    """Return which row is the header: the first with most of the wanted names, or else the first that is no title."""
    keys = set(map(key_of, wanted))
    for i, (_, cells) in enumerate(sample):
        if 2 * len(keys.intersection(map(key_of, cells))) > max(len(keys), 2):
            # A row with numbers in the wanted columns may be data, which must not be dropped as a title.
            own = [j for j, cell in enumerate(cells) if key_of(cell) in keys]
            for line, above in sample[:i]:
                if len(above) == len(cells) and 2 * sum(is_number(above[j].strip()) for j in own) >= len(own):
                    raise ValueError(
                        f"line {line} has numbers above the header in line {sample[i][0]}; move or delete it"
                    )
            return i
    usual = _usual([_filled(cells) for _, cells in sample])  # a title fills few cells of its row
    return next(i for i, (_, cells) in enumerate(sample) if 2 * _filled(cells) > usual)


def _holds_rows(cells: list[str], separator: str) -> bool:
    """Return whether a row spans lines that are each a whole row, as between two ditto marks."""
    joined = separator.join(cells)
    if len(cells) < 3 or joined.count(separator) < 2 * (len(cells) - 1):
        return False
    return all(line.count(separator) == len(cells) - 1 for line in joined.splitlines() if line)


def _names(line: int, cells: list[str], wanted: Sequence[str]) -> list[str]:
    names = [name_of(cell) for cell in cells]
    while len(names) > 1 and not names[-1]:
        names.pop()
    numeric = [name for name in names if is_number(name)]
    whole = [int(name) for name in numeric if name.isdigit() and len(name) < 6]
    counting = len(whole) == len(numeric) > 2 and whole == list(range(whole[0], whole[0] + len(whole)))
    recognized = not set(map(key_of, wanted)).isdisjoint(map(key_of, names))
    if numeric and not counting and not recognized:  # years or pixels count up
        raise ValueError(
            f"line {line}, column {names.index(numeric[0]) + 1}: found a number, expected the column's name; "
            "add a header that names every column"
        )
    return [name or f"Unnamed: {i}" for i, name in enumerate(names)]  # as pandas calls them


def _misfit(line: int, cells: list[str], header_line: int, names: list[str], width: int, separator: str) -> str:
    start = f"line {line} has {len(cells)} cell{'s' * (len(cells) > 1)}"
    if len(cells) < len(names):
        return (
            f"{start}, expected {width}: it ends before column {len(cells) + 1}; write a separator for each empty "
            "cell, and delete notes and totals"
        )
    if "".join(cells[len(names) :]).strip():
        start += f", but the header in line {header_line} names {len(names)} columns"
    else:
        start += f", but most rows have {width}"
    return f"{start}; name every column, and put cells that contain {separator!r} in quotation marks"
