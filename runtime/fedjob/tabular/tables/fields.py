"""A table's columns in the types that a schema gives them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence, Set
from dataclasses import dataclass
from typing import Any
from unicodedata import normalize

import numpy as np
import pandas as pd
import pyarrow as pa
import pyarrow.compute as pc

from . import markers, totals
from .conversion import DECLARED_TRUTH, TRUTH, NumberCells, look_up
from .dates import parse_dates
from .markers import Markers
from .schema import DATE_TYPES, NUMERIC_TYPES, TEXT_TYPES, Field, Schema
from .source import Mask
from .strings import to_mask
from .table import Table


@dataclass(frozen=True)
class Typed:
    """A column's values. wrong: the cells that are neither missing nor of its type; their values are NaN too."""

    values: pd.Series
    wrong: Mask


def convert_fields(table: Table, schema: Schema, positions: Mapping[str, int]) -> dict[str, Typed]:
    """Return the values of the fields that the table has. Raises ValueError if numbers are ambiguous, or for totals."""
    fields = [field for field in schema.fields if field.name in positions]
    if table.may_have_totals:
        totals.reject_labeled_totals(table, {positions[field.name] for field in fields if field.levels})
    found = _convert_numbers(table, schema, [field for field in fields if field.type in NUMERIC_TYPES], positions)
    numeric = {positions[name]: typed.values.to_numpy() for name, typed in found.items()}
    if table.may_have_totals:
        totals.reject_unlabeled_total(table, list(numeric.values()))

    text_markers = table.list_text_markers(numeric.items())
    for field in fields:
        if field.name in found:
            continue
        usual = text_markers if field.type in TEXT_TYPES else markers.IN_NUMBERS
        if _is_free_text(field) and table.get_column(positions[field.name]).is_text:
            usual = frozenset()
        text = table.read_strings(positions[field.name], _collect_markers(table, schema, field, usual))
        if field.type == "boolean":
            found[field.name] = _convert_booleans(text, field)
        elif field.type in DATE_TYPES:
            found[field.name] = _convert_dates(text, field, stored_as_dates=table.separator is None)
        else:
            found[field.name] = _convert_text(text, field)
    return {field.name: found[field.name] for field in fields}


def _collect_markers(table: Table, schema: Schema, field: Field, usual: Set[str]) -> Markers:
    """Return the schema's markers, and the usual ones wherever those cannot be values."""
    agreed = schema.missing_values if field.missing_values is None else field.missing_values
    if agreed is not None and _is_free_text(field):
        usual = frozenset()
    values = [*(field.levels or ()), *(field.true_values or ()), *(field.false_values or ())]
    return table.collect_markers(field.name, [*(word for word in usual if word not in values), *(agreed or ())])


def _is_free_text(field: Field) -> bool:
    """Return whether any word can be a value of the field."""
    return field.type in TEXT_TYPES and field.levels is None


def _convert_numbers(
    table: Table, schema: Schema, fields: Sequence[Field], positions: Mapping[str, int]
) -> dict[str, Typed]:
    columns = {}
    for field in fields:
        own = _collect_markers(table, schema, field, markers.IN_NUMBERS)
        columns[field.name] = NumberCells(table.get_column(positions[field.name]), own, DECLARED_TRUTH)
    shown = {cells.evidence.shown for cells in columns.values() if cells.evidence.shown}
    found = {}
    for field in fields:
        declared = shown | {field.decimal} if field.decimal else shown
        numbers = table.read_numbers(field.name, columns[field.name], declared)
        values, wrong = numbers.values, numbers.wrong
        if field.type != "number":
            wrong |= np.floor(values) < values
            values[wrong] = np.nan
        found[field.name] = Typed(pd.Series(values, copy=False), wrong)
    return found


def _convert_booleans(text: pa.ChunkedArray, field: Field) -> Typed:
    words = dict(TRUTH if field.true_values or field.false_values else DECLARED_TRUTH)
    if field.true_values is None:
        words |= dict.fromkeys(("1", "1.0", "1,0"), 1.0)
    if field.false_values is None:
        words |= dict.fromkeys(("0", "0.0", "0,0"), 0.0)
    words |= dict.fromkeys(map(str.lower, field.true_values or ()), 1.0)
    words |= dict.fromkeys(map(str.lower, field.false_values or ()), 0.0)
    values = look_up(pc.utf8_lower(text), words)
    return Typed(pd.Series(values, copy=False), np.isnan(values) & to_mask(text.is_valid()))


def _convert_dates(text: pa.ChunkedArray, field: Field, *, stored_as_dates: bool) -> Typed:
    codes, distinct = _encode(text)
    dates = parse_dates(pd.Index(distinct, dtype=object), field.type, field.format, or_iso=stored_as_dates)
    values = pd.Series(dates.append(pd.DatetimeIndex([pd.NaT], dtype=dates.dtype))[codes])
    return Typed(values, values.isna().to_numpy() & (codes >= 0))


def _convert_text(text: pa.ChunkedArray, field: Field) -> Typed:
    nothing_wrong = np.zeros(len(text), np.bool_)
    if field.levels is None:
        return Typed(text.to_pandas(), nothing_wrong)
    # An accented letter has two spellings in Unicode. The schema's is the one that every site returns.
    spellings = {normalize("NFC", level): level for level in field.levels}
    codes, distinct = _encode(text)
    levels = {level: code for code, level in enumerate(field.levels)}
    recoded = [levels.setdefault(spellings.get(normalize("NFC", cell), cell), len(levels)) for cell in distinct]
    values = pd.Categorical.from_codes(np.array([*recoded, -1], np.int32)[codes], list(levels))
    return Typed(pd.Series(values), nothing_wrong)


def _encode(text: pa.ChunkedArray) -> tuple[Any, list[str]]:
    """Return each cell's position among the distinct cells, or -1 if it is missing, and those cells."""
    distinct = pc.unique(text).drop_null()
    return pc.index_in(text, distinct).fill_null(-1).to_numpy(), distinct.to_pylist()
