"""Charts of lines, markers and bars as one static SVG picture, for notebooks and the web console.

plotly needs a browser to draw, and its script would add megabytes to every cell.
"""

import math
import textwrap
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from html import escape, unescape
from itertools import pairwise
from typing import Any

from fedjob.base.text.formatting import name_text
from fedjob.base.text.sanitize import one_line
from fedjob.results.report.plots import Chart, Trace

_CHARTS = 4
_WIDTH, _HEIGHT, _LINE, _LETTER = 440, 210, 17, 6.6  # in pixels: of a chart, of its plot, of text
_KEYS = 12
_TICK_STEPS = 6  # at most, along an axis
_LARGEST = 1e300  # so that the length of an axis is finite
_SITES = ("#0072b2", "#e69f00", "#009e73", "#c4649a", "#d55e00", "#56b4e9", "#9c8f00")
_COLOURS = {
    "--ink": "#14181d",
    "--paper": "#fff",
    "--blue": _SITES[0],
    "--band": "#0072b22b",
    "--bands": "#0072b24f",
    "--faint": "#a3acb7",
}
_COLOURS |= {f"--site-{at}": colour for at, colour in enumerate(_SITES)}
_COLOURS |= {f"--value-{at}": colour for at, colour in enumerate(("#3d3a94", "#cdb85c", "#44aa99", "#cc6677"))}
_SOFT = "#59636e"
_GRID = "#dfe3e8"


@dataclass(frozen=True)
class Axis:
    """A linear scale from values to pixels, with labelled ticks."""

    low: float
    high: float
    start: float
    end: float
    ticks: Sequence[tuple[float, str]]

    def at(self, value: float) -> float:
        """Return the pixel of a value."""
        return round(self.start + (_bounded(value) - self.low) / (self.high - self.low) * (self.end - self.start), 1)


def svg(charts: Sequence[Chart], name: str = "") -> str | None:
    """Return the first charts in rows of two; None without one. name: for screen readers."""
    shown, parts, top = charts[:_CHARTS], [], 0
    for row in (shown[at : at + 2] for at in range(0, len(shown), 2)):
        heads = [_head(chart) for chart in row]
        below = max(height for _, height in heads)
        for at, (chart, (head, _)) in enumerate(zip(row, heads, strict=True)):
            parts.append(f'<g transform="translate({at * _WIDTH} {top})">{head}{"".join(_plot(chart, below))}</g>')
        top += below + _HEIGHT + 48
    return draw_frame(parts, _WIDTH * min(len(shown), 2), top, name) if shown else None


def draw_frame(parts: Sequence[str], width: int, height: int, name: str) -> str:
    """Return a standalone picture of these elements on white. name: for screen readers."""
    size = f'width="{width}" height="{height}"'
    role = f'role="img" aria-label="{escape(one_line(name))}"' if name else 'role="img"'
    return (
        f'<svg xmlns="http://www.w3.org/2000/svg" {size} viewBox="0 0 {width} {height}" font-family="sans-serif" '
        f'font-size="11" {role}><rect {size} fill="#fff"/>{"".join(parts)}</svg>'
    )


def write_theme_rules(container: str) -> str:
    """Return CSS that gives the pictures within a selector the report's colours, in light and dark mode."""
    palette = {**_COLOURS, "--soft": _SOFT, "--line": _GRID}
    return "\n".join(
        f'{container} [{paint}="{colour}"] {{ {paint}: var({variable}); }}'
        for variable, colour in palette.items()
        for paint in ("fill", "stroke")
    )


def _head(chart: Chart) -> tuple[str, int]:
    """Return the title, note and legend of a chart, and their height."""
    parts, x, y = (
        [draw_text(12, 20, name_text(chart.title, 52), 'font-size="13" font-weight="bold"', "--ink")],
        12.0,
        20,
    )
    for line in textwrap.wrap("; ".join(filter(None, (chart.note, chart.finding))), 68, max_lines=2):
        y += _LINE
        parts.append(draw_text(12, y, line))
    y += _LINE if chart.keys else 0
    for key in chart.keys[:_KEYS]:
        label = name_text(key.label, 56)
        if x + (width := 34 + _LETTER * len(label)) > _WIDTH:
            x, y = 12, y + _LINE
        stroke = f'stroke="{find_colour(key.colour)}" stroke-width="2.5" stroke-dasharray="{key.dash}"'
        mark = (
            f'<path d="M{x:.0f} {y - 4}h18" {stroke}/>' if key.line else draw_text(x + 6, y, key.mark, "", key.colour)
        )
        parts += [mark, draw_text(x + 22, y, label)]
        x += width
    if len(chart.keys) > _KEYS:
        parts.append(draw_text(12, y := y + _LINE, f"and {len(chart.keys) - _KEYS} more"))
    return "".join(parts), y + 12


