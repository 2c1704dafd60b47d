"""A table's file as a DataFrame, without a schema."""

from __future__ import annotations

from collections.abc import Sequence
from typing import IO, Any

import pandas as pd

from . import markers, numbers, totals
from .conversion import DECLARED_TRUTH, TRUTH, NumberCells
from .names import find_column
from .options import Options
from .source import Floats
from .table import Table


def read(file: IO[bytes], columns: Sequence[str] | None, text: Sequence[str], options: Options) -> pd.DataFrame:
    """Return the table in a file; see `fedjob.read_table`. Raises ValueError."""
    table = Table(file, [*(() if columns is None else columns), *text], options)
    return convert(table, columns, text)


def convert(table: Table, columns: Sequence[str] | None, text: Sequence[str]) -> pd.DataFrame:
    """Return the wanted columns of an open table. Raises ValueError."""
    wanted = table.names if columns is None else [*columns, *(name for name in text if name not in columns)]
    positions = {name: find_column(name, table.names, wanted) for name in wanted}
    as_text = {find_column(name, table.names, text) for name in text}
    table.require_known_markers(positions)
    table.load(positions.values())
    if table.may_have_totals:
        totals.reject_labeled_totals(table, as_text)

    typed_as_text = {position for position in positions.values() if table.get_column(position).is_text}
    if columns is None:
        as_text |= typed_as_text
    words = TRUTH if columns is None else DECLARED_TRUTH
    candidates = {}
    for name, position in positions.items():
        if position not in as_text:
            own = table.collect_markers(name, markers.IN_NUMBERS)
            candidates[name] = NumberCells(table.get_column(position), own, words)
    numeric = _infer_numbers(table, candidates) if columns is None else _require_numbers(table, candidates, positions)
    if table.may_have_totals:
        totals.reject_unlabeled_total(table, list(numeric.values()))

    text_markers = table.list_text_markers((positions[name], values) for name, values in numeric.items())
    found: dict[str, Any] = {}
    for name, position in positions.items():
        if name in numeric:
            found[name] = numeric[name]
        else:
            own = table.collect_markers(name, () if position in typed_as_text else text_markers)
            found[name] = table.read_strings(position, own).to_pandas()
    return pd.DataFrame(found, copy=False)


def _require_numbers(table: Table, columns: dict[str, NumberCells], positions: dict[str, int]) -> dict[str, Floats]:
    """Return the values of columns that the caller declares numeric. Raises ValueError if a cell is something else."""
    declared = {cells.evidence.shown for cells in columns.values() if cells.evidence.shown}
    found = {}
    for name, cells in columns.items():
        converted = table.read_numbers(name, cells, declared)
        if converted.wrong.any():
            raise ValueError(_explain_wrong_cell(table, name, positions[name], cells, int(converted.wrong.argmax())))
        found[name] = converted.values
    return found


def _infer_numbers(table: Table, columns: dict[str, NumberCells]) -> dict[str, Floats]:
    """Return the values of the columns that hold nothing but numbers. Raises ValueError if they are ambiguous."""
    decimal = table.options.decimal
    found, contrary = {}, []
    for name, cells in columns.items():
        converted = cells.convert(decimal or cells.evidence.shown or ".")
        if not converted.wrong.any():
            is_settled = decimal or not cells.evidence.doubtful
            found[name] = (converted if is_settled else table.read_numbers(name, cells, declared=set())).values
        elif decimal and not cells.convert(numbers.OTHER_MARK[decimal]).wrong.any():
            contrary.append(table.locate(int(converted.wrong.argmax()), name))
    # Beside numbers with the given mark, those with the other are codes. On their own, the argument is wrong.
    if contrary and not any(columns[name].evidence.shown or columns[name].evidence.doubtful for name in found):
        raise ValueError(f'{contrary[0]}: the number does not fit decimal="{decimal}"')
    return found


def _explain_wrong_cell(table: Table, name: str, position: int, cells: NumberCells, row: int) -> str:
    decimal = table.options.decimal or cells.evidence.shown or "."
    if not cells.convert(numbers.OTHER_MARK[decimal]).wrong[row]:
        if table.options.decimal:
            return f'{table.locate(row, name)}: the number does not fit decimal="{decimal}"'
        comma, point = cells.find_row_showing(","), cells.find_row_showing(".")
        return (
            f"{table.locate(comma, name)} has a decimal comma, but {table.locate(point)} a decimal point; write all "
            "numbers alike"
        )
    is_too_large = numbers.is_number(table.get_column(position).text[row].as_py())
    return (
        f"{table.locate(row, name)}: found {'a number too large for float64' if is_too_large else 'text'}, expected a "
        "number such as -1.5 or an empty cell; remove units and signs such as % or <, write yes and no as 1 and 0, "
        "add a marker for missing values to missing=[...], or name the column in text=[...]"
    )
