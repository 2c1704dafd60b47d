"""The forest plot of a fitted model, as a standalone SVG picture in black and white."""

import math
import textwrap
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Final

from rich.cells import cell_len

from fedjob.base.text.formatting import name_text
from fedjob.results.report.estimate_text import format_effect, format_heading, format_p, is_reference, typeset_minus
from fedjob.results.report.estimates import WITHIN_SITES, Row, arrange_rows, describe_sample, list_fits
from fedjob.results.report.forest_scale import Span, fit_axis, locate
from fedjob.results.report.picture import Axis, draw_frame, draw_text, find_colour
from fedjob.telemetry.records import Estimate, Estimates

# In pixels.
_MARGIN: Final = 16
_INDENT: Final = 12
_LINE: Final = 14
_ROW_GAP: Final = 7
_PLOT_WIDTH: Final = 300
_P_WIDTH: Final = 64

_LABEL_CHARACTERS: Final = 40  # in a line
_TITLE_CHARACTERS: Final = 64
_MOST_CHARACTERS: Final = 200
_INK: Final = find_colour("--ink")
_BOLD: Final = 'font-weight="bold"'
_RIGHT: Final = 'text-anchor="end"'
_CENTRE: Final = 'text-anchor="middle"'
_RATIOS: Final = {"OR": "Odds ratio", "RR": "Rate ratio", "HR": "Hazard ratio"}


@dataclass(frozen=True)
class _Columns:
    """The axis, and the pixels at which the columns of text to its right end."""

    axis: Axis
    effect: int
    p: int


def draw_forest(estimates: Estimates) -> str:
    """Return the picture. An arrow marks an interval that leaves the axis, and an open square a reference.

    An estimate within sites is a diamond below the pooled one.
    """
    rows = list(arrange_rows(list_fits(estimates)))
    columns = _place_columns(rows, estimates)
    title = _wrap(estimates.title, _TITLE_CHARACTERS)
    parts = list(_draw_lines(_MARGIN, _MARGIN + _LINE, title, f'font-size="13" {_BOLD}'))
    top = _MARGIN + _LINE * (len(title) + 3)
    parts += _draw_head(estimates, columns, top)

    bottom = top
    for row in rows:
        parts += _draw_row(row, estimates, columns, bottom + _ROW_GAP + _LINE)
        bottom += _ROW_GAP + _LINE * max(len(_wrap(row.label)), len(_list_drawn(row)))
    bottom += _LINE

    axis = _draw_axis(estimates, columns.axis, top, bottom)
    width = max(columns.p, _MARGIN + round(1.2 * _measure(title))) + _MARGIN
    if estimates.within_sites:
        parts += _draw_legend(bottom + 35)
    return draw_frame([*axis, *parts], width, bottom + 36 + _MARGIN, f"Forest plot: {estimates.title}")


def _place_columns(rows: Iterable[Row], estimates: Estimates) -> _Columns:
    labels = [line for row in rows for line in _wrap(row.label)]
    effects = [format_effect(effect, estimates) for effect in (*estimates.effects, *estimates.within_sites)]
    legend = [WITHIN_SITES] if estimates.within_sites else []
    start = 2 * _MARGIN + _INDENT + _measure(["Predictor", *labels, *legend])
    end = start + _PLOT_WIDTH
    effect = end + _MARGIN + _measure([format_heading(estimates), *effects])
    return _Columns(fit_axis(estimates, start, end), effect, effect + _P_WIDTH)


def _wrap(text: str, characters: int = _LABEL_CHARACTERS) -> list[str]:
    return textwrap.wrap(name_text(text, _MOST_CHARACTERS), characters) or [""]


def _measure(lines: Iterable[str]) -> int:
    """Return a generous width in pixels, because the viewer chooses the font."""
    return max(7 * cell_len(line) + 4 * sum(each.isupper() or each in "mw" for each in line) for line in lines)


def _draw_lines(x: int, baseline: int, lines: Iterable[str], style: str = "") -> Iterator[str]:
    for at, line in enumerate(lines):
        yield draw_text(x, baseline + at * _LINE, line, style, "--ink")


