"""Draw a result: `python benchmarks/plot.py build/bench.json CHART.svg`, or CHART.html with values on hover.

There are two charts: the time that other frameworks take relative to fedjob, and their memory.
"""

from __future__ import annotations

import json
import math
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from html import escape
from pathlib import Path
from typing import Any

OURS = "fedjob"
_COLOURS = {OURS: "#2563eb", "nvflare": "#9aa3af", "flower": "#c9a66b"}
NAMES = {
    "nvflare": "NVFLARE",
    "nvflare-tuned": "NVFLARE, tuned",
    "nvflare-far": "NVFLARE, tuned for the link",
    "flower": "Flower",
    "flower-far": "Flower, tuned for the link",
}
# The processes whose memory compares: supervisors and relays are left out for every framework.
AGGREGATING = {OURS: "server", "nvflare": "server job", "flower": "ServerApp"}
TRAINING = {OURS: "client", "nvflare": "client job", "flower": "ClientApp"}
_LABEL, _PLOT, _ROW, _HEAD, _GAP, _RIGHT = 170, 520, 20, 54, 10, 190  # pixels


@dataclass(frozen=True)
class Bar:
    """One bar: its system, its length, and the text next to it."""

    system: str
    value: float
    text: str


@dataclass(frozen=True)
class Chart:
    """Groups of bars on a logarithmic axis. groups: (label, bars)."""

    title: str
    axis: str
    groups: tuple[tuple[str, tuple[Bar, ...]], ...]


def charts(result: dict[str, Any]) -> list[Chart]:
    """Return the charts of a result, without empty ones."""
    found = [Chart("Round time with two sites", "relative to fedjob (logarithmic)", round_times(result))]
    if detail := result.get("round", {}).get("detail"):
        groups = (("Aggregating process", peaks(detail, AGGREGATING)), ("Training processes", peaks(detail, TRAINING)))
        found.append(Chart(f"Peak memory with a {detail['size']} model", "MiB (logarithmic)", groups))
    return [chart for chart in found if chart.groups]


def round_times(result: dict[str, Any]) -> tuple[tuple[str, tuple[Bar, ...]], ...]:
    """Return the round times that compare between frameworks, each with its label."""
    groups = []
    for measure in (result[name] for name in ("round", "empty-round") if name in result):
        ours, unit = measure["value"], measure["unit"]
        bars = [Bar(OURS, 1.0, f"{rounded(ours)} {unit}")]
        for system, value in measure["peers"].items():
            ratio = measure["detail"].get("ratios", {}).get(system, value / ours)  # a peer may have had fewer rounds
            bars.append(Bar(system, ratio, f"{rounded(value)} {unit} ({ratio:.{0 if ratio >= 10 else 1}f} ×)"))
        groups.append((f"Round, {measure['detail']['size']} model", tuple(bars)))
    return tuple(groups)


def peaks(detail: dict[str, Any], roles: dict[str, str]) -> tuple[Bar, ...]:
    """Return the peak memory of one role of each framework in the rounds with a large model; of its best run."""
    usages = {OURS: detail["usage"], **{name: peer["usage"] for name, peer in detail["peers"].items()}}
    found: dict[str, float] = {}
    for name, usage in usages.items():
        system = framework(name)
        if mib := usage.get(roles[system], {}).get("peak_anonymous_mib"):
            found[system] = min(mib, found.get(system, mib))
    return tuple(Bar(system, mib, f"{mib:,.0f} MiB") for system, mib in found.items())


def framework(run: str) -> str:
    """Return the framework of a run, such as nvflare for nvflare-tuned."""
    return run.partition("-")[0]


def rounded(value: float) -> str:
    """Format a figure with three significant digits, or as a whole number."""
    return f"{value:,.0f}" if value >= 99.95 else f"{value:#.3g}"


# ------------------------------------------------------------------------------------------------------------ SVG


