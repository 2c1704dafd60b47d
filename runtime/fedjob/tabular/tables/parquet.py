"""A Parquet file as a source of cells."""

from __future__ import annotations

import json
from collections.abc import Collection
from dataclasses import replace
from typing import IO

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet

from ...api.snapshot_orders import NUMBERS_KEY
from .names import name_of, quoted
from .numbers import LARGEST_WHOLE
from .options import Options
from .source import Cells, Column, Floats

_BYTES_PER_CELL = 8
_DAMAGED = "the Parquet file is truncated or damaged; copy it again"


class ParquetFile:
    """A table with typed columns and no layout. Raises ValueError."""

    unit = "row"
    separator: str | None = None
    laid_out = False
    has_decimal_commas = False

    def __init__(self, file: IO[bytes], options: Options) -> None:
        self._options = options
        try:
            self._file = pyarrow.parquet.ParquetFile(file, pre_buffer=False, coerce_int96_timestamp_unit="us")
            stored_names = self._file.schema_arrow.names
            listed = (self._file.metadata.metadata or {}).get(NUMBERS_KEY)
            self._is_snapshot = listed is not None
            self._exact_numbers = set(json.loads(listed or b"[]"))
        except pa.ArrowException, OSError, ValueError, TypeError:
            raise ValueError(_DAMAGED) from None
        # pandas stores an index that has no name as such a column.
        self._stored_names = [name for name in stored_names if not name.startswith("__index_level_")]
        self.names = [name_of(name) for name in self._stored_names]

    def read(self, positions: Collection[int]) -> Cells:
        """Return the cells of these columns. Raises ValueError."""
        rows = self._file.metadata.num_rows
        if not rows:
            raise ValueError("the query has returned no rows" if self._is_snapshot else "the file has no rows")
        size = rows * len(positions) * _BYTES_PER_CELL
        self._options.check_size(size, "the unpacked table")
        columns = {}
        for position in positions:
            chunks = []
            try:
                for batch in self._file.iter_batches(columns=[self._stored_names[position]], use_threads=False):
                    chunks.append(batch[0])
                    size += max(0, batch.nbytes - len(batch) * _BYTES_PER_CELL)
                    self._options.check_size(size, "the unpacked table")
            except pa.ArrowException, OSError:
                raise ValueError(_DAMAGED) from None
            columns[position] = self._convert(pa.chunked_array(chunks), position)
        return Cells(columns, np.arange(1, rows + 1))

    def _convert(self, values: pa.ChunkedArray, position: int) -> Column:
        has_exact_numbers = self._stored_names[position] in self._exact_numbers
        if self._is_snapshot and pa.types.is_timestamp(values.type):
            return Column(_write_timestamps(values).fill_null(""))
        column = _to_column(values, self.names[position], has_exact_numbers)
        has_strings = pa.types.is_string(values.type) and values.null_count < len(values)
        return replace(column, is_text=self._is_snapshot and has_strings and not has_exact_numbers)


def _write_timestamps(values: pa.ChunkedArray) -> pa.ChunkedArray:
    """Return timestamps in one format, which has fractions of a second only if a value does."""
    seconds = values.cast(pa.timestamp("s", values.type.tz), safe=False)
    return (seconds if seconds.cast(values.type).equals(values) else values).cast(pa.string())


def _to_column(values: pa.ChunkedArray, name: str, has_exact_numbers: bool) -> Column:
    """Return a column's cells. has_exact_numbers: it has the decimals of a database's snapshot, as text."""
    if pa.types.is_dictionary(values.type):
        values = values.cast(values.type.value_type)
    try:
        text = _write_cells(values)
        stored = _parse_numbers(text) if has_exact_numbers else _read_stored_numbers(values, text)
    except pa.ArrowException:
        raise ValueError(
            f"column {quoted(name)} holds neither numbers, text nor dates; leave it out, or export it as text"
        ) from None
    return Column(pc.utf8_trim_whitespace(text.fill_null("")), stored)


def _write_cells(values: pa.ChunkedArray) -> pa.ChunkedArray:
    """Return the values as a CSV file would have them. Raises ArrowException for a type that has no such form."""
    if isinstance(values.type, pa.UuidType):
        return pa.chunked_array([[value and str(value) for value in values.to_pylist()]], pa.string())
    if isinstance(values.type, pa.BaseExtensionType):  # such as pandas' periods, which are stored as ordinals
        raise pa.ArrowNotImplementedError
    text = values.cast(pa.string())
    if pa.types.is_timestamp(values.type):
        return pc.replace_substring_regex(text, r"(?: 00:00:00(?:\.0+)?|\.0+)$", "")
    if pa.types.is_duration(values.type):  # without its unit, it would pass for a number
        return pc.binary_join_element_wise(text, values.type.unit, " ")
    return text


def _parse_numbers(text: pa.ChunkedArray) -> Floats:
    """Return numbers that have a decimal point and no grouping. Raises ArrowException."""
    present = pc.if_else(pc.equal(text, ""), None, text)
    return _to_floats(present, LARGEST_WHOLE)


def _read_stored_numbers(values: pa.ChunkedArray, text: pa.ChunkedArray) -> Floats | None:
    kind = values.type
    if not (pa.types.is_integer(kind) or pa.types.is_floating(kind) or pa.types.is_decimal(kind)):
        return None
    # Through text, a decimal is rounded correctly, and the float32 0.3 does not exceed a maximum of 0.3.
    exact = values if pa.types.is_float64(kind) else text
    return _to_floats(exact, np.inf if pa.types.is_floating(kind) else LARGEST_WHOLE)


def _to_floats(values: pa.ChunkedArray, too_large: float) -> Floats:
    stored = np.array(values.cast(pa.float64()).to_numpy(), dtype=np.float64)
    stored[abs(stored) >= too_large] = np.nan  # their text then decides
    return stored
