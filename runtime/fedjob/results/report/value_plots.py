"""Charts of a run's metrics and logged values: curves over the rounds, or bars for what is scored once."""

import math
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace

from fedjob.api.limits import REPORT_NAMES
from fedjob.base.text.formatting import plural, round_text
from fedjob.results.report.bands import BAND_KEYS, bands
from fedjob.results.report.plots import (
    COLOURS,
    LINED_SITES,
    Chart,
    Key,
    Trace,
    final_position,
    gaps,
    plotted,
    round_axis,
    site_keys,
    site_line,
    value_axis,
)
from fedjob.results.report.series import finite_mean
from fedjob.results.report.site_bars import bars_by_site, related
from fedjob.results.report.summary import ALL_SITES, Outcome
from fedjob.telemetry.coverage import pooled_sites
from fedjob.telemetry.records import LoggedValue, RoundRecord

_POINTS_PER_CHART = 12_000  # of logged values, so that the page stays fast
_POINTS_PER_BAND = 200

_PlacedRecords = Sequence[tuple[int, RoundRecord]]  # each record with its position on the axis of rounds


def score_charts(outcome: Outcome) -> list[Chart]:
    """Return a curve for each metric of several rounds, and bars for the others. The first of each kind lead."""
    metrics = outcome.charted_metrics[: REPORT_NAMES.value]
    times_scored = Counter(name for record in outcome.records for name in _scored_metrics(record))
    curves = [_score_chart(outcome, name) for name in metrics if times_scored[name] > 1]
    bars = []
    for record in outcome.records:
        bars += _score_bars(outcome, record, metrics, times_scored)
    return [*curves[:1], *bars[:1], *curves[1:], *bars[1:]]


def _scored_metrics(record: RoundRecord) -> set[str]:
    """Return the names of the metrics for which a record has a global value or the value of a site."""
    return set(record.metrics).union(*(part.metrics for part in record.sites.values()))


def _site_scores(record: RoundRecord, metric: str) -> dict[str, float]:
    """Return the value of a metric at each site that has sent one."""
    return {site: part.metrics[metric] for site, part in record.sites.items() if metric in part.metrics}


def _score_bars(
    outcome: Outcome, record: RoundRecord, metrics: Sequence[str], times_scored: Counter[str]
) -> list[Chart]:
    """Return bar charts of the metrics that only this record has. Related metrics share a chart."""
    scored = _scored_metrics(record)
    scored_once = [name for name in metrics if name in scored and times_scored[name] == 1]
    if not scored_once:
        return []
    values = {name: _site_scores(record, name) for name in metrics if name in scored}
    sites = [site.name for site in outcome.sites]
    when = round_text(record.round, record.kind)
    charts = []
    for group in related(values, scored_once):
        is_pooled = not record.details.metrics.keys().isdisjoint(group)
        overall_label = "pooled" if is_pooled else "mean"
        group_values = {name: values[name] for name in group}
        charts.append(bars_by_site(group_values, record.metrics, sites, when, overall_label))
    return charts


def _score_chart(outcome: Outcome, metric: str) -> Chart:
    """Return the curves of a metric over the rounds: those of the sites, the global one, and the final model."""
    end = final_position(outcome)
    records = [(record.round + 1, record) for record in outcome.rounds]
    if outcome.evaluation:
        records.append((end, outcome.evaluation))

    site_traces, site_legend = _site_curves(outcome, records, metric)
    label = ALL_SITES if outcome.overlaps else "global"
    data = [*site_traces, _global_curve(outcome, records, metric, label)]
    keys = [Key("━", "--ink", label)]
    if outcome.evaluation and metric in outcome.evaluation.metrics:
        data.append(_final_point(end, plotted(outcome.evaluation.metrics[metric])))
        keys.append(Key("◉", "--ink", "final model"))
    keys += site_legend

    last = end if outcome.evaluation else max(end - 1, 1)
    layout = {"xaxis": round_axis(last, outcome), "yaxis": value_axis(data)}
    return Chart(metric, _score_note(outcome, metric), tuple(keys), {"data": data, "layout": layout})