def svg(found: Sequence[Chart], caption: str) -> str:
    """Return all charts in one self-contained SVG."""
    parts, y = [], 0
    for chart in found:
        drawn, height = _draw(chart, y)
        parts.append(drawn)
        y += height
    width, height = _LABEL + _PLOT + _RIGHT, y + 30
    return (
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}" width="{width}" height="{height}" '
        f'font-family="system-ui, sans-serif" font-size="12" fill="#1f2937">\n'
        f'<rect width="{width}" height="{height}" fill="#ffffff"/>\n{"".join(parts)}'
        f'<text x="16" y="{y + 14}" fill="#6b7280">{escape(caption)}</text>\n</svg>\n'
    )


def _draw(chart: Chart, top: int) -> tuple[str, int]:
    values = [bar.value for _, bars in chart.groups for bar in bars]
    low, high = math.floor(math.log10(min(values)) - 0.01), math.ceil(math.log10(max(values)) + 0.01)

    def x(value: float) -> float:
        return _LABEL + _PLOT * (math.log10(value) - low) / (high - low)

    out, y = [], top + _HEAD
    for label, bars in chart.groups:
        out.append(f'<text x="16" y="{y + 14}">{escape(label)}</text>\n')
        for bar in bars:
            width = max(x(bar.value) - _LABEL, 1)
            out.append(
                f'<rect x="{_LABEL}" y="{y + 3}" width="{width:.1f}" height="{_ROW - 6}" rx="2" '
                f'fill="{_COLOURS[bar.system]}"/>\n'
                f'<text x="{_LABEL + width + 6:.1f}" y="{y + 14}">{escape(NAMES.get(bar.system, bar.system))} {escape(bar.text)}</text>\n'
            )
            y += _ROW
        y += _GAP
    frame = [f'<text x="16" y="{top + 24}" font-size="15" font-weight="600">{escape(chart.title)}</text>\n']
    for power in range(low, high + 1):
        at = x(10.0**power)
        frame.append(
            f'<line x1="{at:.1f}" x2="{at:.1f}" y1="{top + _HEAD - 6}" y2="{y}" stroke="#e5e7eb"/>\n'
            f'<text x="{at:.1f}" y="{top + _HEAD - 10}" text-anchor="middle" fill="#6b7280">{10.0**power:g}</text>\n'
        )
    frame.append(
        f'<text x="{_LABEL + _PLOT}" y="{y + 10}" text-anchor="end" fill="#6b7280">{escape(chart.axis)}</text>\n'
    )
    return "".join(frame + out), y + 20 - top


# ----------------------------------------------------------------------------------------------------------- HTML


def html(found: Sequence[Chart], caption: str) -> str:
    """Return the charts as a self-contained page with values on hover."""
    import plotly.graph_objects as go

    pages = []
    for i, chart in enumerate(found):
        figure = go.Figure()
        for system in dict.fromkeys(bar.system for _, bars in chart.groups for bar in bars):
            its = [(label, bar) for label, bars in chart.groups for bar in bars if bar.system == system]
            figure.add_bar(
                y=[label for label, _ in its], x=[bar.value for _, bar in its], text=[bar.text for _, bar in its],
                name=NAMES.get(system, system), orientation="h", marker_color=_COLOURS[system],
            )  # fmt: skip
        figure.update_layout(title=chart.title, template="plotly_white", barmode="group", yaxis_autorange="reversed")
        figure.update_layout(height=160 + 70 * len(chart.groups), margin_l=200)
        figure.update_xaxes(type="log", title=chart.axis)
        pages.append(figure.to_html(full_html=False, include_plotlyjs=i == 0))
    return (
        f"<!doctype html><html lang=en><meta charset=utf-8><title>fedjob: measurements</title>\n"
        f"{''.join(pages)}<p>{escape(caption)}</p></html>\n"
    )


def caption(machine: dict[str, Any]) -> str:
    """Return the machine of a result."""
    return f"{machine['processor']}, {machine['cores']} cores, {machine['memory_gib']} GiB"


def draw(result: dict[str, Any], path: Path) -> None:
    """Write a result as .svg or .html."""
    measures = {name: m for name, m in result.items() if name != "machine" and "error" not in m}
    writer = {".svg": svg, ".html": html}[path.suffix]
    path.write_text(writer(charts(measures), caption(result["machine"])), encoding="utf-8")


if __name__ == "__main__":
    draw(json.loads(Path(sys.argv[1]).read_text(encoding="utf-8")), Path(sys.argv[2]))
