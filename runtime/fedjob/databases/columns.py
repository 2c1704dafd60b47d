"""The values of a query as Arrow's arrays, without a change to any.

Arrow parses the text that a database sends several times faster than a driver builds Python's objects. Decimals stay
text, as no type of Parquet holds all that a database can compute.
"""

from __future__ import annotations

import contextlib
from collections import Counter
from collections.abc import Sequence
from decimal import Decimal
from types import NoneType
from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc

from ..api.snapshot_orders import Fault
from .dialect import Kind, SnapshotError

_TYPES: Final = {
    Kind.INTEGER: pa.int64(),
    Kind.UNSIGNED: pa.uint64(),
    Kind.BITS: pa.uint64(),
    Kind.FLOAT: pa.float64(),
    Kind.BOOLEAN: pa.bool_(),
    Kind.DATE: pa.date32(),
    Kind.TIMESTAMP: pa.timestamp("us"),
    Kind.INSTANT: pa.timestamp("us", "UTC"),
}
_NUMBERS: Final = frozenset({int, float, Decimal, bool})


class Columns:
    """Converts the rows of one result. Its methods raise SnapshotError."""

    def __init__(self, described: Sequence[tuple[str, Kind]]) -> None:
        _check_names([name for name, _ in described])
        self._kinds = dict(described)
        self._types_seen: dict[str, set[type]] = {name: set() for name in self._kinds}  # in untyped columns
        is_all_text = {Kind.BITS, Kind.UNTYPED}.isdisjoint(self._kinds.values())
        self._text_row = pa.struct(dict.fromkeys(self._kinds, pa.string())) if is_all_text else None
        self.schema = pa.schema({name: _TYPES.get(kind, pa.string()) for name, kind in described})

    def to_text(self, rows: Sequence[Sequence[Any]]) -> pa.RecordBatch:
        """Return rows as columns of text."""
        if self._text_row is not None:
            with contextlib.suppress(pa.ArrowInvalid):  # the slower way names the column
                return pa.RecordBatch.from_struct_array(pa.array(rows, self._text_row))
        cells = zip(self._kinds, zip(*rows, strict=True), strict=True)
        return pa.record_batch({name: self._write_column(name, values) for name, values in cells})

    def parse(self, text: pa.Table) -> pa.Table:
        """Return a table of text with the types of `schema`."""
        return pa.table([self._parse_column(name, text[name]) for name in self._kinds], schema=self.schema)

    def list_exact_numbers(self) -> list[str]:
        """Return the names of the text columns in which all rows so far have numbers."""
        untyped = {name for name, types in self._types_seen.items() if types and types <= _NUMBERS}
        return [name for name, kind in self._kinds.items() if kind == Kind.DECIMAL or name in untyped]

    def _write_column(self, name: str, values: Sequence[Any]) -> pa.Array:
        if self._kinds[name] == Kind.BITS:
            values = [value and str(int.from_bytes(value)) for value in values]
        elif self._kinds[name] == Kind.UNTYPED:
            values = self._write_objects(name, values)
        try:
            return pa.array(values, pa.string())
        except pa.ArrowInvalid:
            fix = "leave it out, or convert it in the query, as with HEX"
            raise SnapshotError(Fault.UNFIT_COLUMN, f'column "{name}" has binary data; {fix}') from None

    def _write_objects(self, name: str, values: Sequence[Any]) -> Sequence[str | bytes | None]:
        types = set(map(type, values)) - {NoneType}
        if str in types and not any(type(value) is str and value for value in values):
            self._types_seen[name] |= types - {str}  # SQLite imports an empty cell as empty text, also among numbers
        else:
            self._types_seen[name] |= types
        if types <= {str, bytes}:
            return values
        if types <= {str, int, float}:
            return [None if value is None else str(value) for value in values]
        return list(map(_write_object, values))

    def _parse_column(self, name: str, text: pa.ChunkedArray) -> pa.ChunkedArray:
        if self._kinds[name] == Kind.BOOLEAN:
            return pc.equal(text, "t")
        try:
            return text.cast(self.schema.field(name).type)
        except pa.ArrowInvalid as e:
            fix = "replace such values in the query, as with NULLIF, or cast the column to text"
            why = f'column "{name}" has a value that Parquet cannot store ({e}); {fix}'
            raise SnapshotError(Fault.UNFIT_COLUMN, why) from None


def _write_object(value: object) -> str | bytes | None:
    if value is None or isinstance(value, bytes):
        return value
    if isinstance(value, Decimal):
        return f"{value:f}"
    return str(int(value) if isinstance(value, bool) else value)


def _check_names(names: Sequence[str]) -> None:
    if not names:
        raise SnapshotError(Fault.REJECTED, "the query returns no columns, but must be one SELECT")
    for name, count in Counter(names).items():
        if not name or count > 1:
            what = f'{count} columns named "{name}"' if name else "a column without a name"
            raise SnapshotError(Fault.UNFIT_COLUMN, f"the query returns {what}; give each its own name with AS")