def _site_curves(outcome: Outcome, records: _PlacedRecords, metric: str) -> tuple[list[Trace], list[Key]]:
    """Return a line for each of a few sites, or bands for many, and their legend if any site has a value."""
    scores = [(x, _site_scores(record, metric)) for x, record in records]
    if len(outcome.sites) > LINED_SITES:
        traces = bands(scores)
        legend = list(BAND_KEYS)
    else:
        traces = []
        for index, site in enumerate(outcome.sites):
            points = [(x, by_site.get(site.name)) for x, by_site in scores]
            traces.append(site_line(outcome, index, points))
        legend = site_keys(outcome)
    has_values = any(by_site for _, by_site in scores)
    return traces, legend if has_values else []


def _global_curve(outcome: Outcome, records: _PlacedRecords, metric: str, label: str) -> Trace:
    points = [(x, record.metrics[metric]) for x, record in records if metric in record.metrics]
    rounds = [outcome.round_text(x - 1) for x, _ in points]
    return _global_line(points, label) | {"customdata": rounds}


def _score_note(outcome: Outcome, metric: str) -> str:
    """Return the note of a metric's chart: what its global value is, values that cannot be drawn, and missing sites."""
    sent = [pair for record in outcome.records for pair in _site_scores(record, metric).items()]
    scored = [record for record in outcome.records if metric in record.metrics]
    kinds = dict.fromkeys("pooled" if metric in record.details.metrics else "mean of sites" for record in scored)
    notes = [" or ".join(kinds), gaps(sent)]
    partial = sum(_lacks_sites(outcome, record, metric) for record in scored)
    if partial:
        notes.append(f"{partial} of {plural(len(scored), 'global value')} from only some of the sites")
    return "; ".join(filter(None, notes))


def _lacks_sites(outcome: Outcome, record: RoundRecord, metric: str) -> bool:
    """Return whether the global value of a metric comes from fewer sites than the job had in that round."""
    is_pooled = metric in record.details.metrics
    sources = pooled_sites(record) if is_pooled else _site_scores(record, metric)
    return len(sources) < outcome.job_sites(record)


def _global_line(points: Sequence[tuple[float, float | None]], label: str) -> Trace:
    return {
        "type": "scatter",
        "name": label,
        "x": [x for x, _ in points],
        "y": [plotted(y) for _, y in points],
        # No markers, so that those of the sites stay visible, except for a single point, which has no line.
        "mode": "markers" if len(points) == 1 else "lines",
        "line": {"color": "--ink", "width": 3},
        "marker": {"color": "--ink", "size": 9},
        "hovertemplate": label + "<br>%{customdata}: %{y:.4g}<extra></extra>",
    }


def _final_point(x: int, y: float | None) -> Trace:
    return {
        "type": "scatter",
        "name": "final model",
        "x": [x],
        "y": [y],
        "mode": "markers",
        "marker": {"color": "--paper", "size": 12, "line": {"color": "--ink", "width": 3}},
        "hovertemplate": "final model: %{y:.4g}<extra></extra>",
    }


def logged_charts(outcome: Outcome) -> list[Chart]:
    """Return a chart per logged key: each site's values spread evenly over their round, or bars if it has one."""
    series: dict[str, dict[str, list[LoggedValue]]] = {}
    for value in outcome.logged:
        series.setdefault(value.key, {}).setdefault(value.site, []).append(value)
    end = max([final_position(outcome), *(value.round + 2 for value in outcome.logged)])
    charts = [_logged_chart(outcome, key, series[key], end) for key in outcome.logged_keys[: REPORT_NAMES.value]]
    scores = set(outcome.metric_names)
    return [replace(chart, title=f"{chart.title} (logged)") if chart.title in scores else chart for chart in charts]


