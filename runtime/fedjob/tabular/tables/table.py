"""An open table: its cells, where they are in the file, and what the caller has said about them."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Set
from functools import cached_property
from typing import IO

import numpy as np
import pyarrow as pa

from . import decimal_mark, markers
from .conversion import NumberCells, Numbers
from .formats import open_source
from .markers import Markers
from .names import quoted
from .options import Marker, Options
from .source import Column, Floats
from .strings import find


class Table:
    """A table whose columns are read on request. wanted: names that its header should have. Raises ValueError.

    After `load`, lines: where each row is in the file. notes: the lines below the table that were left out.
    """

    def __init__(self, file: IO[bytes], wanted: Iterable[str], options: Options) -> None:
        self._source = open_source(file, list(wanted), options)
        self._columns: dict[int, Column] = {}
        self.options = options
        self.names, self.unit, self.separator = self._source.names, self._source.unit, self._source.separator
        self.may_have_totals = self._source.laid_out and not options.all_rows
        self.lines = np.zeros(0, np.int64)
        self.notes: tuple[int, ...] = ()

    def load(self, positions: Iterable[int]) -> None:
        """Read these columns in one pass over the file."""
        unread = set(positions).difference(self._columns)
        if self._columns and not unread:
            return
        cells = self._source.read(unread)
        if len(self.lines) and not np.array_equal(cells.lines, self.lines):
            raise ValueError("the file changed while it was read; wait until its export has finished")
        self._columns = cells.columns | self._columns
        self.lines, self.notes = cells.lines, cells.notes

    def get_column(self, position: int) -> Column:
        """Return a column's cells, and read them if `load` has not."""
        self.load([position])
        return self._columns[position]

    @cached_property
    def all_numbers(self) -> list[Floats]:
        """The numbers in every column, wanted or not, with NaN for other cells. Only for recognizing totals."""
        self.load(range(len(self.names)))
        usual_mark = "," if self.separator == ";" else "."
        found = []
        for position in range(len(self.names)):
            cells = NumberCells(self._columns[position], markers.collect(()), words={})
            found.append(cells.convert(self.options.decimal or cells.evidence.shown or usual_mark).values)
        return found

    def locate(self, row: int, column: str | None = None) -> str:
        """Return the place of a row or a cell, for a message."""
        place = f"{self.unit} {self.lines[row]}"
        return place if column is None else f"{place}, column {quoted(column)}"

    def require_known_markers(self, names: Collection[str]) -> None:
        """Raise ValueError if `missing` has markers for a column that is not read, as they would have no effect."""
        if isinstance(self.options.missing, Mapping):
            for name in self.options.missing:
                if name not in names:
                    raise ValueError(f"no column {quoted(str(name))}, which missing= names, among those to read")

    def collect_markers(self, name: str, given: Iterable[Marker]) -> Markers:
        """Return a column's markers: these and the caller's."""
        return markers.collect([*given, *self.options.list_markers(name)])

    def list_text_markers(self, numeric: Iterable[tuple[int, Floats]]) -> frozenset[str]:
        """Return the file's markers for text. numeric: the position and the values of each column of numbers."""
        found = markers.DEFAULT
        for position, values in numeric:
            gaps = np.isnan(values)
            if gaps.any() and not gaps.all() and find(self._columns[position].text, [markers.NONE]).any():
                found |= {markers.NONE}
        return found.difference(self.options.not_missing)

    def read_numbers(self, name: str, cells: NumberCells, declared: Set[str]) -> Numbers:
        """Return a column's numbers. declared: see `decimal_mark.decide`. Raises ValueError if they are ambiguous."""
        detected = decimal_mark.decide(cells.evidence, self.separator, declared, self._source.has_decimal_commas)
        decimal = self.options.decimal or detected
        if decimal is None:
            raise ValueError(
                f'{self.locate(cells.evidence.first, name)}: "{min(cells.evidence.doubtful)}" before three digits can '
                'mark decimals or thousands; pass decimal="." or decimal=","'
            )
        return cells.convert(decimal)

    def read_strings(self, position: int, own: Markers) -> pa.ChunkedArray:
        """Return a column's cells, with null for missing ones."""
        return own.hide_in_text(self.get_column(position).text)
