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
        self, separator: str, width: int, positions: Sequence[int], header: Sequence[str], spare: Sequence[int]
    ) -> None:
        self._separator, self._positions, self._spare = separator, positions, spare
        self._header = {*header, ""}
        self._names = [str(position) for position in range(width)]
        included = [str(position) for position in {*positions, *spare}]
        self._conversion = pyarrow.csv.ConvertOptions(
            include_columns=included, column_types=dict.fromkeys(included, pa.string()), check_utf8=False
        )

    def parse(self, block: str) -> list[pa.Array] | None:
        """Return the cells of the wanted columns without padding, or None unless every line is an ordinary record."""
        content = block.encode()
        if not self._separator.isascii() or self._has_padded_quote(content) or not self._ends_with_record(block):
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
        if not all(find(_trim(table, position), [""]).all() for position in self._spare):
            return None
        columns = [_trim(table, position) for position in self._positions]
        return None if self._may_have_blank_row_or_header(columns) else columns

    def _has_padded_quote(self, content: bytes) -> bool:
        """Return whether a space precedes an opening quotation mark, which Arrow would take for text."""
        if b'"' not in content or b" " not in content:
            return False
        characters = np.frombuffer(content, np.uint8)
        return bool(((characters[:-1] == ord(" ")) & (characters[1:] == ord('"'))).any())

    def _ends_with_record(self, block: str) -> bool:
        """Return whether the last line is a whole row, and not a note."""
        start = block.rfind("\n", 0, -1) + 1
        last = block[start:].rstrip("\r\n").rpartition("\r")[2]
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


def _trim(table: pa.Table, position: int) -> pa.Array:
    [cells] = table[str(position)].chunks  # Arrow's block size covers the whole block
    characters = get_bytes(cells).view(np.int8)  # signed, so non-ASCII bytes are negative
    return pc.utf8_trim_whitespace(cells) if characters.min(initial=127) <= ord(" ") else cells


def _count_lines(content: bytes) -> int:
    characters = np.frombuffer(content, np.uint8)
    ends = characters == ord("\n")
    if b"\r" in content:
        ends[:-1] |= (characters[:-1] == ord("\r")) & ~ends[1:]
    return int(np.count_nonzero(ends[:-1])) + 1
