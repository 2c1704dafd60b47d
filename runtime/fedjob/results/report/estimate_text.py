"""Effects, confidence intervals and p-values as journals print them."""

import math
from typing import Final

from fedjob.base.text.formatting import metric_text
from fedjob.telemetry.records import Estimate, Estimates

_MOST_DECIMALS: Final = 12


def is_reference(effect: Estimate) -> bool:
    """Return whether the predictor's other categories are compared with this one."""
    return bool(effect.category) and effect.value is None


def format_heading(estimates: Estimates) -> str:
    """Return the heading of the effects: "OR (95 % CI)"."""
    return f"{estimates.ratio or 'Coefficient'} ({100 * estimates.confidence:.10g} % CI)"


def format_effect(effect: Estimate, estimates: Estimates) -> str:
    """Return an effect with its interval: "5.83 (3.10–10.96)", "1.0040 (1.0021–1.0059)" or "-0.52 (-0.91 to -0.13)"."""
    null = 1 if estimates.ratio else 0
    if is_reference(effect):
        return f"{null} (reference)"
    if effect.value is None or math.isnan(effect.value):
        return "not estimable"
    if effect.low is None or effect.high is None or math.isnan(effect.low) or math.isnan(effect.high):
        return f"{metric_text(effect.value)} (no interval)"

    width = effect.high - effect.low
    decimals = _count_decimals(width if 0 < width < math.inf else abs(effect.value))
    value = _format_number(effect.value, decimals)
    low = _format_end(null, effect.low, decimals)
    high = _format_end(null, effect.high, decimals)
    may_have_minus = not estimates.ratio or "e" in low + high
    return f"{value} ({low} to {high})" if may_have_minus else f"{value} ({low}–{high})"


def format_p(effect: Estimate, estimates: Estimates) -> str:
    """Return a p-value: "<0.001", "0.032" or "0.48"; "" if there is none."""
    if effect.p is None or math.isnan(effect.p):
        return ""
    if effect.p < 0.001:
        return "<0.001"
    if effect.p > 0.99:
        return ">0.99"
    significance = round(1 - estimates.confidence, _MOST_DECIMALS)
    decimals = 3 if effect.p < 0.1 else 2
    return f"{effect.p:.{_add_decimals(significance, effect.p, decimals)}f}"


def typeset_minus(number: str) -> str:
    """Replace the hyphens in formatted numbers with minus signs."""
    return number.replace("-", "−")


def _count_decimals(size: float) -> int:
    """Return the decimals that show two significant digits of a number; fewer than 0 for a large one."""
    return 1 - math.floor(math.log10(size)) if 0 < size < math.inf else 2


def _add_decimals(threshold: float, number: float, decimals: int) -> int:
    """Return enough decimals to show on which side of a threshold a number lies."""
    while number != threshold and round(number, decimals) == threshold and decimals < _MOST_DECIMALS:
        decimals += 1
    return decimals


def _format_end(null: float, end: float, decimals: int) -> str:
    """Return the end of an interval, which is never rounded to the value of no effect."""
    if round(end, 2) == null:
        decimals = _add_decimals(null, end, max(decimals, 2))
    return _format_number(end, decimals)


def _format_number(number: float, decimals: int) -> str:
    """Return a number with at least so many decimals, and at least two significant digits."""
    size = abs(number)
    if size in (0, math.inf):
        return metric_text(number)
    if not 1e-4 <= size < 1e6:
        digits = math.floor(math.log10(size)) + decimals
        return f"{number:.{min(max(digits, 1), _MOST_DECIMALS)}e}"
    decimals = max(decimals, _count_decimals(size), 2 if size < 1000 else 0)
    return f"{number:.{min(decimals, _MOST_DECIMALS)}f}"
