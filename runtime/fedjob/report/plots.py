"""The report's charts as plotly figures: a dict with `data` and `layout` each.

Dicts instead of plotly's Figure classes avoid a slow import; the tests validate them with plotly. A colour is the name
of a CSS variable ("--site-0") that the page resolves, so that one palette serves light and dark mode. Names from users
are escaped here, as plotly renders a subset of HTML.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from html import escape
from statistics import fmean
from typing import Any

from fedjob.api.limits import REPORT_NAMES
from fedjob.report.summary import Outcome
from fedjob.telemetry.records import LoggedValue
from fedjob.text.formatting import names_text, plural
from fedjob.text.sanitize import one_line

COLOURS = 7  # more colours cannot be told apart; above this, sites are thin grey lines named on hover
_MARKED_POINTS = 40  # above this, markers would hide the line
_POINTS_PER_CHART = 12_000  # of logged values, so that the page stays fast
# plotly's name of a marker, and the character for it in the legend
_MARKERS = (
    ("circle", "●"),
    ("square", "■"),
    ("diamond", "◆"),
    ("triangle-up", "▲"),
    ("cross", "✚"),
    ("x", "✖"),
    ("star", "★"),
)

Trace = dict[str, Any]


@dataclass(frozen=True)
class Key:
    """An entry of a chart's legend: a coloured character and its label.

    line: the `legendgroup` of the traces that it stands for, if it is drawn as a line. dash: its lengths, as in SVG.
    """

    mark: str
    colour: str
    label: str
    line: str = ""
    dash: str = "none"


@dataclass(frozen=True)
class Chart:
    """A chart with title, note and legend. title, note: plain text. height: in pixels."""

    title: str
    note: str
    keys: tuple[Key, ...]
    figure: dict[str, Any]
    height: int = 300
    wide: bool = False


def score_charts(outcome: Outcome) -> list[Chart]:
    """Return a chart per metric: its global value as a thick line and each site's as a thin one, over the rounds."""
    return [_score_chart(outcome, name) for name in outcome.metric_names[: REPORT_NAMES.value]]


def _score_chart(outcome: Outcome, metric: str) -> Chart:
    end = final_position(outcome)
    points = [(each.round + 1, each) for each in outcome.rounds]
    if outcome.evaluation:
        points.append((end, outcome.evaluation))
    sites = []
    for index, site in enumerate(outcome.sites):
        own = [(x, each.sites[site.name].metrics.get(metric)) for x, each in points if site.name in each.sites]
        sites.append(site_line(outcome, index, own))
    overall = [(x, each.metrics.get(metric)) for x, each in points]
    scored = [point for point in overall if point[1] is not None]
    data = [*sites, _global_line(scored) | {"customdata": [outcome.round_text(x - 1) for x, _ in scored]}]
    keys = [Key("━", "--ink", "global"), *site_keys(outcome)]
    if outcome.evaluation and metric in outcome.evaluation.metrics:
        final = plotted(outcome.evaluation.metrics[metric])
        data.append(_final_point(end, final))
        keys.insert(1, Key("◉", "--ink", "final model"))
    last = end if outcome.evaluation else max(end - 1, 1)
    layout = {"xaxis": round_axis(last, outcome), "yaxis": value_axis(data)}
    sent = [
        (name, site.metrics[metric])
        for _, each in points
        for name, site in each.sites.items()
        if metric in site.metrics
    ]
    partial = sum(
        sum(metric in site.metrics for site in each.sites.values()) < len(outcome.sites)
        for _, each in points
        if metric in each.metrics
    )
    lacking = f"{partial} of {plural(len(scored), 'global value')} from only some of the sites" if partial else ""
    return Chart(metric, "; ".join(filter(None, (_gaps(sent), lacking))), tuple(keys), {"data": data, "layout": layout})


def _gaps(sent: Sequence[tuple[str, float]]) -> str:
    """Return a note on values that are not finite, which leave gaps in a curve. sent: (site, value) pairs."""
    whose = sorted({site for site, value in sent if not math.isfinite(value)})
    if not whose:
        return ""
    number = sum(not math.isfinite(value) for _, value in sent)
    return f"{number} of {plural(len(sent), 'value')} NaN or infinite: {names_text(whose)}"


def value_axis(data: Sequence[Trace]) -> dict[str, Any]:
    """Return the axis of values, without tick labels if there are no values."""
    empty = all(y is None for trace in data for y in trace["y"])
    return {"automargin": True, **({"showticklabels": False, "range": [0, 1]} if empty else {})}


def final_position(outcome: Outcome) -> int:
    """Return the final model's position on the axis of rounds: after the last round."""
    return (outcome.rounds[-1].round + 1 if outcome.rounds else outcome.total_rounds) + 1


def site_keys(outcome: Outcome) -> list[Key]:
    """Return the legend of the sites: an entry per site, or one for all if there are too many for colours."""
    if len(outcome.sites) > COLOURS:
        return [Key("─", "--soft", f"each of {len(outcome.sites)} sites (hover over a line for its name)")]
    return [Key(_MARKERS[index][1], f"--site-{index}", site.name) for index, site in enumerate(outcome.sites)]


