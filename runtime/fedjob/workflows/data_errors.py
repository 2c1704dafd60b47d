"""The evidence that a site's column has another unit, other codes or a marker for missing values.  PURE

That a site differs grossly proves nothing, since a children's hospital does too. A difference is an error only if a
specific mistake explains it: a conversion of units maps the site's mean and spread onto those of sites that agree with
each other, or the values are those of a well-known marker.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from statistics import median
from typing import Final

from .difference_rules import is_binary, measure_gap, measure_spread_error
from .profiles import NINES, Profile

_ERRORS: Final = 3  # standard errors that are put down to chance
_VAST: Final = 50  # a factor that like populations do not reach, whatever the unit is
_VAST_CONSTANT: Final = 100  # the same for constants, which describe the site rather than its population
_BOUNDED: Final = 3  # standard deviations between 0 and the mean, beyond which 0 is no plausible value


@dataclass(frozen=True)
class _Conversion:
    """A change of unit. Where real populations can differ by the same factor, the other fields narrow it.

    means: the range of a mean before it. least_variation: of the standard deviation, as a share of the mean.
    """

    factor: float
    offset: float = 0.0
    means: tuple[float, float] = (-math.inf, math.inf)
    least_variation: float = 0.0


_CONVERSIONS: Final = (
    *(_Conversion(10.0**power) for power in (1, 2, 3, 6)),
    *(_Conversion(factor, means=(-120, 120)) for factor in (12, 30.44, 60)),  # durations
    *(_Conversion(factor) for factor in (365.25, 3600)),
    # Bilirubin, glucose, cholesterol and creatinine.
    *(_Conversion(factor, means=(0, 30)) for factor in (17.1, 18.02, 38.67, 88.4)),
    _Conversion(
        24, means=(0, 120), least_variation=0.5
    ),  # from days to hours, not from a newborn's to an adult's weight
    _Conversion(2.205, means=(50, 130)),  # an adult's weight, from kilograms to pounds
    _Conversion(2.54, means=(55, 75)),  # an adult's height, from inches to centimeters
    _Conversion(1.8, 32, means=(35, 40)),  # body temperature, from °C to °F
    _Conversion(1, 273.15, means=(-20, 45)),  # from °C to K
)


@dataclass(frozen=True)
class Error:
    """cause: completes a sentence about the column. needs_like_sites: whether another population could explain it."""

    cause: str
    needs_like_sites: bool = False


def find_error(own: Profile, usual: Sequence[Profile]) -> Error | None:
    """Return the mistake that explains a site's column, if any. usual: the sites that do not stand out in it."""
    if own.marker is not None and abs(own.marker) in NINES:
        return Error(f"has the value {own.marker:g}, a marker for missing values,")
    usual = [other for other in usual if _has_moments(other)]
    if not (usual and _has_moments(own)):
        return None
    if _is_constant(own):
        return _explain_constant(own.mean, usual)
    if _is_standardized(own) != all(map(_is_standardized, usual)):
        return Error("is on another scale, as only some sites have standardized it,")
    return _find_marker(own, usual) or _find_shifted_codes(own, usual) or _find_other_unit(own, usual)


def distorts_moments(odd: Sequence[Profile], usual: Sequence[Profile]) -> bool:
    """Return whether some sites move the pooled mean by two standard errors, or the standard deviation by 5 %."""
    usual = [own for own in usual if _has_moments(own)]
    if not usual:
        return True
    without = _pool(usual)
    pooled = _pool([without, *odd])
    moves_mean = abs(pooled.mean - without.mean) > 2 * without.deviation / math.sqrt(without.count)
    return moves_mean or abs(pooled.deviation - without.deviation) > 0.05 * without.deviation


def _pool(profiles: Sequence[Profile]) -> Profile:
    count = sum(own.count for own in profiles)
    mean = sum(own.count * own.mean for own in profiles) / count
    squares = sum(own.count * (own.deviation**2 + (own.mean - mean) ** 2) for own in profiles)
    return Profile(count, mean, math.sqrt(squares / count))


def _has_moments(profile: Profile) -> bool:
    return profile.count > 0 and not math.isnan(profile.mean + profile.deviation)


def _is_constant(profile: Profile) -> bool:
    return profile.deviation <= 1e-6 * abs(profile.mean)  # allows for the rounding of float32


def _is_standardized(profile: Profile) -> bool:
    """Return whether mean and standard deviation are far nearer to 0 and 1 than those of a sample come by chance."""
    is_centred = abs(profile.mean) * math.sqrt(profile.count) < 0.01
    return is_centred and abs(profile.deviation - 1) < 0.001 + 1 / profile.count


def excludes_zero(profile: Profile) -> bool:
    """Return whether a column lies so far above 0 that this is no plausible value."""
    return profile.mean > _BOUNDED * profile.deviation and not is_binary(profile)


def _summarize(usual: Sequence[Profile]) -> Profile:
    """Return the moments of a typical site, with the values of all."""
    count = sum(own.count for own in usual)
    return Profile(count, median(own.mean for own in usual), median(own.deviation for own in usual))


