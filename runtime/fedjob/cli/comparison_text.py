"""The summary of a comparison as plain text, for a terminal or a notebook."""

from __future__ import annotations

import os
import textwrap
from collections.abc import Iterator, Sequence

from rich.cells import cell_len

from ..report.comparison import Column, Comparison
from ..text.formatting import name_text, names_text, plural
from ..text.sanitize import one_line

_COLUMNS = 6
_FIELDS = 12
_VALUES = 6
_CHARACTERS = 44  # of a value


def summary(comparison: Comparison, width: int = 100) -> str:
    """Return the last values, why they may not be alike, and what differs. width: that tables should fit."""
    notes = (
        textwrap.wrap(one_line(note), max(width, 40), subsequent_indent="  ", break_on_hyphens=False)
        for note in comparison.cautions()
    )
    parts = [
        list(_last_values(comparison, width)),
        [line for lines in notes for line in lines],
        [*_fields(comparison, width), *_files(comparison), *comparison.remarks()],
    ]
    return "\n\n".join("\n".join(map(one_line, part)) for part in parts if part)


def _last_values(comparison: Comparison, width: int) -> Iterator[str]:
    runs = comparison.runs
    table = [["run", *(run.label for run in runs)]]
    if any(run.outcome.status.state != "Complete" for run in runs):
        table.append(["state", *(run.outcome.status.state.lower() for run in runs)])
    if any(run.last for run in runs):
        table.append(["scores of", *(run.last.model if run.last else "-" for run in runs)])
    else:
        table.append(["rounds", *(f"{len(run.outcome.rounds)}/{run.outcome.total_rounds}" for run in runs)])
    columns = [
        *comparison.score_columns(),
        *comparison.statistics_columns(),
        *comparison.privacy_columns(),
        *comparison.logged_columns(),
    ]
    shown = 0
    for cells in map(_cells, columns[:_COLUMNS]):
        if shown and _width([*table, cells]) > width:
            break
        table, shown = [*table, cells], shown + 1
    settings = ["", *map(comparison.settings, runs)]
    if len(runs) > _VALUES and _width([*table, settings]) <= width:  # too many for a table of the fields
        table.append(settings)
    yield from _aligned(table)
    if left := [name_text(column.name) for column in columns[shown:]]:
        yield f"Also in the report: {names_text(left, 3)}."


def _cells(column: Column) -> list[str]:
    return [name_text(column.name), *(f"{value} ({why})" if why else value or "-" for value, why in column.cells)]


def _fields(comparison: Comparison, width: int) -> Iterator[str]:
    labels, shown = comparison.specified, comparison.differences[:_FIELDS]
    if not shown:
        yield from ["The specs are the same."] * (len(labels) > 1)
        return
    rows = [["differs in", *labels], *([each.field, *_shortened(each.values)] for each in shown)]
    if _width(table := list(zip(*rows, strict=True))) <= width:
        yield from _aligned(table)
    else:
        for each in shown:
            values = _shortened(list(dict.fromkeys(each.values)))
            rest = [f"{len(values) - _VALUES} more"] * (len(values) > _VALUES)
            yield f"{each.field} differs: {' | '.join([*values[:_VALUES], *rest])}"
    if more := len(comparison.differences) - len(shown):
        yield f"The report has {plural(more, 'more field')}."


def _shortened(values: Sequence[str | None]) -> list[str]:
    """Return values on one short line each. Long ones lose the start that they share, so that they still differ."""
    texts = [one_line("not set" if value is None else value) for value in values]
    long = [text for text in texts if len(text) > _CHARACTERS]
    shared = len(os.path.commonprefix(long)) if len(set(long)) > 1 else 0  # noqa: RUF071 - texts, not paths
    start = max(shared - _CHARACTERS // 4, 0)
    texts = [f"…{text[start:]}" if start and text in long else text for text in texts]
    return [text if len(text) <= _CHARACTERS else f"{text[: _CHARACTERS - 1]}…" for text in texts]


def _files(comparison: Comparison) -> Iterator[str]:
    if files := comparison.changed_files:
        names = [file.name if len(file.versions) > 1 else f"{file.name} (not in all runs)" for file in files]
        yield f"The scripts differ: {names_text(names)}."


def _width(columns: Sequence[Sequence[str]]) -> int:
    return sum(max(map(cell_len, column)) + 2 for column in columns) - 2


def _aligned(columns: Sequence[Sequence[str]]) -> Iterator[str]:
    widths = [max(map(cell_len, column)) for column in columns]
    for row in zip(*columns, strict=True):
        yield "  ".join(cell + " " * (width - cell_len(cell)) for cell, width in zip(row, widths, strict=True)).rstrip()