def site_line(outcome: Outcome, index: int, points: Sequence[tuple[float, float | None]]) -> Trace:
    """Return the line of the site with this index. points: round, counted from 1, and value."""
    many = len(outcome.sites) > COLOURS
    colour = "--faint" if many else f"--site-{index}"
    kept = [(x, y) for x, y in points if y is not None]
    marked = not many and len(kept) <= _MARKED_POINTS
    return {
        "type": "scatter",
        "name": escaped(outcome.sites[index].name),
        "x": [x for x, _ in kept],
        "y": [plotted(y) for _, y in kept],
        # A single point has no line, so it needs a marker even among many sites.
        "mode": "lines+markers" if marked or len(kept) == 1 else "lines",
        "line": {"color": colour, "width": 1 if many else 1.4},
        "marker": {"color": colour, "size": 7, "symbol": "circle" if many else _MARKERS[index][0]},
        "customdata": [outcome.round_text(int(x) - 1) for x, _ in kept],
        "hovertemplate": "%{fullData.name}<br>%{customdata}: %{y:.4g}<extra></extra>",
    }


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
    """Return a chart per logged key, with each site's values spread evenly over their round."""
    series: dict[tuple[str, str], list[LoggedValue]] = {}
    for value in outcome.logged:
        series.setdefault((value.key, value.site), []).append(value)
    most = max(_POINTS_PER_CHART // max(len(outcome.sites), 1), 40)
    end = max([final_position(outcome), *(value.round + 2 for value in outcome.logged)])
    charts = []
    for key in outcome.logged_keys[: REPORT_NAMES.value]:
        data = [
            _logged_line(outcome, index, series[key, site.name], most)
            for index, site in enumerate(outcome.sites)
            if (key, site.name) in series
        ]
        keys = site_keys(outcome)
        if len(outcome.sites) > COLOURS:
            data.append(_mean_line([value for value in outcome.logged if value.key == key]))
            keys.insert(0, Key("━", "--ink", "mean per round"))
        layout = {"xaxis": round_axis(end, outcome), "yaxis": value_axis(data)}
        note = _gaps(
            [(site, value.value) for (name, site), values in series.items() if name == key for value in values]
        )
        charts.append(Chart(key, note, tuple(keys), {"data": data, "layout": layout}, height=260))
    return charts


def _logged_line(outcome: Outcome, index: int, values: Sequence[LoggedValue], most: int) -> Trace:
    # Place values by their order: steps may continue over rounds, start again in each, or be missing.
    in_round: dict[int, list[LoggedValue]] = {}
    for value in values:
        in_round.setdefault(value.round + 1, []).append(value)
    points = [
        (number + place / len(group), value)
        for number, group in sorted(in_round.items())
        for place, value in enumerate(group)
    ]
    kept = _thin(points, most)
    line = site_line(outcome, index, [(x, value.value) for x, value in kept])
    line["customdata"] = [
        [outcome.round_text(value.round), "–" if value.step is None else value.step] for _, value in kept
    ]
    line["hovertemplate"] = "%{fullData.name}<br>%{customdata[0]}, step %{customdata[1]}: %{y:.4g}<extra></extra>"
    return line


def _mean_line(values: Sequence[LoggedValue]) -> Trace:
    """Return the line of the sites' mean, drawn in the middle of each round."""
    in_round: dict[int, list[float]] = {}
    for value in values:
        if math.isfinite(value.value):
            in_round.setdefault(value.round + 1, []).append(value.value)
    line = _global_line([(number + 0.5, fmean(group)) for number, group in sorted(in_round.items())])
    return line | {"name": "mean", "hovertemplate": "mean of all sites: %{y:.4g}<extra></extra>"}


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


def bar_gap(bars: int) -> float:
    """Return the share of the axis between bars, larger for few bars, which would else be too wide."""
    return {1: 0.8, 2: 0.65, 3: 0.5}.get(bars, 0.25)


def round_axis(last: int, outcome: Outcome | None = None, *, bars: bool = False) -> dict[str, Any]:
    """Return the axis of rounds, counted from 1. last: position of its last point. outcome: if it has an evaluation."""
    margin = 0.5 if bars else 0.02 * last + 0.1
    axis: dict[str, Any] = {"title": {"text": "round"}, "range": [1 - margin, last + margin], "tickformat": "d"}
    if outcome is not None and outcome.evaluation:
        axis["labelalias"] = {str(final_position(outcome)): "final"}
    return axis | ({"tick0": 1, "dtick": 1} if last <= 14 else {"nticks": 12})


def escaped(name: str) -> str:
    """Return a name from a user as plotly shows it literally."""
    return escape(one_line(name))


def plotted(value: float | None) -> float | None:
    """Round a value; return None, a gap, if it is not finite: JSON has no NaN, and an axis no infinity."""
    return None if value is None or not math.isfinite(value) else float(f"{value:.6g}")
