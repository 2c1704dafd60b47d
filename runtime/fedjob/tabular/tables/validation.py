"""A table checked against a schema.

A `Violation` is for the site's own people. Only `summarize` may leave the site: it names columns and rules, and no
value, line or count.
"""

from __future__ import annotations

import operator
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import IO, Any

import numpy as np
import pandas as pd
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from ...base.text.sanitize import one_line
from .fields import Typed, convert_fields
from .names import NoSuchColumnError, find_column, quoted
from .options import Options
from .schema import Field, Schema
from .source import Mask
from .strings import to_mask
from .table import Table

_MOST_SUMMARIZED = 5
BOUNDS = {  # the attribute of the constraint, the comparison that violates it, and how to say that
    "minimum": ("minimum", operator.lt, "below the minimum"),
    "maximum": ("maximum", operator.gt, "above the maximum"),
    "exclusiveMinimum": ("exclusive_minimum", operator.le, "not above the exclusive minimum"),
    "exclusiveMaximum": ("exclusive_maximum", operator.ge, "not below the exclusive maximum"),
}
_TYPES = {
    "number": "not a number",
    "integer": "not an integer of at most 15 digits",
    "year": "not a year",
    "boolean": "neither true nor false",
}


@dataclass(frozen=True)
class Violation:
    """The rows in which some columns break a rule.

    rule: as the schema spells it. problem: what the values are, such as "below the minimum 80"; it quotes no cell.
    """

    columns: tuple[str, ...]
    rule: str
    problem: str
    rows: NDArray[np.intp]


@dataclass(frozen=True)
class Checked:
    """A table with its typed values. absent: why each field without a column was not found, by name."""

    table: Table
    positions: dict[str, int]
    frame: pd.DataFrame
    absent: dict[str, str]
    violations: list[Violation]


def read(file: IO[bytes], schema: Schema, columns: Sequence[str] | None, options: Options) -> pd.DataFrame:
    """Return the table in a file; see `fedjob.read_table`. Raises ValueError if it violates the schema."""
    checked = check(file, schema, options)
    if checked.absent or checked.violations:
        raise ValueError(summarize(checked))
    found = {}
    for field in schema.fields:
        values = checked.frame[field.name]
        if field.levels is not None:
            values = values.astype(pd.CategoricalDtype(field.levels, ordered=field.categories_ordered))
        found[field.name] = values
    return pd.DataFrame({name: found[name] for name in (schema.names if columns is None else columns)}, copy=False)


def check(file: IO[bytes], schema: Schema, options: Options) -> Checked:
    """Return a table's values and all its violations. Raises ValueError if it cannot be read at all."""
    table = Table(file, schema.names, options)
    table.require_known_markers(schema.names)
    positions, absent = {}, {}
    for name in schema.names:
        try:
            positions[name] = find_column(name, table.names, schema.names)
        except NoSuchColumnError as e:
            absent[name] = str(e)
    table.load(positions.values())
    typed = convert_fields(table, schema, positions)
    frame = pd.DataFrame({name: each.values for name, each in typed.items()}, copy=False)

    broken: list[tuple[tuple[str, ...], str, str, Mask]] = []
    for field in schema.fields:
        if field.name in typed:
            rules = _apply_rules(field, typed[field.name], is_key=field.name in schema.primary_key)
            broken += [((field.name,), rule, problem, rows) for rule, problem, rows in rules if rows.any()]
    for rule, key in schema.list_keys():
        if absent.keys().isdisjoint(key) and (rows := _find_repeats(frame[list(key)])).any():
            broken.append((key, rule, "not unique", rows))
    violations = [Violation(columns, rule, problem, np.flatnonzero(rows)) for columns, rule, problem, rows in broken]
    return Checked(table, positions, frame, absent, violations)


def summarize(checked: Checked) -> str:
    """Return the violations in words that may reach the server."""
    found = [f"no column {quoted(name)}" for name in checked.absent]
    for violation in checked.violations:
        found.append(f"{name_columns(violation.columns)} violates {violation.rule} (a value is {violation.problem})")
    more = "; and more" if len(found) > _MOST_SUMMARIZED else ""
    return f"{'; '.join(found[:_MOST_SUMMARIZED])}{more}; for details, run `fedjob data check` at the site"


def name_columns(columns: Sequence[str]) -> str:
    """Return the name of a column or of a composite key, for a message."""
    return f"{'column' if len(columns) == 1 else 'key'} {' + '.join(map(quoted, columns))}"


def _apply_rules(field: Field, typed: Typed, *, is_key: bool) -> Iterator[tuple[str, str, Mask]]:
    """Yield each rule of a field, what breaks it, and the rows that do."""
    rules, values = field.constraints, typed.values
    present = values.notna().to_numpy()
    if typed.wrong.any():
        yield "type", _describe_type(field), typed.wrong
    if rules.required or is_key:
        yield "required" if rules.required else "primaryKey", "missing", ~present & ~typed.wrong
    for rule, (attribute, violates, problem) in BOUNDS.items():
        if (bound := getattr(rules, attribute)) is not None:
            yield rule, f"{problem} {_show(bound)}", violates(values, bound).to_numpy()
    for rule, allowed in (("enum", rules.enum), ("categories", field.categories)):
        if allowed is not None:
            listed = one_line(", ".join(map(_show, allowed)), 80)
            yield rule, f"not one of {listed}", present & ~_is_among(values, allowed)
    if (rules.min_length, rules.max_length, rules.pattern) != (None, None, None):
        yield from _apply_text_rules(field, pa.array(values, from_pandas=True).cast(pa.large_string()))


def _apply_text_rules(field: Field, text: pa.Array) -> Iterator[tuple[str, str, Mask]]:
    rules = field.constraints
    if rules.min_length is not None:
        short = pc.less(pc.utf8_length(text), rules.min_length)
        yield "minLength", f"shorter than {rules.min_length} characters", to_mask(short)
    if rules.max_length is not None:
        long = pc.greater(pc.utf8_length(text), rules.max_length)
        yield "maxLength", f"longer than {rules.max_length} characters", to_mask(long)
    if rules.pattern is not None:
        matches = pc.match_substring_regex(text, f"^(?:{rules.pattern})$")
        yield "pattern", f"not of the form {one_line(rules.pattern, 80)}", ~to_mask(matches.fill_null(True))


def _is_among(values: pd.Series, allowed: list[Any]) -> Mask:
    if values.dtype == np.float64:  # numpy compares with a few values faster than pandas hashes
        return np.isin(values.to_numpy(), np.array(allowed, np.float64))
    return np.asarray(values.isin(allowed))


def _find_repeats(key: pd.DataFrame) -> Mask:
    """Return the rows whose key also occurs in another. A key with a missing value equals none."""
    if key.dtypes.tolist() == [np.float64]:  # sorting proves uniqueness in less time and memory than hashing
        ordered = np.sort(key.iloc[:, 0].to_numpy())
        if not (ordered[1:] == ordered[:-1]).any():
            return np.zeros(len(key), np.bool_)
    return np.asarray(key.duplicated(keep=False) & key.notna().all(axis=1))


def _describe_type(field: Field) -> str:
    if field.type in _TYPES:
        return _TYPES[field.type]
    example = "2024-12-31" if field.type == "date" else "2024-12-31T23:59:00"
    return f"not a {field.type} of the form {example if field.format == 'default' else one_line(field.format, 60)}"


def _show(value: object) -> str:
    return quoted(value) if isinstance(value, str) else str(value).removesuffix(" 00:00:00")
