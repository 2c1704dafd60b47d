"""The axis of a forest plot: logarithmic for ratios, and not stretched by an interval that says nothing."""

import math
from collections.abc import Sequence
from statistics import median_high
from typing import Final, NamedTuple

from fedjob.results.report.estimate_text import typeset_minus
from fedjob.results.report.picture import Axis, number_ticks
from fedjob.telemetry.records import Estimate, Estimates

_MOST_DECADES: Final = 4  # of an interval of ratios that the axis shows in full
_FARTHEST_DECADE: Final = 6
_MOST_WIDTHS: Final = 1000  # of such an interval of coefficients, in multiples of the median width
_FARTHEST: Final = 1e100
_DIGIT_PIXELS: Final = 7


class Span(NamedTuple):
    """An effect in the units of the axis, in which no effect is 0. What is unknown is NaN."""

    value: float
    low: float
    high: float


def locate(effect: Estimate, estimates: Estimates) -> Span:
    """Return the decimal logarithms of a ratio and its interval, or a coefficient and its interval."""
    numbers = [math.nan if each is None else each for each in (effect.value, effect.low, effect.high)]
    if estimates.ratio:
        numbers = [-math.inf if each <= 0 else math.log10(each) for each in numbers]
    return Span(*numbers)


def fit_axis(estimates: Estimates, start: float, end: float) -> Axis:
    """Return an axis between two pixels that includes the line of no effect."""
    shown = [0.0, *_choose_positions(estimates)]
    length = max(shown) - min(shown)
    shortest = 1e-11 if estimates.ratio else 1 / _FARTHEST
    margin = 0.06 * length if length > shortest else 1.1
    low = min(shown) - margin
    high = max(shown) + margin

    if estimates.ratio:
        ticks = [(math.log10(ratio), f"{ratio:.13g}") for ratio in _list_round_ratios(low, high)]
    else:
        ticks = number_ticks(low, high, {})
    within = [(position, typeset_minus(label)) for position, label in ticks if low <= position <= high]
    return Axis(low, high, start, end, _thin_ticks(within, (end - start) / (high - low)))


def _choose_positions(estimates: Estimates) -> list[float]:
    spans = [locate(effect, estimates) for effect in (*estimates.effects, *estimates.within_sites)]
    widths = [span.high - span.low for span in spans if 0 < span.high - span.low < math.inf]
    widest = _MOST_DECADES if estimates.ratio else _MOST_WIDTHS * median_high(widths or [0])
    farthest = _FARTHEST_DECADE if estimates.ratio else _FARTHEST
    positions: list[float] = []
    for span in spans:
        if span.high - span.low <= widest:
            positions += span
        elif abs(span.value) <= widest / 2:
            positions.append(span.value)
    return [position for position in positions if abs(position) <= farthest]


def _list_round_ratios(low: float, high: float) -> list[float]:
    if high - low < 0.8:  # too short for several of 1, 2 and 5
        return [ratio for ratio, _ in number_ticks(10**low, 10**high, {})] + [1.0]
    factors = (1, 2, 5) if high - low < 3 else (1,)
    return [factor * 10.0**power for power in range(math.floor(low), math.ceil(high) + 1) for factor in factors]


def _thin_ticks(ticks: Sequence[tuple[float, str]], pixels_per_unit: float) -> list[tuple[float, str]]:
    """Return the ticks whose labels have room, from that of no effect outwards."""
    room = _DIGIT_PIXELS * (1 + max(len(label) for _, label in ticks)) / pixels_per_unit
    kept: list[tuple[float, str]] = []
    for position, label in sorted(ticks, key=lambda tick: abs(tick[0])):
        if all(abs(position - other) >= room for other, _ in kept):
            kept.append((position, label))
    return sorted(kept)
