"""A CSV file as a source of cells."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from itertools import islice
from typing import IO

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from . import decimal_mark, dialect
from .blocks import BlockParser
from .decoding import Text
from .header import SAMPLE_ROWS, Header, Row, find_header, find_usual, reject_second_header
from .options import Options
from .records import RecordFilter, drop_skipped, resolve_skipped
from .source import Cells, Column

Part = tuple[NDArray[np.int64], list[pa.Array]]  # consecutive records: their lines, and the cells of each column


class DelimitedFile:
    """A text file with a separator between cells. wanted: names that its header should have. Raises ValueError."""

    unit = "line"
    laid_out = True

    def __init__(self, file: IO[bytes], wanted: Sequence[str], options: Options) -> None:
        self._text, self._wanted, self._options = Text(file, options), wanted, options
        self._separator = options.separator or dialect.detect_separator(self._text, options)
        self.separator: str | None = self._separator
        self._skipped = resolve_skipped(self._read_rows(), options)
        sample = list(islice(drop_skipped(self._read_rows(), self._skipped, options), SAMPLE_ROWS))
        self._header = find_header(sample, wanted, options, self.unit)
        if self._has_row_names(self._header):
            self._header = replace(self._header, names=["Unnamed: 0", *self._header.names])
        self.names = self._header.names
        cells_below = (cell for _, cells in self._header.below for cell in cells)
        self.has_decimal_commas = self._separator == ";" and decimal_mark.show_only_commas(cells_below)
        # Some programs end every row, but not the header, with a separator.
        self._width = max(len(self.names), find_usual(len(cells) for _, cells in self._header.below))

    def read(self, positions: Collection[int]) -> Cells:
        """Return the cells of these columns and of the first. Raises ValueError if a row does not fit the header."""
        reject_second_header(self._header, positions, self._options, self.unit)
        positions = sorted({0, *positions})
        records = RecordFilter(self._header, self._wanted, self._options, self.unit)
        parts = [part for part in self._read_parts(positions, records) if len(part[0])]
        if not parts:
            raise ValueError(f"no rows below the header in line {self._header.line}")
        columns = {}
        for i, position in enumerate(positions):
            text = pa.chunked_array([cells[i] for _, cells in parts])
            columns[position] = Column(text)
        lines = np.concatenate([lines for lines, _ in parts])
        return Cells(columns, lines, notes=tuple(line for line, _ in records.held))

    def _read_rows(self) -> Iterator[Row]:
        return dialect.read_rows(self._text, self._separator, self._options)

    def _has_row_names(self, header: Header) -> bool:
        """Return whether R's `write.table` has put a quoted name before each row, and no name above it."""
        rows = [cells for _, cells in header.below]
        if {len(cells) for cells in rows} != {len(header.cells) + 1} or len({cells[0] for cells in rows}) < len(rows):
            return False
        text = list(islice(dialect.Lines(self._text, self._options), header.below[-1][0]))
        written = [text[line - 1] for line in (header.line, *(line for line, _ in header.below))]
        if not all(line.startswith('"') for line in written):
            return False
        if any(cells[-1] for cells in rows):
            return True
        if any(line.count('"') < 2 * len(header.cells) for line in written):  # R does not quote numbers
            raise ValueError(
                f"line {header.line} has one cell fewer than the rows, which either begin with R's row names or end "
                "with a separator; export it with row.names=FALSE, or end the header with a separator too"
            )
        return False

    def _read_parts(self, positions: list[int], records: RecordFilter) -> Iterator[Part]:
        """Yield the records block by block: through Arrow where that is safe, and otherwise row by row."""
        spare = range(len(self.names), self._width)
        parser = BlockParser(self._separator, self._width, positions, self._header.cells, spare)
        lines = dialect.Lines(self._text, self._options)
        dialect.skip_to(lines, self._header.line)
        next(dialect.parse_rows(lines, self._separator))  # the header
        while (block := lines.peek_block()) is not None:
            columns = None if records.held else parser.parse(block)
            if columns is None:
                yield self._parse_block_by_row(lines, positions, records)
                continue
            numbers = np.arange(lines.number, lines.number + len(columns[0]))
            lines.skip_block(len(numbers))
            if self._skipped and not (kept := ~np.isin(numbers, list(self._skipped))).all():
                numbers, columns = numbers[kept], [cells.filter(pa.array(kept)) for cells in columns]
            yield numbers, columns

    def _parse_block_by_row(self, lines: dialect.Lines, positions: list[int], records: RecordFilter) -> Part:
        found: list[Row] = []
        for row in dialect.parse_rows(lines, self._separator):
            if row[0] not in self._skipped:
                found += map(self._check_width, records.take(row))
            if lines.between_blocks:
                break
        numbers = np.array([line for line, _ in found], np.int64)
        return numbers, [pa.array([cells[position] for _, cells in found], pa.string()) for position in positions]

    def _check_width(self, row: Row) -> Row:
        line, cells = row
        if len(cells) != self._width or any(cells[len(self.names) :]):
            raise ValueError(self._explain_misfit(line, cells))
        return row

    def _explain_misfit(self, line: int, cells: list[str]) -> str:
        start = f"line {line} has {len(cells)} cell{'s' * (len(cells) > 1)}"
        if len(cells) < len(self.names):
            return (
                f"{start}, expected {self._width}: it ends before column {len(cells) + 1}; write a separator for "
                f"each empty cell, and delete notes and totals or pass skip_lines=[{line}]"
            )
        if any(cells[len(self.names) :]):
            start += f", but the header in line {self._header.line} names {len(self.names)} columns"
        else:
            start += f", but most rows have {self._width}"
        return f"{start}; name every column, and put cells that contain {self._separator!r} in quotation marks"
