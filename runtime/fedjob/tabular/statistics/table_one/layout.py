"""Table 1 from the sites' answers: its rows and columns, as text and as numbers.  PURE"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from ....api.limits import TABLE_ONE_SITES
from ....api.v1alpha1.workflows.statistics import Feature, StatisticsOptions
from ....base.text.formatting import count_text, metric_text, names_text
from ....telemetry.records import FeatureStatistics, Table
from .. import grids, summaries
from . import pooling, smd
from .answer import Answer
from .pooling import Sample

TITLE: Final = "Table 1"
_OVERALL: Final = "Overall"
_SMD: Final = "SMD"
_FIGURES: Final = ("n", "%", "mean", "SD")
_QUARTILES: Final = ("Q1", "median", "Q3")
_ABOUT: Final = "≈"
_AT_LEAST: Final = "≥"
_LACKS_SITES: Final = "*"


@dataclass(frozen=True)
class _Column:
    """answers: of the sites whose rows it describes. group: its position; None for all groups together."""

    name: str
    answers: Sequence[Answer]
    group: int | None = None


@dataclass(frozen=True)
class _Cell:
    """figures: by name. is_partial: whether they lack something that is suppressed, or a site."""

    text: str = ""
    figures: Mapping[str, float] = field(default_factory=dict)
    is_partial: bool = False


@dataclass(frozen=True)
class _Row:
    name: str
    cells: Sequence[_Cell]
    difference: _Cell = field(default_factory=_Cell)


_SUPPRESSED: Final = _Cell("suppressed", is_partial=True)


def tabulate(options: StatisticsOptions, answers: Mapping[str, Answer], numeric: Sequence[FeatureStatistics]) -> Table:
    """Return Table 1. answers: of every site, protected; empty if it has sent none. numeric: the numeric features."""
    columns = _list_columns(options, answers)
    rows = _list_rows(options, columns, numeric)
    return _assemble(options, columns, rows, " ".join(_explain(options, answers, rows)))


def tabulate_pooled(
    options: StatisticsOptions, answers: Sequence[Answer], numeric: Sequence[FeatureStatistics], ungrouped: str
) -> Table:
    """Return Table 1 with pooled thresholds. answers: one for each column. ungrouped: a sentence for the note."""
    names = [column.name for column in _list_columns(options, {})]
    columns = [_Column(name, [answer]) for name, answer in zip(names, answers, strict=True)]
    rows = _list_rows(options, columns, numeric)
    note = list(_explain(options, {}, rows))
    if any(cell.is_partial for row in rows for cell in row.cells):
        note.append(f"Pooled counts below {options.min_count} are suppressed, as are those that would reveal them.")
    if ungrouped:
        note.append(f"{ungrouped}.")
    return _assemble(options, columns, rows, " ".join(note))


def _list_rows(
    options: StatisticsOptions, columns: Sequence[_Column], numeric: Sequence[FeatureStatistics]
) -> list[_Row]:
    statistics = {each.name: each for each in numeric}
    rows = [_Row("n", [_count_rows(column) for column in columns])]
    for at, feature in enumerate(options.features):
        samples = [pooling.pool(column.answers, at, column.group) for column in columns]
        difference = _compare(columns[1:], at, len(feature.categories or ()))
        if feature.categories:
            rows += _list_categories(feature, samples, difference)
        else:
            rows.append(_list_moments(statistics[feature.name], at, columns, samples, difference))
        if feature.median:
            rows.append(_list_quartiles(statistics[feature.name], at, columns, means=rows[-1]))
        if any(sample.count < sample.rows for sample in samples):
            missing = [
                _write_count(each, each.least_missing, each.rows, is_bound=each.hides_missing) for each in samples
            ]
            rows.append(_Row(f"{feature.name}, missing (%)", missing))
    return rows


def read_quartiles(table: Table, feature: FeatureStatistics) -> dict[float, float]:
    """Return the quartiles of all rows that Table 1 shows for a feature, by level."""
    name = _name_quartiles(feature)
    if name not in table.rows:
        return {}
    values = [table.columns[f"{_OVERALL}: {figure}"][table.rows.index(name)] for figure in _QUARTILES]
    return {level: value for level, value in zip(grids.QUARTILES, values, strict=True) if not math.isnan(value)}


def restrict(table: Table, site: str, sites: Sequence[str]) -> Table:
    """Return Table 1 for a site: without other sites' columns, the SMD, and pooled cells that are partial."""
    text = {}
    numbers = {}
    for name, cells in table.text.items():
        if name == _SMD or (name in sites and name != site):
            continue
        partial = table.columns[f"{name}: partial"]
        hidden = {row for row, is_partial in enumerate(partial) if is_partial and name != site}
        text[name] = tuple(_SUPPRESSED.text if row in hidden else cell for row, cell in enumerate(cells))
        figures = [f"{name}: {figure}" for figure in (*_FIGURES, *_QUARTILES)]
        for column in (each for each in figures if each in table.columns):
            numbers[column] = tuple(math.nan if row in hidden else x for row, x in enumerate(table.columns[column]))
        numbers[f"{name}: partial"] = partial
    return Table(table.title, numbers, table.rows, text=text)