def _plot(chart: Chart, top: int) -> Iterator[str]:
    data, layout = chart.figure["data"], chart.figure["layout"]
    across, up = layout.get("xaxis", {}), layout.get("yaxis", {})
    ends = (top, top + _HEIGHT) if up.get("autorange") == "reversed" else (top + _HEIGHT, top)
    y = _axis(data, "y", up, *ends)
    left = 18 + _LETTER * max((len(label) for _, label in y.ticks), default=0)
    x = _axis(data, "x", across, left, _WIDTH - 16)
    for value, label in y.ticks:
        yield f'<path d="M{left:.0f} {y.at(value)}H{x.end}" stroke="{_GRID}"/>' * up.get("showgrid", True)
        yield draw_text(left - 6, y.at(value) + 4, label, 'text-anchor="end"')
    for value, label in x.ticks:
        yield draw_text(x.at(value), top + _HEIGHT + 15, label, 'text-anchor="middle"')
    title = across.get("title", {}).get("text", "")
    yield draw_text((left + x.end) / 2, top + _HEIGHT + 33, title, 'text-anchor="middle"')
    bars = [trace for trace in data if trace["type"] == "bar"]
    for place, trace in enumerate(bars):
        yield from _bars(trace, x, y, place, len(bars))
    for trace in data:
        yield from _scatter(trace, x, y) if trace["type"] == "scatter" else ()


def _axis(data: Sequence[Trace], name: str, layout: dict[str, Any], start: float, end: float) -> Axis:
    """Return the axis "x" or "y" of some traces. layout: plotly's settings for it. start, end: in pixels."""
    values = _axis_values(data, name)
    if "tickvals" in layout:  # the values are the positions of named categories
        labels = [name_text(unescape(label), 20) for label in layout["ticktext"]]
        ticks = list(zip(layout["tickvals"], labels, strict=True))
        return Axis(min(values) - 0.6, max(values) + 0.6, start, end, ticks)
    low, high = layout.get("range") or _fit_range(data, name, values)
    ticks = number_ticks(low, high, layout) if layout.get("showticklabels", True) else []
    return Axis(low, high, start, end, ticks)


def _axis_values(data: Sequence[Trace], name: str) -> list[float]:
    """Return the values of all traces along an axis, or 0 and 1 if there are none."""
    values = []
    for trace in data:
        values += [_bounded(value) for value in trace[name] if value is not None]
    return values or [0, 1]


def _fit_range(data: Sequence[Trace], name: str, values: Sequence[float]) -> tuple[float, float]:
    """Return the ends of an axis that shows all values and whole bars, with a margin."""
    bars = [trace for trace in data if trace["type"] == "bar"]
    shows_bar_lengths = any(_length_axis(trace) == name for trace in bars)
    if shows_bar_lengths:
        values = [*values, 0]
    elif bars:  # the outermost bars need room for their width
        half_bar = _spacing(data[0][name]) / 2
        values = [*values, min(values) - half_bar, max(values) + half_bar]
    low = min(values)
    high = max(values)
    margin = _margin(low, high)
    if shows_bar_lengths and low >= 0:  # bars begin at the very edge
        return low, high + margin
    return low - margin, high + margin


def _length_axis(bars: Trace) -> str:
    return "x" if bars.get("orientation") == "h" else "y"


def _margin(low: float, high: float) -> float:
    """Return the room beyond each end of a range. It is never 0, so that an axis always has a length."""
    if high > low:
        return max(0.06 * (high - low), 1e-6 * abs(high), 1e-300)
    return 0.1 * abs(high) or 1


