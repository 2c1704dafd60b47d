"""What every file format provides: the names of its columns, and their cells on request."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from typing import Protocol

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

Floats = NDArray[np.float64]
Mask = NDArray[np.bool_]


@dataclass(frozen=True)
class Column:
    """The cells of one column.

    text: each cell as a string without padding, and "" if it is empty.
    stored: the cells that a workbook or a Parquet file stores as numbers, with NaN for the others. They need no
    parsing, so their decimal mark is never in doubt.
    is_text: a database has typed it as text, so a code such as 007 is no number, and NA is no missing value.
    """

    text: pa.ChunkedArray
    stored: Floats | None = None
    is_text: bool = False


@dataclass(frozen=True)
class Cells:
    """Some columns of a table, by position. lines: where each row is in the file. notes: lines left out below it."""

    columns: dict[int, Column]
    lines: NDArray[np.int64]
    notes: tuple[int, ...] = ()


class Source(Protocol):
    """An open table.

    unit: what `Cells.lines` counts, "line" or "row". separator: the character between cells, if the file is text.
    laid_out: people may have added titles, totals and notes.
    has_decimal_commas: the file has the dialect of continental spreadsheets, with semicolons and decimal commas.
    """

    names: list[str]
    unit: str
    separator: str | None
    laid_out: bool
    has_decimal_commas: bool

    def read(self, positions: Collection[int]) -> Cells:
        """Return the cells of these columns, and perhaps of others. Raises ValueError."""