def _list_columns(options: StatisticsOptions, answers: Mapping[str, Answer]) -> list[_Column]:
    everyone = list(answers.values())
    columns = [_Column(_OVERALL, everyone)]
    if options.group_by:
        columns += [
            _Column(f"{options.group_by.name} = {name}", everyone, at) for at, name in enumerate(options.groups)
        ]
    elif 1 < len(answers) <= TABLE_ONE_SITES.value:
        columns += [_Column(site, [answer]) for site, answer in answers.items()]
    return columns


def _count_rows(column: _Column) -> _Cell:
    counts = [pooling.count_rows(answer, column.group) for answer in column.answers]
    known = [count for count in counts if count is not None]
    if not known:
        return _SUPPRESSED
    return _mark(count_text(sum(known)), {"n": sum(known)}, lacks_sites=len(known) < len(counts))


def _list_categories(feature: Feature, samples: Sequence[Sample], difference: _Cell) -> Iterator[_Row]:
    for at, category in enumerate(feature.categories or ()):
        cells = []
        for sample in samples:
            count, is_bound = sample.count_category(at)
            most_values = sample.rows - sample.least_missing
            cells.append(_write_count(sample, count, most_values, is_bound=is_bound))
        yield _Row(f"{feature.name} = {category}, n (%)", cells, difference if at == 0 else _Cell())


def _write_count(sample: Sample, count: int, total: int, *, is_bound: bool = False) -> _Cell:
    if not count and (is_bound or (sample.is_partial and not total)):
        return _SUPPRESSED
    if not total:
        return _Cell("0", {"n": 0})
    percent = 100 * count / total
    figures = {"n": count, "%": percent}
    if not (is_bound or (count and sample.hides_missing)):
        return _mark(f"{count_text(count)} ({percent:.1f})", figures, lacks_sites=sample.is_partial)
    rounded_down = 1000 * count // total / 10
    text = f"{_AT_LEAST * is_bound}{count_text(count)} ({_AT_LEAST}{rounded_down:.1f})"
    return _Cell(text + _LACKS_SITES * sample.is_partial, figures, is_partial=True)


def _list_moments(
    feature: FeatureStatistics, at: int, columns: Sequence[_Column], samples: Sequence[Sample], difference: _Cell
) -> _Row:
    """Return the row of a numeric feature. It has no figure that leaves out a site because of its values."""
    name = f"{_label(feature)}, mean (SD)"
    reasons = {each.reason for each in feature.left_out}
    if summaries.UNITS_DIFFER in reasons:
        return _Row(name, [_Cell("units differ", is_partial=True)] * len(columns))
    deviation = math.sqrt(samples[0].compute_moments()[1]) if samples[0].count else 0.0
    cells = []
    for column, sample in zip(columns, samples, strict=True):
        lacks_rare_site = summaries.RARE in reasons and sample.is_partial and len(column.answers) > 1
        if lacks_rare_site or pooling.lacks_rare_values(column.answers, at, column.group):
            cells.append(_SUPPRESSED)
            difference = _SUPPRESSED
        else:
            cells.append(_write_moments(sample, deviation))
    return _Row(name, cells, difference)


