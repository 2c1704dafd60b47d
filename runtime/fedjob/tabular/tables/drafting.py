"""A first schema for a table, for people to edit.

The draft is passed around the consortium. So its bounds are rounded outward, and it lists no rare category: neither
should be one patient's value.
"""

from __future__ import annotations

import decimal
import json
from typing import IO, Any

import pandas as pd
import pyarrow.compute as pc

from . import reading
from .dates import parse_dates
from .numbers import LARGEST_WHOLE
from .options import Marker, Options
from .table import Table

MOST_CATEGORIES = 20
LEAST_PER_CATEGORY = 5
_MOST_CODES = 10  # more distinct integers than this are a quantity


def draft_schema(file: IO[bytes], options: Options) -> dict[str, Any]:
    """Return a Table Schema that the file satisfies. Raises ValueError."""
    table = Table(file, (), options)
    table.load(range(len(table.names)))
    codes = [name for position, name in enumerate(table.names) if _has_leading_zeros(table, position)]
    frame = reading.convert(table, None, codes)
    names = [name for name in frame if not name.startswith("Unnamed: ")]  # such as an index, which other sites lack
    if not names:
        raise ValueError("no column has a name; add a header")
    key = names[0] if _identifies_rows(frame[names[0]]) else None

    fields = []
    for name in names:
        field = _draft_field(name, frame[name], is_key=name == key)
        if markers := options.list_markers(name):
            field["missingValues"] = ["", *map(_write_marker, markers)]
        fields.append(field)
    return {"fields": fields} | ({"primaryKey": [key]} if key else {})


def write_schema(schema: dict[str, Any]) -> str:
    """Return a draft as JSON with one line for each field, which is easy to edit."""
    fields = ",\n".join(f"    {_write_json(field)}" for field in schema["fields"])
    key = f',\n  "primaryKey": {_write_json(schema["primaryKey"])}' if "primaryKey" in schema else ""
    return f'{{\n  "fields": [\n{fields}\n  ]{key}\n}}\n'


def _write_json(value: object) -> str:
    """Return JSON in which only the characters that a terminal could act on, or hide, are escaped."""
    text = json.dumps(value, ensure_ascii=False)
    return "".join(character if character.isprintable() else json.dumps(character)[1:-1] for character in text)


def _draft_field(name: str, column: pd.Series, *, is_key: bool) -> dict[str, Any]:
    values = column.dropna()
    kind = _infer_type(values)
    if is_key:  # other sites may have letters in their IDs
        return {"name": name, "type": "string", "constraints": {"required": True}}
    constraints: dict[str, Any] = {"required": True} if len(values) == len(column) else {}
    counts = values.value_counts().sort_index()
    is_common = len(values) > 0 and counts.min() >= LEAST_PER_CATEGORY
    if kind == "string" and is_common and len(counts) <= MOST_CATEGORIES:
        constraints["enum"] = counts.index.tolist()
    elif kind == "integer" and values.isin([0, 1]).all():
        constraints["enum"] = [0, 1]
    elif kind == "integer" and is_common and len(counts) <= _MOST_CODES:
        constraints["enum"] = [int(code) for code in counts.index]
    elif kind in ("integer", "number") and len(values):
        constraints["minimum"] = _round_outward(values.min(), decimal.ROUND_FLOOR)
        constraints["maximum"] = _round_outward(values.max(), decimal.ROUND_CEILING)
    return {"name": name, "type": kind} | ({"constraints": constraints} if constraints else {})


def _infer_type(values: pd.Series) -> str:
    if values.dtype.kind == "f":
        is_whole = len(values) > 0 and ((values % 1 == 0) & (values.abs() < LARGEST_WHOLE)).all()
        return "integer" if is_whole else "number"
    distinct = pd.Index(values.unique(), dtype=object)
    if len(distinct) and distinct.str.contains(r"^\d{4}-\d\d-\d\d").all():
        for kind in ("date", "datetime"):
            if parse_dates(distinct, kind, "default").notna().all():
                return kind
    return "string"


def _has_leading_zeros(table: Table, position: int) -> bool:
    """Return whether a column has codes such as 01067, which a number would shorten."""
    return bool(pc.any(pc.match_substring_regex(table.get_column(position).text, r"^0\d")).as_py())


def _identifies_rows(column: pd.Series) -> bool:
    if len(column) < 2 or column.isna().any() or not column.is_unique:
        return False
    kind = _infer_type(column)
    # In a short table, ages or amounts are all different too.
    return kind == "string" or (kind == "integer" and (column.is_monotonic_increasing or len(column) >= 50))


def _round_outward(bound: float, rounding: str) -> float:
    """Return a bound with one significant digit: 564 gives the maximum 600, and 126 the minimum 100."""
    rounded = float(decimal.Context(prec=1, rounding=rounding).create_decimal(repr(float(bound))))
    return int(rounded) if rounded.is_integer() else rounded


def _write_marker(marker: Marker) -> str:
    return marker if isinstance(marker, str) else str(marker).removesuffix(".0")
