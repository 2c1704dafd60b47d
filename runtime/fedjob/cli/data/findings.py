"""The output of `fedjob data check`. It is for the site's own people, so it quotes cells."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import combinations, groupby
from typing import Any

import numpy as np
from numpy.typing import NDArray

from ...base.text.formatting import plural
from ...tabular.tables.names import quoted
from ...tabular.tables.overlap import find_shared
from ...tabular.tables.validation import BOUNDS, Checked, Violation, name_columns

_MOST_VALUES = 10

Rows = NDArray[np.intp]


@dataclass(frozen=True)
class Overlap:
    """The rows of one file whose key is also in an earlier file, where `twins` has it.

    key: empty if whole rows were compared, which may be identical by chance.
    """

    names: tuple[str, str]
    tables: tuple[Checked, Checked]
    key: tuple[str, ...]
    twins: Rows
    rows: Rows

    @property
    def is_violation(self) -> bool:
        """Whether the files share a record."""
        return bool(self.key) and len(self.rows) > 0


def find_overlaps(tables: Mapping[str, Checked], keys: Sequence[tuple[str, ...]]) -> Iterator[Overlap]:
    """Compare each pair of tables by each key that both have, or without keys by all fields."""
    for (first_name, first), (second_name, second) in combinations(tables.items(), 2):
        for key in keys or [()]:
            columns = key or (*first.positions, *first.absent)
            if {*columns}.isdisjoint([*first.absent, *second.absent]):
                rows, twins = find_shared(first.frame, second.frame, columns)
                yield Overlap((first_name, second_name), (first, second), key, twins, rows)


def describe_table(name: str, checked: Checked, most: int | None) -> Iterator[str]:
    """Yield the lines about one file. most: how many rows to list for each violation; None for all."""
    table = checked.table
    broken = len(checked.absent) + len(checked.violations)
    verdict = plural(broken, "violation") if broken else "no violations"
    yield f"{name}: {_count(len(table.lines), 'row')}, {verdict}"
    if table.notes:
        yield f"  left out as a note: {_list_lines(table.unit, table.notes)}"
    for problem in checked.absent.values():
        yield f"  {problem}"
    for violation in checked.violations:
        yield from _describe_violation(checked, violation, most)


def describe_overlap(overlap: Overlap, most: int | None) -> Iterator[str]:
    """Yield the lines about two files. most: how many rows to list; None for all."""
    (first_name, second_name), (first, second), rows = overlap.names, overlap.tables, overlap.rows
    pair = f"{first_name} and {second_name}"
    if not overlap.key:
        remedy = "to find shared records, give the schema a primaryKey or pass --key"
        yield f"{pair}: {_count(len(rows), 'identical row')}; {remedy}"
        return
    shared = len(np.unique(overlap.twins))
    values = _count(shared, "value") if shared else "no value"
    yield f"{pair}: {values} of {name_columns(overlap.key)} {'are' if shared > 1 else 'is'} in both files"
    for cells, twin, row in zip(_quote_cells(second, overlap.key, rows[:most]), overlap.twins, rows, strict=False):
        yield f"    {cells}: {first_name} {first.table.locate(twin)}, {second_name} {second.table.locate(row)}"
    yield from _mention_rest(rows, most)


def to_document(tables: Mapping[str, Checked], overlaps: Sequence[Overlap]) -> dict[str, Any]:
    """Return all findings for `-o json`."""
    files = []
    for name, checked in tables.items():
        violations = [
            {"columns": each.columns, "rule": each.rule, "problem": each.problem}
            | {"lines": checked.table.lines[each.rows].tolist(), "values": _get_cells(checked, each.columns, each.rows)}
            for each in checked.violations
        ]
        rows = len(checked.table.lines)
        files.append({"file": name, "rows": rows, "missingColumns": list(checked.absent), "violations": violations})
    shared = []
    for each in overlaps:
        if each.is_violation:
            first, second = each.tables
            lines = [first.table.lines[each.twins].tolist(), second.table.lines[each.rows].tolist()]
            values = _get_cells(second, each.key, each.rows)
            shared.append({"files": each.names, "columns": each.key, "lines": lines, "values": values})
    return {"files": files, "sharedKeys": shared}


def _describe_violation(checked: Checked, violation: Violation, most: int | None) -> Iterator[str]:
    table, rows = checked.table, violation.rows
    share = f"{len(rows):,} of {len(table.lines):,} values {'is' if len(rows) == 1 else 'are'}"
    yield f"  {name_columns(violation.columns)}, {violation.rule}: {share} {violation.problem}"
    lines_by_value: dict[str, list[int]] = {}
    for cells, row in zip(_quote_cells(checked, violation.columns, rows[:most]), rows, strict=False):
        lines_by_value.setdefault(cells, []).append(int(table.lines[row]))
    if most is not None and violation.rule in BOUNDS and len(lines_by_value) > _MOST_VALUES:
        # A range reveals another unit at a glance.
        values = checked.frame[violation.columns[0]].to_numpy()[rows]
        lowest, highest = _quote_cells(checked, violation.columns, rows[[values.argmin(), values.argmax()]])
        lines_by_value = {f"{lowest} to {highest}": table.lines[rows[:most]].tolist()}
    for cells, lines in lines_by_value.items():
        yield f"    {cells}: {_list_lines(table.unit, lines)}"
    yield from _mention_rest(rows, most)


def _get_cells(checked: Checked, columns: Sequence[str], rows: Rows) -> list[tuple[str, ...]]:
    """Return the cells of each row as the file has them."""
    cells = [checked.table.get_column(checked.positions[name]).text.take(rows).to_pylist() for name in columns]
    return list(zip(*cells, strict=True))


def _quote_cells(checked: Checked, columns: Sequence[str], rows: Rows) -> list[str]:
    cells = _get_cells(checked, columns, rows)
    return [" + ".join(quoted(cell) if cell else "empty" for cell in row) for row in cells]


def _list_lines(unit: str, lines: Sequence[int]) -> str:
    """Return ascending line numbers, such as "lines 2, 5-9"."""
    ranges: list[str] = []
    for _, pairs in groupby(enumerate(lines), key=lambda pair: pair[1] - pair[0]):
        run = [line for _, line in pairs]
        ranges += [f"{run[0]}-{run[-1]}"] if len(run) > 2 else map(str, run)
    return f"{unit}{'s' * (len(lines) > 1)} {', '.join(ranges)}"


def _mention_rest(rows: Rows, most: int | None) -> list[str]:
    rest = 0 if most is None else len(rows) - most
    return [f"    and {rest:,} more; --all lists every one"] if rest > 0 else []


def _count(number: int, noun: str) -> str:
    return f"{number:,} {noun}{'s' * (number != 1)}"