def _write_moments(sample: Sample, overall_deviation: float) -> _Cell:
    if not sample.count:
        return _SUPPRESSED if sample.is_partial else _Cell("no values", {"n": 0})
    mean, variance = sample.compute_moments()
    deviation = math.sqrt(variance)
    text = f"{_round(mean, overall_deviation)} ({_round(deviation, overall_deviation)})"
    count = math.nan if sample.hides_missing else sample.count
    return _mark(text, {"n": count, "mean": mean, "SD": deviation}, lacks_sites=sample.is_partial)


def _label(feature: FeatureStatistics) -> str:
    return f"{feature.name} ({feature.unit})" if feature.unit else feature.name


def _list_quartiles(feature: FeatureStatistics, at: int, columns: Sequence[_Column], means: _Row) -> _Row:
    """Return the row of a feature's medians. A column without a mean has none, for the same reason."""
    cells = [
        _write_quartiles(column, at) if "mean" in mean.figures else mean
        for column, mean in zip(columns, means.cells, strict=True)
    ]
    return _Row(_name_quartiles(feature), cells)


def _name_quartiles(feature: FeatureStatistics) -> str:
    return f"{_label(feature)}, median [Q1, Q3]"


def _write_quartiles(column: _Column, feature: int) -> _Cell:
    collected = pooling.collect_grids(column.answers, feature, column.group)
    if not collected:
        return _SUPPRESSED
    known, counts = zip(*collected, strict=True)
    found = grids.combine(known, counts)
    sample = pooling.pool(column.answers, feature, column.group)
    is_estimate = len(known) > 1
    lacks_sites = sample.is_partial or sum(counts) < sample.count

    spread = (found[-1] - found[0]) / 2  # a long tail would make the standard deviation round the quartiles away
    first, median, third = (_round(value, spread) for value in found)
    text = f"{_ABOUT * is_estimate}{median} [{first}, {third}]{_LACKS_SITES * lacks_sites}"
    return _Cell(text, dict(zip(_QUARTILES, found, strict=True)), is_estimate or lacks_sites)


def _round(value: float, deviation: float) -> str:
    """Format a value with the decimals that give a feature's standard deviation three digits."""
    if not 1e-4 <= deviation < 1e9:
        return metric_text(value)
    decimals = max(2 - math.floor(math.log10(deviation)), 0)
    return f"{value:z,.{decimals}f}"


def _compare(columns: Sequence[_Column], feature: int, categories: int) -> _Cell:
    """Return the standardized difference between the columns, at the sites that have suppressed nothing of a feature.

    Groups are compared at the same sites, or a difference between sites would pass for one between groups.
    """
    groups = {column.group for column in columns}

    def is_complete(answer: Answer) -> bool:
        return all(pooling.select(answer, feature, group).is_complete for group in groups)

    samples = [pooling.pool(list(filter(is_complete, each.answers)), feature, each.group) for each in columns]
    lacks_sites = not all(is_complete(answer) for column in columns for answer in column.answers)
    compared = [sample for sample in samples if sample.count]
    if len(compared) < 2:
        return _SUPPRESSED if lacks_sites else _Cell()
    value = smd.average_over_pairs(compared, categories)
    lacks_values = any(sample.rows and not sample.count for sample in samples)
    text = f"{value:.3f}" if value < 1000 else metric_text(value)
    return _mark(text, {_SMD: value}, lacks_sites=lacks_sites or lacks_values)


def _mark(text: str, figures: Mapping[str, float], *, lacks_sites: bool) -> _Cell:
    return _Cell(text + _LACKS_SITES * lacks_sites, figures, lacks_sites)


def _explain(options: StatisticsOptions, answers: Mapping[str, Answer], rows: Sequence[_Row]) -> Iterator[str]:
    """Yield the sentences of the table's note."""
    yield from _explain_columns(answers, rows)
    yield from _explain_marks(rows)
    yield from _explain_omissions(options, answers)