def number_ticks(low: float, high: float, layout: dict[str, Any]) -> list[tuple[float, str]]:
    """Return the round numbers of a range, each with its label."""
    power = 10.0 ** math.floor(math.log10((high - low) / _TICK_STEPS))
    step = next(each * power for each in (1, 2, 5, 10, 20) if (high - low) / (each * power) <= _TICK_STEPS)
    if layout.get("tickformat") == "d":  # whole numbers only
        step = max(step, 1)
    numbers = [at * step for at in range(math.ceil(low / step), math.floor(high / step) + 1)]
    aliases = layout.get("labelalias", {})
    return [(number, aliases.get(f"{number:g}", f"{number:g}")) for number in numbers]


def _bars(trace: Trace, x: Axis, y: Axis, place: int, of: int) -> Iterator[str]:
    """Yield the bars of a trace, which is the one at `place` of so many in each group."""
    flat, colour = trace.get("orientation") == "h", trace["marker"]["color"]
    spacing = _spacing(trace["y" if flat else "x"])
    for at, (across, up) in enumerate(zip(trace["x"], trace["y"], strict=True)):
        if across is None or up is None:
            continue
        first = (up if flat else across) + spacing * (0.76 * place / of - 0.38)
        sides, length = (first, first + spacing * 0.72 / of), (0, across if flat else up)
        (x0, x1), (y0, y1) = map(x.at, length if flat else sides), map(y.at, sides if flat else length)
        yield f'<path d="M{x0} {y0}H{x1}V{y1}H{x0}z" fill="{find_colour(colour[at] if isinstance(colour, list) else colour)}"/>'
        if (label := trace["text"][at] if "text" in trace else "") and flat:
            inside = x1 - x0 > _LETTER * len(label) + 12
            start = x1 - _LETTER * len(label) - 6 if inside else max(x0, x1) + 6
            yield draw_text(start, (y0 + y1) / 2 + 4, label, "", "--paper" if inside else "--ink")
        elif label and x1 - x0 > 5.4 * len(label):
            yield draw_text((x0 + x1) / 2, min(y0, y1) - 3, label, 'text-anchor="middle" font-size="10"')


def _spacing(positions: Sequence[float]) -> float:
    return min((after - before for before, after in pairwise(positions)), default=1)


def _scatter(trace: Trace, x: Axis, y: Axis) -> Iterator[str]:
    points = [None if b is None else (x.at(a), y.at(b)) for a, b in zip(trace["x"], trace["y"], strict=True)]
    steps = zip([None, *points], points, strict=False)
    path = "".join(f"{'L' if before else 'M'}{point[0]} {point[1]}" for before, point in steps if point)
    if trace.get("fill"):
        opacity = f' opacity="{trace["opacity"]}"' if "opacity" in trace else ""
        yield f'<path d="{path}z" fill="{find_colour(trace["fillcolor"])}"{opacity}/>'
    elif "lines" in trace["mode"]:
        line = trace["line"]
        dashes = line.get("dash", "solid").replace("solid", "none")
        stroke = f'stroke="{find_colour(line["color"])}" stroke-width="{line["width"]}" stroke-dasharray="{dashes}"'
        yield f'<path d="{path}" fill="none" {stroke}/>'
    if "markers" in trace["mode"]:
        marker = trace["marker"]
        ring = f' stroke="{find_colour(marker["line"]["color"])}" stroke-width="2.5"' if "line" in marker else ""
        paint = f'r="{marker["size"] * 0.4:g}" fill="{find_colour(marker["color"])}"{ring}'
        yield from (f'<circle cx="{point[0]}" cy="{point[1]}" {paint}/>' for point in points if point)


def draw_text(x: float, y: float, text: str, style: str = "", colour: str = "") -> str:
    """Return an element that shows any text literally. style: further attributes."""
    return f'<text x="{x:.0f}" y="{y:.0f}" fill="{find_colour(colour)}" {style}>{escape(one_line(text))}</text>'


def find_colour(name: str) -> str:
    """Return the colour of a CSS variable in light mode; grey if it has none."""
    return _COLOURS.get(name, _SOFT)


def _bounded(value: float) -> float:
    return max(-_LARGEST, min(value, _LARGEST))
