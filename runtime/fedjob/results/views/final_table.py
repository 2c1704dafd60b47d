"""The final table of a run, for any terminal width and any number of sites and metrics.

If the columns do not fit, the table is transposed (a row per metric) or split. A note counts what is left out.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import groupby
from statistics import median_low

from rich import box
from rich.cells import cell_len
from rich.console import Console, ConsoleOptions, RenderResult
from rich.table import Table
from rich.text import Text

from fedjob.api.limits import STATUS_CELLS, SUMMARY_NAMED_ROWS, SUMMARY_ROWS, SUMMARY_SITES, SUMMARY_VALUES
from fedjob.base.screen import Harmless
from fedjob.base.text.formatting import count_text, metric_text, name_text, names_text, plural
from fedjob.results.report import matrix
from fedjob.results.report.estimates import tabulate_estimates
from fedjob.results.report.site_differences import describe_comparison, describe_differences
from fedjob.results.report.statistics import quantile_text, title
from fedjob.results.report.summary import Outcome, SiteOutcome
from fedjob.results.report.tables import TextTable
from fedjob.results.report.tables import cells as table_cells
from fedjob.results.views.score_summary import SHORT_TABLE, summarize_scores
from fedjob.telemetry import contribution, coverage, records
from fedjob.telemetry.records import Cell, FeatureStatistics, last_rows
from fedjob.telemetry.warnings import RESETS

_FRAME = 3  # cells of rich's box per column: a line and two blanks
_GAP = 2  # cells between columns without a frame
_LINES = 66  # approximate height of all tables together
_TROUBLED = 6  # rows of single sites, if the table summarizes them
_SPREAD: Mapping[str, Callable[[list[float]], float]] = {"lowest": min, "median": median_low, "highest": max}


@dataclass(frozen=True)
class Column:
    """A column of the table: a cell per shown site, and one for the global row."""

    name: str
    cells: tuple[str, ...]
    overall: str = ""

    @property
    def width(self) -> int:
        """Width in terminal cells, without the frame."""
        return max(map(cell_len, (self.name, *self.cells, self.overall)))


@dataclass(frozen=True)
class Summary:
    """The results of a run as a rich renderable, laid out once the terminal's width is known."""

    outcome: Outcome

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        """Yield the tables, then the notes."""
        for table in tables(self.outcome, options.max_width):
            yield Harmless(table)
        for line in notes(self.outcome, options.max_width):
            yield Harmless(Text(line, style="dim"))
        yield from map(Harmless, _matrix(self.outcome.matrix, options.max_width))
        yield from map(Harmless, _statistics(self.outcome.statistics, options.max_width))
        if self.outcome.estimates:
            yield from map(Harmless, _estimates(self.outcome.estimates, options.max_width))
        for scores in summarize_scores(self.outcome):
            yield from map(Harmless, _scores(scores, options.max_width))
        for published in self.outcome.tables_beside_scores:
            yield from map(Harmless, _published(published, options.max_width))
        if self.outcome.is_analysis:
            compared = [*describe_comparison(self.outcome), *describe_differences(self.outcome)]
            yield from (Harmless(Text(line, style="dim")) for line in compared)


def tables(outcome: Outcome, width: int) -> list[Table]:
    """Return one table if all columns fit `width` cells; else a transposed one, or several."""
    return _laid_out(outcome, width)[0]


def notes(outcome: Outcome, width: int) -> Iterator[str]:
    """Yield which model the metrics score, what is accepted, how the sites are weighted, and how much is left out."""
    if _hides_sites(outcome):
        yield outcome.attention
    if outcome.metric_names:
        older = f" {names_text(outcome.older_scores)} scored an older one." if outcome.older_scores else ""
        yield f"Metrics score {outcome.scored_model}.{older}"
        yield from outcome.metric_notes
    yield from outcome.weight_notes
    for meaning, entries in groupby(outcome.status.accepted, key=outcome.status.accepted.get):
        yield f"Accepted as intended: {'; '.join(entries)}. {meaning}"
    for warning in outcome.status.warnings:
        if warning.reason in RESETS:
            yield f"State was reset at {names_text(warning.sites) or 'a site'}, which may change the model ({warning.reason})."
    if outcome.weighting_note:
        yield outcome.weighting_note
    left = [
        plural(n, noun) for n, noun in ((_hidden_sites(outcome), "site"), (_laid_out(outcome, width)[1], "value")) if n
    ]
    if left:
        yield f"Not shown: {' and '.join(left)}; see the report, or history.jsonl and metrics.jsonl for all."


