"""A sheet of an Excel workbook as a source of cells."""

from __future__ import annotations

import datetime
import math
import zipfile
import zlib
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from itertools import islice
from typing import IO, Any
from xml.etree.ElementTree import ParseError

import numpy as np
import pyarrow as pa
import python_calamine as calamine

from . import xlsx
from .header import SAMPLE_ROWS, Header, Row, find_header, reject_second_header
from .names import key_of, quoted
from .numbers import LARGEST_WHOLE
from .options import Options
from .records import RecordFilter, drop_skipped, resolve_skipped
from .source import Cells, Column

Grid = list[list[Any]]  # the values of a sheet from A1 on

_DAMAGE = (calamine.CalamineError, zipfile.BadZipFile, zlib.error, EOFError, KeyError, ParseError, NotImplementedError)


class Workbook:
    """The sheet that holds the table. wanted: names that its header should have. Raises ValueError."""

    unit = "row"
    separator: str | None = None
    laid_out = True
    has_decimal_commas = False

    def __init__(self, file: IO[bytes], wanted: Sequence[str], options: Options, *, zipped: bool) -> None:
        self._options = options
        try:
            sheets = _Sheets(file, options, zipped=zipped)
            name, grid = _choose_sheet(sheets, wanted, options.sheet)
            totals = [] if options.all_rows or not grid else sheets.find_totals(name)
        except calamine.PasswordError:
            raise ValueError("the file is an Excel workbook with a password; save it without one") from None
        except _DAMAGE:
            raise ValueError(
                "the file is not an Excel workbook, or it is truncated or damaged; save it again"
            ) from None
        skipped = resolve_skipped(_list_rows(grid), options).union(totals)
        sample = list(islice(drop_skipped(_list_rows(grid), skipped, options), SAMPLE_ROWS))
        self._header = find_header(sample, wanted, options, self.unit)
        # Tables often begin some columns from the edge of the sheet.
        margin = min(_count_leading_blanks(cells) for _, cells in _list_rows(grid[self._header.line - 1 :]))
        if margin:
            grid = [values[margin:] for values in grid]
            sample = [(line, cells[margin:]) for line, cells in sample if any(cells[margin:])]
            self._header = find_header(sample, wanted, options, self.unit)
        self._grid, self._skipped, self._wanted = grid, skipped, wanted
        self._header = _name_remaining_columns(self._header)
        self.names = self._header.names

    def read(self, positions: Collection[int]) -> Cells:
        """Return the cells of these columns. Raises ValueError."""
        reject_second_header(self._header, positions, self._options, self.unit)
        records = RecordFilter(self._header, self._wanted, self._options, self.unit)
        lines = []
        for line, values in enumerate(self._grid[self._header.line :], self._header.line + 1):
            if line not in self._skipped:
                cells = list(map(_write_cell, values[: len(self.names)]))
                padding = [""] * (len(values) - len(cells))  # remarks beside the table are not part of it
                lines += [number for number, _ in records.take((line, cells + padding))]
        if not lines:
            raise ValueError(f"no rows below the header in row {self._header.line}")
        columns = {position: self._read_column(position, lines) for position in positions}
        return Cells(columns, np.array(lines, np.int64), notes=tuple(line for line, _ in records.held))

    def _read_column(self, position: int, lines: list[int]) -> Column:
        values = [self._grid[line - 1][position] for line in lines]
        if xlsx.UNCALCULATED in values:
            raise ValueError(
                f"row {lines[values.index(xlsx.UNCALCULATED)]}, column {quoted(self.names[position])}: a formula has "
                "no saved result; open the workbook in Excel or LibreOffice, and save it"
            )
        text = pa.chunked_array([pa.array(map(_write_cell, values), pa.string())])
        return Column(text, stored=np.array([value if _is_number(value) else math.nan for value in values], float))


