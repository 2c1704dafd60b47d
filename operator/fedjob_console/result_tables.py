"""The results of a study that are tables: federated statistics, and what a workflow has published.  PURE"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from fedjob.base.text.formatting import metric_text, plural
from fedjob.results.report import statistics
from fedjob.results.report.estimates import tabulate_estimates
from fedjob.results.report.summary import Outcome
from fedjob.results.report.tables import cells
from fedjob.telemetry import coverage
from fedjob.telemetry.records import Estimates, FeatureStatistics, Table

_MOST_ROWS: Final = 50


@dataclass(frozen=True)
class ResultTable:
    """A table as text. row_names: empty if its rows have none. indented: positions of rows below a heading."""

    title: str
    columns: Sequence[str]
    row_names: Sequence[str]
    rows: Sequence[Sequence[str]]
    notes: Sequence[str]
    indented: Sequence[int] = ()


def list_result_tables(outcome: Outcome) -> tuple[ResultTable, ...]:
    """Return the tables of a job, each with its first rows."""
    tables = tuple(map(_tabulate_published, outcome.shown_tables))
    if outcome.estimates:
        tables = (_tabulate_estimates(outcome.estimates), *tables)
    return (_tabulate_statistics(outcome.statistics), *tables) if outcome.statistics else tables


def _tabulate_estimates(estimates: Estimates) -> ResultTable:
    table = tabulate_estimates(estimates)
    shown = table.rows[:_MOST_ROWS]
    return ResultTable(
        title=table.title,
        columns=table.columns,
        row_names=[row.label for row in shown],
        rows=[row.cells for row in shown],
        notes=[*table.notes, *_note_further_rows(len(table.rows))],
        indented=[at for at, row in enumerate(shown) if row.is_indented],
    )


def _tabulate_statistics(features: Sequence[FeatureStatistics]) -> ResultTable:
    shown = features[:_MOST_ROWS]
    return ResultTable(
        title="Statistics of the sites together",
        columns=("Values", "Mean", "Standard deviation"),
        row_names=[statistics.title(feature) for feature in shown],
        rows=[_write_moments(feature) for feature in shown],
        notes=[*coverage.notes(shown), *_note_further_rows(len(features))],
    )


def _write_moments(feature: FeatureStatistics) -> tuple[str, str, str]:
    moments = feature.overall
    if moments is None:
        return "unknown", "unknown", "unknown"
    return coverage.describe_count(moments), metric_text(moments.mean), metric_text(math.sqrt(moments.variance))


def _tabulate_published(table: Table) -> ResultTable:
    columns = cells(table, _MOST_ROWS)
    notes = [table.note] if table.note else []
    return ResultTable(
        title=table.title,
        columns=list(columns),
        row_names=table.rows[:_MOST_ROWS],
        rows=list(zip(*columns.values(), strict=True)),
        notes=[*notes, *_note_further_rows(table.length)],
    )


def _note_further_rows(length: int) -> list[str]:
    if length <= _MOST_ROWS:
        return []
    return [f"{plural(length - _MOST_ROWS, 'more row')} not shown here; see the full report."]
