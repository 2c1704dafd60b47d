"""The charts of repeated runs: mean curves with their spread, and what each site gains."""

from collections.abc import Mapping, Sequence

from fedjob.base.text.formatting import name_text
from fedjob.results.report.gain import Gain
from fedjob.results.report.groups import Group, Spread
from fedjob.results.report.plots import Chart, Key, Trace, escaped, line_style, plotted, round_axis, value_axis

_BAND_OPACITY = 0.16
_ROW_PIXELS = 38
_DOT_KEYS = (Key("●", "--faint", "one run"), Key("●", "--blue", "mean ± standard deviation"))


def mean_chart(groups: Sequence[Group], metric: str) -> Chart | None:
    """Return a curve with a band for each group, or dots if no run has scored the metric more than once."""
    curves = {at: curve for at, group in enumerate(groups) if (curve := group.curve(metric))}
    if all(len(curve) == 1 for curve in curves.values()):
        last = {group.label: spread for group in groups if (spread := group.last_scores(metric))}
        return _dot_chart(metric, last) if last else None

    bands = [_band(at, curve) for at, curve in curves.items()]
    lines = [_line(at, groups[at].label, curve) for at, curve in curves.items()]
    keys = tuple(_key(at, groups[at].label) for at in curves)
    rounds = max(max(curve) for curve in curves.values())
    margin = 0.02 * rounds + 0.1
    xaxis = round_axis(rounds) | {"title": {"text": "completed rounds"}, "range": [-margin, rounds + margin]}
    return Chart(metric, "", keys, {"data": bands + lines, "layout": {"xaxis": xaxis, "yaxis": value_axis(lines)}})


def gain_chart(gain: Gain, metric: str) -> Chart:
    """Return each site's gain in a metric, around a line at 0."""
    rows = {row.site: row.gain for row in gain.metrics[metric]}
    zero = _segment([0, 0], [-0.5, len(rows) - 0.5], "--ink", width=1)
    return _dot_chart(f"Gain in {metric}", rows, [zero])


def _band(at: int, curve: Mapping[int, Spread]) -> Trace:
    low = [spread.mean - (spread.deviation or 0) for spread in curve.values()]
    high = [spread.mean + (spread.deviation or 0) for spread in curve.values()]
    return {
        "type": "scatter",
        "mode": "none",
        "legendgroup": str(at),
        "x": [*curve, *reversed(list(curve))],
        "y": [plotted(value) for value in (*low, *reversed(high))],
        "fill": "toself",
        "fillcolor": line_style(at).colour,
        "opacity": _BAND_OPACITY,
        "hoverinfo": "skip",
    }


def _line(at: int, label: str, curve: Mapping[int, Spread]) -> Trace:
    style = line_style(at)
    return {
        "type": "scatter",
        "mode": "lines" if len(curve) > 1 else "markers",
        "name": escaped(label),
        "legendgroup": str(at),
        "x": list(curve),
        "y": [plotted(spread.mean) for spread in curve.values()],
        "line": {"color": style.colour, "width": 2.5, "dash": style.plotly_dash},
        "marker": {"color": style.colour, "size": 7},
        "customdata": [spread.text for spread in curve.values()],
        "hovertemplate": "%{fullData.name}<br>after %{x} rounds: %{customdata}<extra></extra>",
    }


def _key(at: int, label: str) -> Key:
    style = line_style(at)
    return Key("━", style.colour, label, str(at), style.svg_dash)


def _dot_chart(title: str, rows: Mapping[str, Spread], behind: Sequence[Trace] = ()) -> Chart:
    """Return a row of dots for each label: the single runs, and their mean on a bar of the standard deviation."""
    spreads = list(rows.values())
    is_repeated = any(spread.deviation is not None for spread in spreads)
    data = list(behind)
    if is_repeated:
        # Below the bar, which would hide them.
        data.append(
            _dots([(value, at + 0.22) for at, each in enumerate(spreads) for value in each.values], "--faint", 7)
        )
    for at, each in enumerate(spreads):
        if each.deviation:
            data.append(
                _segment([each.mean - each.deviation, each.mean + each.deviation], [at, at], "--blue", width=2.5)
            )
    data.append(_dots([(each.mean, at) for at, each in enumerate(spreads)], "--blue", 12))

    labels = [escaped(name_text(label, 28)) for label in rows]
    yaxis = {"tickvals": list(range(len(rows))), "ticktext": labels, "autorange": "reversed", "automargin": True}
    figure = {"data": data, "layout": {"yaxis": yaxis | {"showgrid": False}, "hovermode": "closest"}}
    return Chart(title, "", _DOT_KEYS if is_repeated else (), figure, height=70 + _ROW_PIXELS * len(rows))


def _dots(points: Sequence[tuple[float, float]], colour: str, size: int) -> Trace:
    return {
        "type": "scatter",
        "mode": "markers",
        "x": [plotted(x) for x, _ in points],
        "y": [y for _, y in points],
        "marker": {"color": colour, "size": size},
        "hovertemplate": "%{x:.4g}<extra></extra>",
    }


def _segment(x: Sequence[float], y: Sequence[float], colour: str, *, width: float) -> Trace:
    return {
        "type": "scatter",
        "mode": "lines",
        "x": [plotted(each) for each in x],
        "y": list(y),
        "line": {"color": colour, "width": width},
        "hoverinfo": "skip",
    }
