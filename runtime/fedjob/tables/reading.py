"""The columns of a CSV file as a DataFrame."""

from __future__ import annotations

import difflib
import io
from collections.abc import Sequence
from typing import Any

import numpy as np
import pandas as pd
from numpy.typing import NDArray

from . import numbers
from .decoding import text_of
from .layout import Layout, key_of, layout_of, name_of, quoted

# Before 3.1, which deprecates the option, pandas' default is off by one bit for some numbers.
_EXACT = {"float_precision": "round_trip"} if [*map(int, pd.__version__.split(".")[:2])] < [3, 1] else {}


def read(
    content: bytes,
    columns: Sequence[str] | None = None,
    text: Sequence[str] = (),
    decimal: str | None = None,
    separator: str | None = None,
    encoding: str | None = None,
) -> pd.DataFrame:
    """Return the table in a file's content; see `fedjob.read_table`. Raises ValueError."""
    layout = layout_of(text_of(content, encoding), separator, [*(() if columns is None else columns), *text], text)
    wanted = layout.names if columns is None else [*columns, *(name for name in text if name not in columns)]
    positions = {name: _position(name, layout.names, wanted) for name in wanted}
    as_text = {_position(name, layout.names, text) for name in text}

    plain = _plain_numbers(layout, as_text) if decimal != "," else {}
    rest = [i for i in range(len(layout.names)) if i not in plain]
    cells = _parse(layout, usecols=rest, dtype=object, na_filter=False) if rest else {}
    written = {i: _Column(layout, i, cells[i]) for i in rest}
    shown = {mark for i, column in written.items() if i not in as_text and column.numeric for mark in column.shown}
    if (
        layout.separator != ","
        and shown == {"."}
        and not any(written[i].shown for i in {*positions.values()} - as_text)
    ):
        shown = set()  # the points of an unused column may be those of codes, such as 250.1 in ICD-9

    table: dict[str, Any] = {}
    for name, i in positions.items():
        if i in plain:
            table[name] = plain[i]
        elif i in as_text or (columns is None and not written[i].numeric):
            table[name] = written[i].texts()
        else:
            table[name] = written[i].values(decimal or written[i].decimal(shown))
    frame = pd.DataFrame(table)
    if _ends_with_sums(frame.select_dtypes("number").to_numpy()):
        raise ValueError(
            f"line {layout.lines[-1]} holds the sums of the rows above it; delete it, or move it up if it is data"
        )
    return frame


def _position(name: str, names: list[str], wanted: Sequence[str]) -> int:
    found = [i for i, each in enumerate(names) if each == name_of(name)]
    found = found or [i for i, each in enumerate(names) if key_of(each) == key_of(name) and each not in wanted]
    if len(found) > 1:
        raise ValueError(f"columns {found[0] + 1} and {found[1] + 1} are both named {quoted(name)}; rename one")
    if found:
        return found[0]
    folded = {each.casefold(): each for each in names if each not in wanted}
    if close := difflib.get_close_matches(name.casefold(), folded, n=1):
        raise ValueError(f"no column {quoted(name)}; the closest is {quoted(folded[close[0]])}")
    hint = "; pass separator=, or remove quotation marks around whole lines" if len(names) == 1 else ""
    raise ValueError(f"no column {quoted(name)} among the {len(names)} that the header names{hint}")


def _parse(layout: Layout, **options: Any) -> pd.DataFrame:
    return pd.read_csv(io.BytesIO(layout.body), header=None, skip_blank_lines=False, low_memory=False, **options)


def _plain_numbers(layout: Layout, as_text: set[int]) -> dict[int, NDArray[np.float64]]:
    """Return the numeric columns of a file in the standard form, which pandas converts several times faster."""
    if layout.separator != "," or b'"' in layout.body:  # only quoted cells can have decimal commas
        return {}
    frame = _parse(layout, keep_default_na=False, na_values=numbers.MISSING, **_EXACT)
    found = {i: frame[i].to_numpy(np.float64) for i in frame if frame[i].dtype.kind in "if" and i not in as_text}
    return {i: values + 0.0 for i, values in found.items() if not (abs(values) >= numbers.LARGEST_WHOLE).any()}


