"""The output of `fedjob data check`. It is for the site's own people, so it quotes cells."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import combinations, groupby

import numpy as np
from numpy.typing import NDArray

from ...tables.names import quoted
from ...tables.overlap import find_shared
from ...tables.validation import BOUNDS, Checked, Violation, name_columns
from ...text.formatting import plural

_MOST_VALUES = 10

Rows = NDArray[np.intp]


@dataclass
class Comparison:
    """What several tables share. found: a key occurs in two of them."""

    lines: list[str] = field(default_factory=list)
    found: bool = False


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


def compare_tables(tables: Mapping[str, Checked], keys: Sequence[tuple[str, ...]], most: int | None) -> Comparison:
    """Return the keys that occur in two tables. Without keys, whole rows are compared, which proves nothing."""
    comparison = Comparison()
    for (first_name, first), (second_name, second) in combinations(tables.items(), 2):
        pair = f"{first_name} and {second_name}"
        if not keys and not first.absent and not second.absent:
            rows, _ = find_shared(first.frame, second.frame, list(first.frame))
            comparison.lines.append(
                f"{pair}: {_count(len(rows), 'identical row')}; to find shared records, give the schema a primaryKey "
                "or pass --key"
            )
        for key in keys:
            if not {*key}.isdisjoint([*first.absent, *second.absent]):
                continue
            rows, twins = find_shared(first.frame, second.frame, key)
            if not len(rows):
                comparison.lines.append(f"{pair}: no value of {name_columns(key)} is in both files")
                continue
            comparison.found = True
            shared = len(np.unique(twins))
            verb = "is" if shared == 1 else "are"
            comparison.lines.append(f"{pair}: {_count(shared, 'value')} of {name_columns(key)} {verb} in both files")
            for cells, row, twin in zip(_quote_cells(second, key, rows[:most]), rows, twins, strict=False):
                places = f"{first_name} {first.table.locate(twin)}, {second_name} {second.table.locate(row)}"
                comparison.lines.append(f"    {cells}: {places}")
            comparison.lines += _mention_rest(rows, most)
    return comparison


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


def _quote_cells(checked: Checked, columns: Sequence[str], rows: Rows) -> list[str]:
    """Return the cells of each row as the file has them."""
    cells = [checked.table.get_column(checked.positions[name]).text.take(rows).to_pylist() for name in columns]
    return [" + ".join(quoted(cell) if cell else "empty" for cell in row) for row in zip(*cells, strict=True)]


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
