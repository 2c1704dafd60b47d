"""The report's charts as plotly figures: a dict with `data` and `layout` each.

Dicts instead of plotly's Figure classes avoid a slow import; the tests validate them with plotly. A colour is the name
of a CSS variable ("--site-0") that the page resolves, so that one palette serves light and dark mode. Names from users
are escaped here, as plotly renders a subset of HTML.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from html import escape
from typing import Any

from fedjob.base.text.formatting import names_text, plural
from fedjob.base.text.sanitize import one_line
from fedjob.results.report.summary import Outcome

COLOURS = 7  # more colours cannot be told apart; above this, sites are thin grey lines named on hover
LINED_SITES = 20  # above this, bands replace the lines
_MARKED_POINTS = 40  # above this, markers would hide the line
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

_DASHES = ((), (8, 4), (2, 3), (10, 3, 2, 3), (14, 8), (2, 3, 2, 9))

Trace = dict[str, Any]


@dataclass(frozen=True)
class LineStyle:
    """The look of one of many lines. dashes: their lengths in pixels; none for a solid line."""

    colour: str
    dashes: tuple[int, ...]

    @property
    def plotly_dash(self) -> str:
        """The dashes for a trace."""
        return ",".join(f"{length}px" for length in self.dashes) or "solid"

    @property
    def svg_dash(self) -> str:
        """The dashes for a `Key`."""
        return " ".join(map(str, self.dashes)) or "none"


def line_style(at: int) -> LineStyle:
    """Return the style of the line at a position. Dashes tell lines apart once the colours repeat."""
    return LineStyle(f"--site-{at % COLOURS}", _DASHES[at // COLOURS % len(_DASHES)])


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
    """A chart with title, note and legend. title, note: plain text. height: in pixels. finding: what it shows."""

    title: str
    note: str
    keys: tuple[Key, ...]
    figure: dict[str, Any]
    height: int = 300
    wide: bool = False
    finding: str = ""


def gaps(sent: Sequence[tuple[str, float]]) -> str:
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