class _Column:
    """A column's distinct cells, and their values with each decimal mark."""

    def __init__(self, layout: Layout, position: int, cells: pd.Series) -> None:
        self._layout, self._name = layout, layout.names[position]
        self._codes, distinct = pd.factorize(cells)
        self._cells = [cell.strip() for cell in distinct]
        self._present = np.array([cell not in numbers.MISSING for cell in self._cells])
        self._values = {mark: np.array([numbers.number(cell, mark) for cell in self._cells]) for mark in numbers.MARKS}
        point, comma = ~np.isnan(self._values["."]), ~np.isnan(self._values[","])
        self._only = {".": point & ~comma, ",": comma & ~point}
        self._ambiguous = point & comma & (self._values["."] != self._values[","])
        self.shown = {mark for mark, only in self._only.items() if only.any()}
        self.numeric = 2 * (point | comma)[self._codes].sum() >= self._present[self._codes].sum()

    def texts(self) -> NDArray[Any]:
        """Return the cells, with None for empty ones."""
        return np.asarray(np.array([cell or None for cell in self._cells], dtype=object)[self._codes])

    def decimal(self, shown_in_file: set[str]) -> str:
        """Return the decimal mark that the column's numbers show, or else the file's. Raises ValueError."""
        if len(self.shown) > 1:
            raise ValueError(
                f"{self._place(self._only[','])} has a decimal comma, but line {self._line(self._only['.'])} a "
                "decimal point; write all numbers alike"
            )
        if self.shown or not self._ambiguous.any():
            return next(iter(self.shown), ".")
        marks = {"," if "," in self._cells[i] else "." for i in np.flatnonzero(self._ambiguous)}
        found = {numbers.settled(shown_in_file, self._layout.separator, mark) for mark in marks}
        if len(found) == 1 and (decimal := found.pop()):
            return decimal
        raise ValueError(
            f'{self._place(self._ambiguous)}: "{min(marks)}" before three digits can mark decimals or thousands; '
            'pass decimal="." or decimal=","'
        )

    def values(self, decimal: str) -> NDArray[np.float64]:
        """Return the numbers, with NaN for missing ones. Raises ValueError if a cell is something else."""
        values = self._values[decimal]
        if not (wrong := self._present & np.isnan(values)).any():
            return np.asarray(values[self._codes] + 0.0)  # -0 and -0.0 become 0.0, as in the standard form
        first = int(wrong.argmax())
        if any(only[first] for only in self._only.values()):
            raise ValueError(f'{self._place(wrong)}: the number does not fit decimal="{decimal}"')
        found = "a number too large for float64" if numbers.is_number(self._cells[first]) else "text"
        raise ValueError(
            f"{self._place(wrong)}: found {found}, expected a number such as -1.5 or an empty cell; remove units and "
            "signs such as % or <, write yes and no as 1 and 0, or name the column in text=[...]"
        )

    def _line(self, among: NDArray[np.bool_]) -> int:
        return self._layout.lines[int(among[self._codes].argmax())]

    def _place(self, among: NDArray[np.bool_]) -> str:
        return f"line {self._line(among)}, column {quoted(self._name)}"


def _ends_with_sums(values: NDArray[np.float64]) -> bool:
    """Return whether the last row of [rows, columns] is a row of totals that has no label."""
    above, last = values[:-1], values[-1]
    with np.errstate(over="ignore", invalid="ignore"):
        sums = np.isclose(np.nansum(above, axis=0), last, rtol=1e-6, atol=0)
    # With few terms or both signs, a sum can match by chance.
    telling = ((above > 0).sum(axis=0) >= 3) & (last > np.nanmax(above, axis=0, initial=0))
    matches = int((sums & telling).sum())
    return matches >= 2 or (matches == 1 and len(above) >= 10 and bool((above[:, sums & telling] >= 0).all()))
