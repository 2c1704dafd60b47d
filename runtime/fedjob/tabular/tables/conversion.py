"""One column's cells as numbers or as text."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from . import decimal_mark, numbers
from .markers import Markers
from .source import Column, Floats, Mask
from .strings import hide, to_mask

# Excel saves them in its user's language.
TRUTH = dict.fromkeys(("true", "wahr", "vrai", "verdadero", "vero"), 1.0)
TRUTH |= dict.fromkeys(("false", "falsch", "faux", "falso"), 0.0)
# PostgreSQL's letters could also be categories, so they count only in a column that is declared numeric.
DECLARED_TRUTH = TRUTH | {"t": 1.0, "f": 0.0}


@dataclass(frozen=True)
class Numbers:
    """A column's values, with NaN for missing ones. wrong: the cells that are neither numbers nor missing."""

    values: Floats
    wrong: Mask


class NumberCells:
    """A column that is to be read as numbers. words: lower-case words that stand for a number, such as "true"."""

    def __init__(self, column: Column, markers: Markers, words: Mapping[str, float]) -> None:
        self._stored, self._markers, self._words = column.stored, markers, words
        text = column.text
        if self._stored is not None:
            text = hide(text, ~np.isnan(self._stored))
        self._written = markers.hide_words(text)
        self.evidence = decimal_mark.examine(self._written)

    def convert(self, decimal: str) -> Numbers:
        """Return the values if `decimal` is the decimal mark."""
        values = np.empty(len(self._written))
        wrong = np.zeros(len(values), np.bool_)
        start = 0
        for chunk in self._written.chunks:
            rows = slice(start, start + len(chunk))
            values[rows] = numbers.parse(chunk, decimal)
            if np.isnan(values[rows]).sum() > chunk.null_count:
                values[rows] = np.fmax(values[rows], look_up(pc.utf8_lower(chunk), self._words))
                wrong[rows] = np.isnan(values[rows]) & to_mask(chunk.is_valid())
            start = rows.stop
        if self._stored is not None:
            values = np.fmax(values, self._stored) + 0.0  # each cell is NaN in at least one of the two
        if self._markers.numbers:
            values[np.isin(values, self._markers.numbers)] = np.nan
        return Numbers(values, wrong)

    def find_row_showing(self, decimal: str) -> int:
        """Return the first row whose number can be read only with this decimal mark."""
        only = self.convert(numbers.OTHER_MARK[decimal]).wrong & ~self.convert(decimal).wrong
        return int(only.argmax())


def look_up(cells: pa.Array | pa.ChunkedArray, meanings: Mapping[str, float]) -> Floats:
    """Return the number that each cell stands for, and NaN for the cells that `meanings` lacks."""
    positions = pc.index_in(cells, pa.array(list(meanings), cells.type))
    found = pa.array(list(meanings.values()), pa.float64()).take(positions)
    return np.array(found.to_numpy(zero_copy_only=False), dtype=np.float64)