def _matrix(cells: tuple[Cell, ...], width: int) -> Iterator[Table | Text]:
    """Yield the first metric of a cross-site evaluation, if any."""
    shown, names = last_rows(cells, STATUS_CELLS.value), matrix.metric_names(cells)
    if not names:
        return
    rows = matrix.rows(shown)
    sites = [
        Column(name_text(column[0].site, 24), tuple(matrix.cell_text(cell, names[0]) for cell in column))
        for column in zip(*rows.values(), strict=True)
    ]
    yield Text(f"{names[0]} of each model on the data of each site")
    for part in _beside(Column("model", tuple(name_text(name, 24) for name in rows)), sites, width):
        yield _table(None, part)
    if left := [plural(n, noun) for n, noun in ((len(cells) - len(shown), "cell"), (len(names) - 1, "metric")) if n]:
        yield Text(f"Not shown: {' and '.join(left)}; see the report.", style="dim")


def _statistics(features: Sequence[FeatureStatistics], width: int) -> Iterator[Table | Text]:
    """Yield the pooled figures of federated statistics, if any, and whom they leave out."""
    if not features:
        return
    columns = [
        Column("of", tuple(map(coverage.sites_text, features))),
        Column("values", tuple(coverage.describe_count(f.overall) if f.overall else "" for f in features)),
        Column("missing", tuple(f"≥ {count_text(f.missing_at_least)}" if f.missing_at_least else "" for f in features)),
        Column("mean", tuple(metric_text(f.overall.mean) if f.overall else "withheld" for f in features)),
        Column("std", tuple(metric_text(f.overall.variance**0.5) if f.overall else "" for f in features)),
    ]
    for q in features[0].histogram.quantiles if features[0].histogram else ():
        columns.append(Column(f"q{q}", tuple(quantile_text(f.histogram, q) if f.histogram else "" for f in features)))
    names = Column("feature", tuple(name_text(title(f), max(width // 2, 8)) for f in features))
    for part in _beside(names, [column for column in columns if any(column.cells)], width):
        yield _table(None, part)
    for line in coverage.notes(features):
        yield Text(line, style="yellow")


def _estimates(estimates: records.Estimates, width: int) -> Iterator[Table | Text]:
    """Yield the first rows of the authors' table, and its notes."""
    table = tabulate_estimates(estimates)
    rows = table.rows[: SUMMARY_NAMED_ROWS.value]
    columns = [Column(name, tuple(row.cells[at] for row in rows)) for at, name in enumerate(table.columns)]
    longest = max(width - _frameless_room(columns[:2]) - _GAP, 12)
    names = Column("", tuple(name_text(row.indented_label, longest) for row in rows))
    yield Text(table.title)
    yield from _fit_columns(names, columns, width)
    if more := len(table.rows) - len(rows):
        yield Text(f"Not shown: {plural(more, 'row')}; see the report.", style="dim")
    yield from map(Text, table.notes)
    yield Text()


def _scores(table: TextTable, width: int) -> Iterator[Table | Text]:
    """Yield a summary of scores, and its notes. A long one leaves out the columns that do not fit."""
    names = Column("", tuple(name_text(row.indented_label, max(width * 3 // 8, 12)) for row in table.rows))
    columns = [Column(name, tuple(row.cells[at] for row in table.rows)) for at, name in enumerate(table.columns)]
    if len(table.rows) > SHORT_TABLE:
        columns = [column for column in columns if column.name != "Positives"]
        columns = _beside(names, columns, width, _frameless_room)[0][1:]
    yield Text()
    yield Text(table.title)
    yield from _fit_columns(names, columns, width)
    yield from (Text(note, style="dim") for note in table.notes)


def _published(table: records.Table, width: int) -> Iterator[Table | Text]:
    """Yield the first rows of a workflow's table."""
    most = SUMMARY_NAMED_ROWS.value if table.rows else SUMMARY_ROWS.value
    longest = max(width // 2 - _FRAME, 8)
    names = [Column("", tuple(name_text(name, longest) for name in table.rows[:most]))] if table.rows else []
    first, *others = *names, *(Column(name_text(name, longest), own) for name, own in table_cells(table, most).items())
    yield Text(table.title)
    if table.note:
        yield Text(table.note, style="dim")
    yield from _fit_columns(first, others, width)
    if table.length > most:
        yield Text(f"Not shown: {plural(table.length - most, 'row')}; see the report.", style="dim")


def _fit_columns(first: Column, others: Sequence[Column], width: int) -> Iterator[Table | Text]:
    """Yield a table. One that is too wide loses its frame before it is split."""
    if _room([first, *others]) <= width:
        yield _table(None, [first, *others])
    else:
        for number, part in enumerate(_beside(first, others, width, _frameless_room)):
            if number:
                yield Text()
            yield _remove_frame(_table(None, part))


def _laid_out(outcome: Outcome, width: int) -> tuple[list[Table], int]:
    """Return the tables, and the number of metrics and logged keys left out."""
    if outcome.only_evaluates and not outcome.sites:
        return [], 0
    longest = max(min(width // 3, 24), 8)
    rows = [name_text(site.name, longest) for site in shown_sites(outcome)]
    names = Column("site", (*rows, *(_SPREAD if _hides_sites(outcome) else ())), outcome.total_label)
    columns, values = _columns(outcome, longest)
    most = len(columns) - values + SUMMARY_VALUES.value
    upright, turned = _beside(names, columns[:most], width), _beside(*_turned(names, columns[:most]), width)
    if len(upright) == 1 or _height(upright) <= _height(turned):
        fitting = upright[
            : max(_LINES // _height(upright[:1]), 2)
        ]  # at least two: on a narrow terminal the first has no room for a metric
        left = len(columns) - sum(len(part) - 1 for part in fitting)
    else:
        fitting, left = turned, len(columns[most:])
    return [_table(outcome if part is fitting[0] else None, part) for part in fitting], left


def _room(columns: Sequence[Column]) -> int:
    return sum(column.width + _FRAME for column in columns) + 1


def _frameless_room(columns: Sequence[Column]) -> int:
    return sum(column.width + _GAP for column in columns) - _GAP


def _remove_frame(table: Table) -> Table:
    """Leave only a line below the header, and `_GAP` blanks between the columns."""
    table.box = box.SIMPLE_HEAD
    table.padding = (0, 0, 0, _GAP - 1)
    table.show_edge = False
    table.pad_edge = False
    return table


def _beside(
    first: Column, columns: Sequence[Column], width: int, room: Callable[[Sequence[Column]], int] = _room
) -> list[list[Column]]:
    """Split columns into tables that fit `width`, each starting with `first`. room: the width of a table."""
    parts = [[first]]
    for column in columns:
        if room([*parts[-1], column]) > width and len(parts[-1]) > 1:
            parts.append([first])
        parts[-1].append(column)
    return parts


def _height(parts: Sequence[Sequence[Column]]) -> int:
    """Return the number of lines that these tables take."""
    return sum(len(part[0].cells) + 6 for part in parts)


def shown_sites(outcome: Outcome) -> list[SiteOutcome]:
    """Return the sites that get a row: all, in the job's order, or of too many those in the most trouble."""
    if _hides_sites(outcome):
        return [site for site in outcome.by_attention[:_TROUBLED] if site.in_trouble]
    return list(outcome.sites)


def _hides_sites(outcome: Outcome) -> bool:
    return len(outcome.sites) > SUMMARY_SITES.value


def _hidden_sites(outcome: Outcome) -> int:
    return len(outcome.sites) - len(shown_sites(outcome))


def _columns(outcome: Outcome, longest: int) -> tuple[list[Column], int]:
    """Return all columns but the sites' names, and how many of them are metrics and logged keys."""
    values = _value_columns(outcome, longest)
    return [*_participation_columns(outcome), *values], len(values)


def _participation_columns(outcome: Outcome) -> list[Column]:
    sites, rounds = shown_sites(outcome), len(outcome.rounds)
    columns: list[Column] = []
    if outcome.only_evaluates:
        return columns
    if outcome.has_example_counts:
        examples = _cells(outcome, {site.name: site.examples or None for site in outcome.sites}, count_text)
        columns.append(Column("examples", examples, count_text(outcome.examples)))

    of_all = _cells(outcome, {site.name: site.contributed for site in outcome.sites}, lambda n: f"{n:g}/{rounds}")
    contributed = (*(f"{site.contributed}/{site.asked}" for site in sites), *of_all[len(sites) :])
    columns.append(Column("rounds", contributed, f"{rounds}/{outcome.total_rounds}"))

    if not _hides_sites(outcome):
        own = contribution.columns([(site.examples, site.contribution) for site in sites])
        columns += [Column(header, texts) for header, texts in own.items()]
    return columns


def _value_columns(outcome: Outcome, longest: int) -> list[Column]:
    """Return the columns of metrics and logged keys. Metrics that most sites sent come first."""
    columns = []
    for name in outcome.leading_metrics:
        cells = _cells(outcome, {site.name: site.metrics.get(name) for site in outcome.sites})
        columns.append(Column(name_text(name, longest), cells, _cell(outcome.metrics, name)))
    for key in outcome.logged_keys:
        header = f"{key} (logged)" if key in outcome.metric_names else key
        cells = _cells(outcome, {site.name: site.logged.get(key) for site in outcome.sites})
        columns.append(Column(name_text(header, longest), cells))
    return columns


def _cells(
    outcome: Outcome, values: Mapping[str, float | None], text: Callable[[float], str] = metric_text
) -> tuple[str, ...]:
    """Return a cell for each shown site and, if some are hidden, the spread over all sites."""
    shown = [values[site.name] for site in shown_sites(outcome)]
    if _hides_sites(outcome):
        finite = [value for value in values.values() if value is not None and math.isfinite(value)]
        shown += [of(finite) if finite else None for of in _SPREAD.values()]
    return tuple("" if value is None else text(value) for value in shown)


def _turned(names: Column, columns: Sequence[Column]) -> tuple[Column, list[Column]]:
    """Transpose the table: a column of value names, then a column per site and one for the global row."""
    sites = [Column(name, tuple(column.cells[at] for column in columns)) for at, name in enumerate(names.cells)]
    overall = Column(names.overall, tuple(column.overall for column in columns))
    return Column("", tuple(column.name for column in columns)), [*sites, overall]


def _table(outcome: Outcome | None, columns: Sequence[Column]) -> Table:
    """Return a rich table. outcome: of which the title is taken; None for a continued table."""
    heading = Text(outcome.status.job.name) if outcome else None
    table = Table(title=heading, title_justify="left", header_style="bold")
    for at, column in enumerate(columns):
        table.add_column(Text(column.name), justify="right" if at else "left", overflow="ellipsis", no_wrap=True)
    for row in zip(*(column.cells for column in columns), strict=True):
        if columns[0].overall and row[0] == "lowest":
            table.add_section()
        table.add_row(*map(Text, row))
    if columns[0].overall:
        table.add_section()
        table.add_row(*(Text(column.overall) for column in columns), style="bold")
    return table


def _cell(values: Mapping[str, float], name: str) -> str:
    return metric_text(values[name]) if name in values else ""
