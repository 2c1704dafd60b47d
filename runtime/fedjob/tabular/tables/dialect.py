"""The rows of a CSV text, as the standard library reads them, and the separator that makes them regular."""

from __future__ import annotations

import csv
import re
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice

from .decoding import Text
from .header import SAMPLE_ROWS, Row, find_usual
from .options import Options

_SEPARATORS = "\t;|,"  # the comma is last, because numbers contain it too
_DECLARATION = re.compile(rb'"?sep=([^"\r\n][\x80-\xbf]*)"?[,;\t]*(?=[\r\n])', re.IGNORECASE)
_LINE = re.compile(rb"[^\r\n]*(?:\r\n?|\n)|[^\r\n]+")


def detect_separator(text: Text, options: Options) -> str:
    """Return the separator that the file declares, or else the one that fits most of the first rows."""
    if declared := _DECLARATION.match(next(text.read_blocks(), b"")):
        return declared[1].decode()[0]
    return max(_SEPARATORS, key=lambda separator: _count_regular_rows(text, separator, options))


class Lines:
    """The lines of a text, to be taken one by one or a block at a time. number: that of the next line.

    Excel's first line `sep=;` counts as an empty one. So do the lines that the caller skips, which may be invalid CSV.
    """

    def __init__(self, text: Text, options: Options) -> None:
        self._skipped = frozenset(options.skip_lines)
        self._blocks = text.read_blocks()
        self._block = next(self._blocks, b"")
        declared = _DECLARATION.match(self._block)
        self._position = declared.end() if declared else 0
        self.number = 1

    def __iter__(self) -> Lines:
        return self

    def __next__(self) -> str:
        while not (found := _LINE.match(self._block, self._position)):
            self._block, self._position = next(self._blocks), 0
        self._position = found.end()
        self.number += 1
        return "\n" if self.number - 1 in self._skipped else found[0].decode()

    @property
    def between_blocks(self) -> bool:
        """Whether the current block is used up."""
        return self._position == len(self._block)

    def peek_block(self) -> bytes | None:
        """Return the rest of the current block, or else the next block; None at the end of the text."""
        while self.between_blocks:
            if (block := next(self._blocks, None)) is None:
                return None
            self._block, self._position = block, 0
        return self._block[self._position :]

    def skip_block(self, lines: int) -> None:
        """Move past what `peek_block` returned, which has this many lines."""
        self._position = len(self._block)
        self.number += lines


def parse_rows(lines: Lines, separator: str) -> Iterator[Row]:
    """Yield the rows, empty ones too. Takes no more lines than each needs. Raises ValueError."""
    line = lines.number
    try:
        for cells in csv.reader(lines, delimiter=separator, skipinitialspace=True, strict=True):
            if lines.number > line + 1 and _holds_rows(cells, separator):
                raise ValueError(f"line {line}: a stray quotation mark joins the next rows into one cell; delete it")
            yield line, [cell.strip() for cell in cells]
            line = lines.number
    except csv.Error:
        raise ValueError(
            f"line {line}: a quotation mark is not closed at the end of its cell, or the cell has more than "
            f'{csv.field_size_limit():,} characters; inside a quoted cell, write "" for a quotation mark'
        ) from None


def read_rows(text: Text, separator: str, options: Options) -> Iterator[Row]:
    """Yield the rows from `header_line` on that are not empty. The lines above it need not be valid CSV."""
    lines = Lines(text, options)
    skip_to(lines, options.header_line or 1)
    return (row for row in parse_rows(lines, separator) if any(row[1]))


def skip_to(lines: Lines, number: int) -> None:
    """Drop the lines before the one with this number."""
    deque(islice(lines, number - lines.number), maxlen=0)


def _count_regular_rows(text: Text, separator: str, options: Options) -> float:
    """Return how many of the first rows this separator divides into the same number of cells."""
    widths = []
    with suppress(ValueError):
        for _, cells in islice(read_rows(text, separator, options), SAMPLE_ROWS):
            widths.append(len(cells))
    usual = find_usual(widths)
    if usual > 1:
        return widths.count(usual)
    return 0.5 if separator == "," else 0  # a single column


def _holds_rows(cells: list[str], separator: str) -> bool:
    """Return whether a row spans lines that are each a whole row, as between two ditto marks."""
    joined = separator.join(cell if "\n" in cell or "\r" in cell else "" for cell in cells)
    if len(cells) < 3 or joined.count(separator) < 2 * (len(cells) - 1):
        return False
    return all(line.count(separator) == len(cells) - 1 for line in joined.splitlines() if line)
