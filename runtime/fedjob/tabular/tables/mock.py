"""Mock rows, drawn from a schema alone. The columns are independent, so a model learns nothing from them."""

from __future__ import annotations

import csv
import io
import re
import zlib
from collections.abc import Iterator, Mapping
from contextlib import contextmanager

import numpy as np

from . import markers, validation
from .mock_cells import prepare_draw
from .names import quoted
from .options import Options
from .schema import Field, Schema

MOST_CELLS = 5_000_000
_CONTROL = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f]")  # a site's schema must not control the terminal
_ATTEMPTS = 5  # by chance, the last row of a short table can look like a total


def draw_table(schema: Schema, rows: int, seed: int, missing_rate: float = 0.0) -> str:
    """Return a CSV table that is valid against a schema. Raises ValueError.

    missing_rate: the probability that a cell is missing, where the schema allows that.
    """
    if rows * len(schema.fields) > MOST_CELLS:
        raise ValueError(f"a mock table has at most {MOST_CELLS:,} cells; ask for fewer rows")
    problem = ""
    for attempt in range(_ATTEMPTS):
        columns = {field.name: _Column(schema, field, [seed, attempt], missing_rate) for field in schema.fields}
        text = io.StringIO()
        writer = csv.DictWriter(text, schema.names, lineterminator="\n")
        writer.writeheader()
        writer.writerows(_draw_rows(schema, columns, rows))
        problem = _find_problem(text.getvalue(), schema, rows)
        if not problem:
            return text.getvalue()
    raise ValueError(f"cannot draw valid rows: {problem}")


class _Column:
    """The cells of a field. It has its own generator, so that a new field does not change the others."""

    def __init__(self, schema: Schema, field: Field, seed: list[int], missing_rate: float) -> None:
        self._name = field.name
        self._random = np.random.default_rng([*seed, zlib.crc32(field.name.encode())])
        is_key = any(field.name in key for _, key in schema.list_keys())
        agreed = schema.missing_values if field.missing_values is None else field.missing_values
        self._markers = [""] if agreed is None else agreed
        # Readers skip a row without any value.
        is_only_value = field is schema.fields[0] and not any(each.constraints.required for each in schema.fields)
        is_needed = is_key or field.constraints.required or is_only_value
        self._missing_rate = missing_rate if self._markers and not is_needed else 0.0
        with self._name_errors():
            self._draw = prepare_draw(field, markers.collect(self._markers), self._random, is_key=is_key)

    def draw(self) -> str:
        if self._random.random() < self._missing_rate:
            return str(self._markers[0])
        with self._name_errors():
            return self._draw()

    @contextmanager
    def _name_errors(self) -> Iterator[None]:
        try:
            yield
        except (ValueError, OverflowError) as e:
            raise ValueError(f"field {quoted(self._name)}: {e}") from None


def _draw_rows(schema: Schema, columns: Mapping[str, _Column], count: int) -> Iterator[dict[str, str]]:
    taken: dict[tuple[str, ...], set[tuple[str, ...]]] = {key: set() for _, key in schema.list_keys()}
    for drawn in range(count):
        row = {name: column.draw() for name, column in columns.items()}
        tries_left = 1000 + 20 * drawn  # enough to find the last free value
        while repeated := next((key for key in taken if _select(row, key) in taken[key]), None):
            if not tries_left:
                key_name = validation.name_columns(repeated)
                raise ValueError(f"{key_name} must be unique, but has only {drawn} values; ask for fewer rows")
            row |= {name: columns[name].draw() for name in repeated}
            tries_left -= 1
        for key, values in taken.items():
            values.add(_select(row, key))
        yield row


def _select(row: Mapping[str, str], key: tuple[str, ...]) -> tuple[str, ...]:
    return tuple(row[name] for name in key)


def _find_problem(text: str, schema: Schema, rows: int) -> str:
    """Return what `fedjob data check` has against a table, "" if nothing."""
    if control := _CONTROL.search(text):
        return f"a name or a value has the control character {control[0]!r}; remove it from the schema"
    try:
        checked = validation.check(io.BytesIO(text.encode()), schema, Options())
    except ValueError as e:
        return str(e)
    problems = [*checked.absent.values()]
    problems += [f"a value of {validation.name_columns(each.columns)} is {each.problem}" for each in checked.violations]
    if len(checked.frame) != rows:
        problems.append("a row would be read as a note")
    return problems[0] if problems else ""
