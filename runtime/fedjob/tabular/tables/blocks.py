"""Arrow's CSV parser, for the blocks of a file in which every line is one ordinary record.

It is several times faster than the standard library's, and converts only the wanted columns. But it tells no line
numbers, and tolerates broken quotes. So any block in doubt is left to `dialect.parse_rows`.
"""

from __future__ import annotations

import csv
from collections.abc import Sequence

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.csv

from .records import is_lone
from .strings import find, get_bytes


class BlockParser:
    """Parses blocks whose rows have `width` cells.

    positions: the columns to return, beginning with 0. header: its cells. spare: columns that must be empty.
    """

    def __init__(
        self,
        separator: str,
        width: int,
        positions: Sequence[int],
        header: Sequence[str],
        spare: Sequence[int],
    ) -> None:
        self._separator = separator
        self._positions = positions
        self._spare = spare
        self._header = {*header, ""}
        self._names = [str(position) for position in range(width)]
        included = [str(position) for position in {*positions, *spare}]
        self._conversion = pyarrow.csv.ConvertOptions(
            include_columns=included, column_types=dict.fromkeys(included, pa.binary())
        )

    def parse(self, content: bytes) -> list[pa.Array] | None:
        """Return the cells of the wanted columns without padding, or None unless every line is an ordinary record."""
        if not self._separator.isascii() or self._has_padded_quote(content) or not self._ends_with_record(content):
            return None
        try:
            table = pyarrow.csv.read_csv(
                pa.BufferReader(content),
                pyarrow.csv.ReadOptions(use_threads=False, block_size=len(content) + 1, column_names=self._names),
                pyarrow.csv.ParseOptions(delimiter=self._separator, newlines_in_values=True),
                self._conversion,
            )
        except pa.ArrowInvalid:  # a row has too few or too many cells
            return None
        if table.num_rows != _count_lines(content):  # a line is blank, or a cell has a line break
            return None
        if not all(find(_get_cells(table, position), [""]).all() for position in self._spare):
            return None
        columns = [_get_cells(table, position) for position in self._positions]
        return None if self._may_have_blank_row_or_header(columns) else columns

    def _has_padded_quote(self, content: bytes) -> bool:
        """Return whether a space precedes an opening quotation mark, which Arrow would take for text."""
        if b'"' not in content or b" " not in content:
            return False
        characters = np.frombuffer(content, np.uint8)
        return bool(((characters[:-1] == ord(" ")) & (characters[1:] == ord('"'))).any())

    def _ends_with_record(self, content: bytes) -> bool:
        """Return whether the last line is a whole row, and not a note."""
        start = content.rfind(b"\n", 0, -1) + 1
        last = content[start:].rstrip(b"\r\n").rpartition(b"\r")[2].decode()
        try:
            cells = next(csv.reader([last], delimiter=self._separator, strict=True))
        except csv.Error:
            return False
        return len(self._names) == 1 or bool(cells and not is_lone([cell.strip() for cell in cells]))

    def _may_have_blank_row_or_header(self, columns: list[pa.Array]) -> bool:
        suspects = np.ones(len(columns[0]), np.bool_)
        for column in columns:
            suspects &= find(column, self._header)
            if not suspects.any():
                return False
        return True


def _get_cells(table: pa.Table, position: int) -> pa.Array:
    """Return a column's cells as strings without padding."""
    [cells] = table[str(position)].chunks  # Arrow's block size covers the whole block
    strings = cells.view(pa.string())  # `Text` has validated the UTF-8
    content = get_bytes(cells)
    may_have_padding = content.min(initial=127) <= ord(" ") or content.max(initial=0) >= 128
    return pc.utf8_trim_whitespace(strings) if may_have_padding else strings


def _count_lines(content: bytes) -> int:
    end = ord("\n") if b"\n" in content else ord("\r")
    return int(np.count_nonzero(np.frombuffer(content, np.uint8)[:-1] == end)) + 1