class _Sheets:
    """The worksheets of a file, which are loaded one at a time."""

    def __init__(self, file: IO[bytes], options: Options, *, zipped: bool) -> None:
        self._package = xlsx.Package(file, options) if zipped else None
        file.seek(0)
        self._workbook = calamine.CalamineWorkbook.from_filelike(file)
        sheets = [sheet for sheet in self._workbook.sheets_metadata if sheet.typ == calamine.SheetTypeEnum.WorkSheet]
        self.names = [sheet.name for sheet in sheets]
        self.visible = [sheet.name for sheet in sheets if sheet.visible == calamine.SheetVisibleEnum.Visible]

    def find_totals(self, name: str) -> list[int]:
        return self._package.find_totals(name) if self._package else []

    def load(self, name: str) -> Grid:
        errors = self._package.inspect(name) if self._package else {}
        try:
            sheet = self._workbook.get_sheet_by_name(name, load_merged_cells=True)
        except calamine.MergedCellsNotSupported:  # OpenDocument
            sheet = self._workbook.get_sheet_by_name(name, load_merged_cells=False)
        grid: Grid = sheet.to_python(skip_empty_area=False)
        width = len(grid[0]) if grid else 0
        for (row, column), error in errors.items():
            if row < len(grid) and column < width:
                grid[row][column] = error
        # A cell that is merged with those below it holds for each of these rows, unless nothing else is in the row.
        for (top, left), (bottom, right) in sheet.merged_cell_ranges or ():
            for values in grid[top + 1 : bottom + 1]:
                if left == right < width and values.count("") < width:
                    values[left] = grid[top][left]
        return grid


def _choose_sheet(sheets: _Sheets, wanted: Sequence[str], chosen: str | None) -> tuple[str, Grid]:
    """Return the named sheet, or else the only visible one that has data, or the only one with the wanted columns."""
    if chosen is not None:
        matches = [name for name in sheets.names if key_of(name) == key_of(chosen)]
        if not matches:
            raise ValueError(f"no sheet {quoted(chosen)} among the workbook's {len(sheets.names)}")
        return matches[0], sheets.load(matches[0])
    best: tuple[str, Grid] = "", []
    best_score, ties = -1, 0
    for name in sheets.visible:
        grid = sheets.load(name)
        if not (sample := list(islice(_list_rows(grid), SAMPLE_ROWS))):
            continue
        score = max(len(set(map(key_of, wanted)).intersection(map(key_of, cells))) for _, cells in sample)
        if score > best_score:
            best, best_score, ties = (name, grid), score, 0
        ties += score == best_score
    if ties > 1:
        raise ValueError(f"{ties} sheets of the workbook could hold the table; pass sheet= with the name of one")
    return best


def _name_remaining_columns(header: Header) -> Header:
    """Return the header with a name for each further column that most rows fill, unlike remarks beside the table."""
    names = list(header.names)
    for position in range(len(names), len(header.cells)):
        if 2 * sum(bool(cells[position]) for _, cells in header.below) <= len(header.below):
            break
        names.append(f"Unnamed: {position}")
    return replace(header, names=names)


def _list_rows(grid: Grid) -> Iterator[Row]:
    """Yield the rows that are not empty, as text."""
    for line, values in enumerate(grid, 1):
        if any(cells := list(map(_write_cell, values))):
            yield line, cells


def _count_leading_blanks(cells: list[str]) -> int:
    return next(position for position, cell in enumerate(cells) if cell)


def _is_number(value: object) -> bool:
    if isinstance(value, float):
        return math.isfinite(value)
    return isinstance(value, int) and abs(value) < LARGEST_WHOLE


def _write_cell(value: object) -> str:
    """Return a value as a CSV file would have it."""
    if isinstance(value, float):
        return repr(value).removesuffix(".0")
    if isinstance(value, bool):
        return str(value).upper()
    if isinstance(value, datetime.datetime) and value.time() == datetime.time():
        return str(value.date())
    return str(value).strip()