def _explain_columns(answers: Mapping[str, Answer], rows: Sequence[_Row]) -> Iterator[str]:
    if (compared := len(rows[0].cells) - 1) > 1:
        averaged = ", averaged over all pairs of columns" if compared > 2 else ""
        yield f"SMD: absolute standardized mean difference{averaged}."
    elif len(answers) > 1:
        yield f"Sites have their own columns only in jobs with up to {TABLE_ONE_SITES.value} sites."


def _explain_marks(rows: Sequence[_Row]) -> Iterator[str]:
    texts = "".join(cell.text for row in rows for cell in (*row.cells, row.difference))
    if _ABOUT in texts:
        yield f"{_ABOUT} marks estimates from the sites' quantiles; pooled thresholds give exact ones."
    cells = [cell.text for row in rows for cell in row.cells]
    if any(_AT_LEAST in text and not text.startswith(_AT_LEAST) for text in cells):
        yield f"A percentage with {_AT_LEAST} is a lower bound: the number of missing values is suppressed."
    if any(text.startswith(_AT_LEAST) for text in cells):
        yield f"{_AT_LEAST} marks a lower bound: a site has suppressed this count."
    if _LACKS_SITES in texts:
        yield f"{_LACKS_SITES} marks a figure that leaves out a site or group, whose values are suppressed or absent."


def _explain_omissions(options: StatisticsOptions, answers: Mapping[str, Answer]) -> Iterator[str]:
    if hiding := [site for site, answer in answers.items() if answer and _has_suppressed(answer)]:
        yield f"Small cells are suppressed at {names_text(hiding)}. Pooled thresholds usually suppress fewer."
    if absent := [site for site, answer in answers.items() if not answer]:
        yield f"No rows of {names_text(absent)} are included."
    if ungrouped := _describe_ungrouped(options, answers):
        yield f"{ungrouped}."


def _has_suppressed(answer: Answer) -> bool:
    if any(None in counts for counts in answer["missing"]):
        return True
    return any(entry is None or None in entry for entries in answer["entries"] for entry in entries)


def _describe_ungrouped(options: StatisticsOptions, answers: Mapping[str, Answer]) -> str:
    """Return a sentence, without its full stop, on the rows that are left out because they have no group; or ""."""
    counts = [f"{answer['ungrouped']:,} at {site}" for site, answer in answers.items() if answer.get("ungrouped")]
    counts += [f"a few at {site}" for site, answer in answers.items() if answer.get("fewUngrouped")]
    return _word_ungrouped(options, counts)


def describe_pooled_ungrouped(options: StatisticsOptions, count: int) -> str:
    """Return the sentence on the rows without a group, for all sites together."""
    text = f"{count:,}" if count >= options.min_count else f"fewer than {options.min_count}"
    return _word_ungrouped(options, [text] if count else [])


def _word_ungrouped(options: StatisticsOptions, counts: Sequence[str]) -> str:
    if not (counts and options.group_by):
        return ""
    return f"Rows without a value of {options.group_by.name!r} are left out: {names_text(counts)}"


def _assemble(options: StatisticsOptions, columns: Sequence[_Column], rows: Sequence[_Row], note: str) -> Table:
    cells = {column.name: [row.cells[at] for row in rows] for at, column in enumerate(columns)}
    numbers: dict[str, tuple[float, ...]] = {}
    figures = (*_FIGURES, *_QUARTILES) if any(each.median for each in options.features) else _FIGURES
    for name, own in cells.items():
        numbers |= {f"{name}: {figure}": _list_figures(own, figure) for figure in figures}
        numbers[f"{name}: partial"] = tuple(float(cell.is_partial) for cell in own)
    if len(columns) > 2:
        cells[_SMD] = [row.difference for row in rows]
        numbers[f"{_SMD}: value"] = _list_figures(cells[_SMD], _SMD)
        numbers[f"{_SMD}: partial"] = tuple(float(cell.is_partial) for cell in cells[_SMD])
    text = {name: tuple(cell.text for cell in own) for name, own in cells.items()}
    return Table(TITLE, numbers, tuple(row.name for row in rows), note, text)


def _list_figures(cells: Sequence[_Cell], figure: str) -> tuple[float, ...]:
    return tuple(cell.figures.get(figure, math.nan) for cell in cells)