def _explain_constant(value: float, usual: Sequence[Profile]) -> Error | None:
    """Return the mistake behind a constant. Sites may well have their own year, scanner or number of beds."""
    typical = _summarize(usual)
    is_outside = all(abs(value - other.mean) > _BOUNDED * other.deviation for other in usual)
    if not is_outside:
        return None
    if value <= -99 and -value in NINES:
        return Error("has only a marker for missing values")
    if not _is_constant(typical) and value == 0:
        is_marker = all(map(excludes_zero, usual))
        return Error("has only 0, apparently for missing values,", needs_like_sites=True) if is_marker else None

    small, large = sorted((abs(value), abs(typical.mean)))
    is_thousandfold = any(math.isclose(large, small * 1000**power, rel_tol=1e-6) for power in (1, 2))
    is_decimal_shift = small % 1 != 0 and math.isclose(large, 10 * small, rel_tol=1e-6)
    is_vast = large >= _VAST_CONSTANT * (small or 1)
    has_consensus = len(usual) > 1 and _agree(usual, factor=2)
    if is_thousandfold or (has_consensus and (is_vast or is_decimal_shift)):
        return Error("is a constant in another unit or code")
    return None


def _agree(usual: Sequence[Profile], factor: float) -> bool:
    """Return whether all these sites have the mean of a typical one, within a factor and chance."""
    typical = median(own.mean for own in usual)
    tolerance = abs(typical) * (1 - 1 / factor)
    return all(abs(own.mean - typical) <= tolerance + _ERRORS * own.deviation / math.sqrt(own.count) for own in usual)


def _find_marker(own: Profile, usual: Sequence[Profile]) -> Error | None:
    """Return a marker such as 0 or -999 among values that are far above 0 elsewhere."""
    if not all(map(excludes_zero, usual)):
        return None
    if own.marker is not None:
        return Error(f"has the value {own.marker:g}, apparently for missing values,", needs_like_sites=True)

    # The moments of a mixture of the usual values and one other value give that value.
    typical = _summarize(usual)
    shift = own.mean - typical.mean
    if shift >= -typical.deviation / 2 or own.deviation < 3 * typical.deviation:
        return None
    value = own.mean + (own.deviation**2 - typical.deviation**2) / shift
    is_marker = any(2 / 3 < value / -nines < 3 / 2 for nines in NINES if nines >= 99)
    return Error("has negative markers for missing values") if is_marker and value < -typical.mean else None


def _find_shifted_codes(own: Profile, usual: Sequence[Profile]) -> Error | None:
    """Return the use of 1 and 2 where the other sites use 0 and 1, or the reverse."""
    if not all(map(is_binary, (own, *usual))):
        return None
    lowest = {math.floor(other.mean) for other in usual}
    is_shifted = (math.floor(own.mean), lowest) in ((1, {0}), (0, {1}))
    return Error("has other codes") if is_shifted else None


def _find_other_unit(own: Profile, usual: Sequence[Profile]) -> Error | None:
    typical = _summarize(usual)
    if _is_constant(typical):
        return None
    small, large = sorted((own, typical), key=lambda each: abs(each.mean))
    factor = abs(large.mean / small.mean) if small.mean else math.inf
    if not _agree(usual, min(max(factor ** (1 / 3), 1.25), 2)):  # else the site may be the end of a trend
        return None

    cause = "has another unit"
    fitting = [each for each in _CONVERSIONS if _converts(each, small, large)]
    if fitting and _are_apart(small, large, factor):
        return Error(cause, needs_like_sites=all(each.factor < _VAST and not each.offset for each in fitting))
    is_vast = len(usual) > 1 and _VAST <= factor < math.inf and own.mean * typical.mean > 0
    if is_vast and _have_like_spread(small, large, factor, tolerance=2):
        return Error(cause, needs_like_sites=True)
    return None


def _are_apart(small: Profile, large: Profile, factor: float) -> bool:
    """Return whether two columns hardly overlap, on a linear or a logarithmic scale. Long tails make means erratic."""
    if measure_gap(small, large) >= 3:
        return True
    if not small.mean * large.mean > 0:
        return False
    variation = min(each.deviation / abs(each.mean) for each in (small, large))
    return math.log(factor) >= 3 * math.sqrt(math.log1p(variation**2))


def _converts(conversion: _Conversion, small: Profile, large: Profile) -> bool:
    """Return whether a conversion turns one column into the other, as far as like sites agree."""
    low, high = conversion.means
    if not low <= small.mean <= high or small.deviation < conversion.least_variation * small.mean:
        return False
    distance = abs(conversion.factor * small.mean + conversion.offset - large.mean)
    share = 0.35 if conversion.factor >= _VAST else 0.15  # a small factor must fit well to be told from a real one
    between_sites = min(large.deviation, share * abs(large.mean))
    chance = _ERRORS * large.deviation * math.sqrt(1 / small.count + 1 / large.count)
    return distance <= between_sites + chance and _have_like_spread(small, large, conversion.factor, tolerance=1.5)


def _have_like_spread(small: Profile, large: Profile, factor: float, tolerance: float) -> bool:
    """Return whether one standard deviation is the other times a factor, within a tolerated ratio and chance."""
    mismatch = abs(math.log(factor * small.deviation / large.deviation))
    return mismatch <= math.log(tolerance) + _ERRORS * measure_spread_error(small, large)
