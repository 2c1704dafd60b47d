"""Charts of a run's metrics and logged values: curves over the rounds, or bars for what is scored once."""

import math
from collections import Counter
from collections.abc import Sequence

from fedjob.api.limits import REPORT_NAMES
from fedjob.report.bands import BAND_KEYS, bands
from fedjob.report.plots import (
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
from fedjob.report.series import finite_mean
from fedjob.report.site_bars import bars_by_site, related
from fedjob.report.summary import Outcome
from fedjob.telemetry.coverage import pooled_sites
from fedjob.telemetry.records import LoggedValue
from fedjob.text.formatting import plural, round_text

_POINTS_PER_CHART = 12_000  # of logged values, so that the page stays fast
_POINTS_PER_BAND = 200


def score_charts(outcome: Outcome) -> list[Chart]:
    """Return a curve for each metric of several rounds, and bars for the others. The first of each kind lead."""
    names, sites = outcome.metric_names[: REPORT_NAMES.value], [site.name for site in outcome.sites]
    scored = [{*each.metrics, *(n for part in each.sites.values() for n in part.metrics)} for each in outcome.records]
    times = Counter(name for own in scored for name in own)
    curves = [_score_chart(outcome, name) for name in names if times[name] > 1]
    bars = []
    for record, own in zip(outcome.records, scored, strict=True):
        if once := [name for name in names if name in own and times[name] == 1]:
            values = {
                name: {site: part.metrics[name] for site, part in record.sites.items() if name in part.metrics}
                for name in names
                if name in own
            }
            when = round_text(record.round, record.kind)
            for group in related(values, once):
                of_all = "global" if record.details.metrics.keys() & group else "mean"
                bars.append(bars_by_site({name: values[name] for name in group}, record.metrics, sites, when, of_all))
    return [*curves[:1], *bars[:1], *curves[1:], *bars[1:]]


def _score_chart(outcome: Outcome, metric: str) -> Chart:
    end = final_position(outcome)
    points = [(each.round + 1, each) for each in outcome.rounds]
    if outcome.evaluation:
        points.append((end, outcome.evaluation))
    by_site = [
        (x, {site: part.metrics[metric] for site, part in each.sites.items() if metric in part.metrics})
        for x, each in points
    ]
    if len(outcome.sites) > LINED_SITES:
        sites, site_legend = bands(by_site), list(BAND_KEYS)
    else:
        sites = [
            site_line(outcome, index, [(x, own.get(site.name)) for x, own in by_site])
            for index, site in enumerate(outcome.sites)
        ]
        site_legend = site_keys(outcome)
    overall = [(x, each.metrics.get(metric)) for x, each in points]
    scored = [point for point in overall if point[1] is not None]
    data = [*sites, _global_line(scored) | {"customdata": [outcome.round_text(x - 1) for x, _ in scored]}]
    keys = [Key("━", "--ink", "global"), *(site_legend if any(own for _, own in by_site) else ())]
    if outcome.evaluation and metric in outcome.evaluation.metrics:
        final = plotted(outcome.evaluation.metrics[metric])
        data.append(_final_point(end, final))
        keys.insert(1, Key("◉", "--ink", "final model"))
    last = end if outcome.evaluation else max(end - 1, 1)
    layout = {"xaxis": round_axis(last, outcome), "yaxis": value_axis(data)}
    sent = [pair for _, own in by_site for pair in own.items()]
    partial = sum(
        len(pooled_sites(each) if metric in each.details.metrics else own) < outcome.job_sites(each)
        for (_, own), (_, each) in zip(by_site, points, strict=True)
        if metric in each.metrics
    )
    lacking = f"{partial} of {plural(len(scored), 'global value')} from only some of the sites" if partial else ""
    return Chart(metric, "; ".join(filter(None, (gaps(sent), lacking))), tuple(keys), {"data": data, "layout": layout})


def _global_line(points: Sequence[tuple[float, float | None]]) -> Trace:
    return {
        "type": "scatter",
        "name": "global",
        "x": [x for x, _ in points],
        "y": [plotted(y) for _, y in points],
        # No markers, so that those of the sites stay visible, except for a single point, which has no line.
        "mode": "markers" if len(points) == 1 else "lines",
        "line": {"color": "--ink", "width": 3},
        "marker": {"color": "--ink", "size": 9},
        "hovertemplate": "global<br>%{customdata}: %{y:.4g}<extra></extra>",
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
    return [_logged_chart(outcome, key, series[key], end) for key in outcome.logged_keys[: REPORT_NAMES.value]]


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
    return _global_line(points) | {"name": "mean", "hovertemplate": "mean of the sites: %{y:.4g}<extra></extra>"}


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