def _logged_chart(outcome: Outcome, key: str, by_site: dict[str, list[LoggedValue]], end: int) -> Chart:
    values = [value for own in by_site.values() for value in own]
    if len(values) == len(by_site):
        rounds = {value.round for value in values}
        when = outcome.round_text(min(rounds)) if len(rounds) == 1 else "logged once, in different rounds"
        sites = [site.name for site in outcome.sites]
        return bars_by_site({key: {value.site: value.value for value in values}}, {}, sites, when)
    if len(outcome.sites) > LINED_SITES:
        stretches = _stretches(by_site)
        data = [*bands(stretches), _mean_line([(x, finite_mean(own.values())) for x, own in stretches])]
        keys = [Key("━", "--ink", "mean"), *BAND_KEYS]
    else:
        most = _POINTS_PER_CHART // len(outcome.sites)
        data = [
            _logged_line(outcome, index, by_site[site.name], most)
            for index, site in enumerate(outcome.sites)
            if site.name in by_site
        ]
        keys = site_keys(outcome)
        if len(outcome.sites) > COLOURS:
            data.append(_mean_line([(x, finite_mean(own.values())) for x, own in _stretches(by_site)]))
            keys.insert(0, Key("━", "--ink", "mean"))
    figure = {"data": data, "layout": {"xaxis": round_axis(end, outcome), "yaxis": value_axis(data)}}
    return Chart(key, gaps([(value.site, value.value) for value in values]), tuple(keys), figure, height=260)


def _by_round(values: Sequence[LoggedValue]) -> dict[int, list[LoggedValue]]:
    """Return a site's values by their round, counted from 1."""
    in_round: dict[int, list[LoggedValue]] = {}
    for value in values:
        in_round.setdefault(value.round + 1, []).append(value)
    return in_round


def _stretches(by_site: dict[str, list[LoggedValue]]) -> list[tuple[float, dict[str, float]]]:
    """Divide each round into equal stretches, in which every site has a value; return the sites' means in each."""
    rounds: dict[int, dict[str, list[float]]] = {}
    for site, values in by_site.items():
        for number, group in _by_round(values).items():
            rounds.setdefault(number, {})[site] = [value.value for value in group]
    found = []
    for number, sites in sorted(rounds.items()):
        parts = max(min(_POINTS_PER_BAND // len(rounds), *map(len, sites.values())), 1)
        for at in range(parts):
            cut = {site: own[at * len(own) // parts : (at + 1) * len(own) // parts] for site, own in sites.items()}
            found.append((number + at / parts, {site: finite_mean(own) for site, own in cut.items()}))
    return found


def _logged_line(outcome: Outcome, index: int, values: Sequence[LoggedValue], most: int) -> Trace:
    # Place values by their order: steps may continue over rounds, start again in each, or be missing.
    points = [
        (number + place / len(group), value)
        for number, group in sorted(_by_round(values).items())
        for place, value in enumerate(group)
    ]
    kept = _thin(points, most)
    line = site_line(outcome, index, [(x, value.value) for x, value in kept])
    line["customdata"] = [
        [outcome.round_text(value.round), "–" if value.step is None else value.step] for _, value in kept
    ]
    line["hovertemplate"] = "%{fullData.name}<br>%{customdata[0]}, step %{customdata[1]}: %{y:.4g}<extra></extra>"
    return line


def _mean_line(points: Sequence[tuple[float, float]]) -> Trace:
    return _global_line(points, "mean") | {"hovertemplate": "mean of the sites: %{y:.4g}<extra></extra>"}


def _thin(points: Sequence[tuple[float, LoggedValue]], most: int) -> list[tuple[float, LoggedValue]]:
    """Return at most `most` points: the minimum and maximum of each stretch, so that no spike is lost."""
    if len(points) <= most:
        return list(points)
    stretch = math.ceil(2 * len(points) / most)
    kept = []
    for start in range(0, len(points), stretch):
        part = range(start, min(start + stretch, len(points)))
        ends = {min(part, key=lambda at: points[at][1].value), max(part, key=lambda at: points[at][1].value)}
        kept += [points[at] for at in sorted(ends)]
    return kept