def _draw_head(estimates: Estimates, columns: _Columns, rule: int) -> Iterator[str]:
    yield draw_text(_MARGIN, rule - 26, describe_sample(estimates))
    yield draw_text(_MARGIN, rule - 6, "Predictor", _BOLD, "--ink")
    yield draw_text(columns.effect, rule - 6, format_heading(estimates), f"{_BOLD} {_RIGHT}", "--ink")
    yield draw_text(columns.p, rule - 6, "p", f"{_BOLD} {_RIGHT}", "--ink")
    yield f'<path d="M{_MARGIN} {rule}H{columns.p}" stroke="{_INK}"/>'


def _draw_row(row: Row, estimates: Estimates, columns: _Columns, baseline: int) -> Iterator[str]:
    yield from _draw_lines(_MARGIN + _INDENT * row.is_category, baseline, _wrap(row.label))
    for at, effect in enumerate(_list_drawn(row)):
        line = baseline + at * _LINE
        middle = line - 4
        yield draw_text(columns.effect, line, typeset_minus(format_effect(effect, estimates)), _RIGHT, "--ink")
        yield draw_text(columns.p, line, format_p(effect, estimates), _RIGHT, "--ink")
        if is_reference(effect):
            yield _draw_square(columns.axis.at(0), middle, find_colour("--paper"))
        else:
            yield from _draw_span(locate(effect, estimates), columns.axis, middle, is_within=at > 0)


def _list_drawn(row: Row) -> list[Estimate]:
    """Return the effects that get a line each. Both fits have the same reference."""
    effects = list(filter(None, row.effects))
    return effects[:1] if any(map(is_reference, effects)) else effects


def _draw_legend(baseline: int) -> Iterator[str]:
    yield _draw_square(_MARGIN + 4, baseline - _LINE - 4, _INK)
    yield draw_text(_MARGIN + _INDENT, baseline - _LINE, "Pooled", "", "--ink")
    yield _draw_diamond(_MARGIN + 4, baseline - 4)
    yield draw_text(_MARGIN + _INDENT, baseline, WITHIN_SITES, "", "--ink")


def _draw_span(span: Span, axis: Axis, y: int, *, is_within: bool) -> Iterator[str]:
    if math.isnan(span.value):
        return
    if span.low <= span.high:  # neither is NaN
        left, right = (axis.at(min(max(end, axis.low), axis.high)) for end in (span.low, span.high))
        yield f'<path d="M{left} {y}H{right}" stroke="{_INK}" stroke-width="1.3"/>'
    if any(position < axis.low for position in span):
        yield f'<path d="M{axis.start - 2} {y}l7 -3.5v7z" fill="{_INK}"/>'
    if any(position > axis.high for position in span):
        yield f'<path d="M{axis.end + 2} {y}l-7 -3.5v7z" fill="{_INK}"/>'
    if axis.low <= span.value <= axis.high:
        x = axis.at(span.value)
        yield _draw_diamond(x, y) if is_within else _draw_square(x, y, _INK)


def _draw_diamond(x: float, y: int) -> str:
    return f'<path d="M{x:.1f} {y - 5}l5 5l-5 5l-5 -5z" fill="{_INK}"/>'


def _draw_square(x: float, y: int, fill: str) -> str:
    return f'<rect x="{x - 3:.1f}" y="{y - 3}" width="6" height="6" fill="{fill}" stroke="{_INK}"/>'


def _draw_axis(estimates: Estimates, axis: Axis, top: int, bottom: int) -> Iterator[str]:
    yield f'<path d="M{axis.at(0)} {top}V{bottom}" stroke="{find_colour("--soft")}" stroke-dasharray="3 3"/>'
    yield f'<path d="M{axis.start} {bottom}H{axis.end}" stroke="{_INK}"/>'
    for position, label in axis.ticks:
        yield f'<path d="M{axis.at(position)} {bottom}v4" stroke="{_INK}"/>'
        yield draw_text(axis.at(position), bottom + 17, label, _CENTRE, "--ink")
    ratio = _RATIOS.get(estimates.ratio, estimates.ratio)
    title = f"{ratio} (log scale)" if ratio else "Coefficient"
    yield draw_text((axis.start + axis.end) / 2, bottom + 35, title, _CENTRE, "--ink")
