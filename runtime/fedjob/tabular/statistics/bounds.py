"""The bounds that a job declares on how far the sites' means may differ.  PURE"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from itertools import combinations
from typing import Final

from ...api.v1alpha1.workflows.statistics import Feature, StatisticsOptions
from ...base.text.formatting import names_text
from ...telemetry.records import Difference, FeatureStatistics, Moments
from ...workflows.difference_rules import PLACEHOLDER
from . import summaries

BEYOND_BOUND: Final = "BeyondBound"
UNCHECKED: Final = "Unchecked"
_ERRORS: Final = 3  # standard errors that are put down to chance
_MOST_NAMES: Final = 8  # in a message


def apply(
    differences: Sequence[Difference], features: Sequence[FeatureStatistics], options: StatisticsOptions
) -> list[Difference]:
    """Return the violated bounds, and then the differences that no bound overrules. features: the numeric ones."""
    violations: list[Difference] = []
    for feature, statistics in zip(options.numeric_features, features, strict=True):
        if feature.is_bounded:
            violations += _check(feature, statistics)

    # A bound states which differences are plausible, so it replaces the search for another unit or range.
    bounded = {feature.name for feature in options.features if feature.is_bounded}
    kept = [each for each in differences if each.column not in bounded or each.kind == PLACEHOLDER]
    return [*violations, *kept]


def _check(feature: Feature, statistics: FeatureStatistics) -> Iterator[Difference]:
    if feature.max_difference:
        exceeds = partial(_exceeds_difference, feature.max_difference)
        yield from _compare(statistics, exceeds, f"{feature.max_difference:g} (maxDifference)")
    if feature.max_ratio:
        exceeds = partial(_exceeds_ratio, feature.max_ratio)
        yield from _compare(statistics, exceeds, f"a factor of {feature.max_ratio:g} (maxRatio)")

    # Unlike a site with too few values, such a site has enough to distort a result.
    withheld = tuple(each.site for each in statistics.left_out if each.reason == summaries.RARE)
    if withheld and len(withheld) + len(statistics.sites) > 1:
        what = f"the bound on {feature.name!r} cannot be checked at {names_text(withheld, _MOST_NAMES)}"
        why = "fewer than minCount values differ from the rest, or one dominates"
        yield Difference(feature.name, UNCHECKED, withheld, f"{what}: {why}", distorts=True)


def _compare(
    statistics: FeatureStatistics, exceeds: Callable[[Moments, Moments], bool], bound: str
) -> Iterator[Difference]:
    odd = _find_odd_sites(statistics.sites, exceeds)
    if not odd:
        return
    names = names_text(odd, _MOST_NAMES)
    is_minority = 2 * len(odd) < len(statistics.sites)
    where = f"at {names} from that at other sites" if is_minority else f"between {names}"
    message = f"the mean of {statistics.name!r} differs {where} by more than {bound}"
    yield Difference(statistics.name, BEYOND_BOUND, odd, message, distorts=True)


def _find_odd_sites(sites: Mapping[str, Moments], exceeds: Callable[[Moments, Moments], bool]) -> tuple[str, ...]:
    """Return the sites without which the others are within the bound. Without a majority, these are both sides."""
    conflicts = [{a, b} for a, b in combinations(sites, 2) if exceeds(sites[a], sites[b])]
    odd: set[str] = set()
    while conflicts:
        counts = Counter(site for pair in conflicts for site in pair)
        most = max(counts.values())
        odd |= {site for site, count in counts.items() if count == most}
        conflicts = [pair for pair in conflicts if not pair & odd]
    return tuple(sorted(odd))


def _exceeds_difference(bound: float, a: Moments, b: Moments) -> bool:
    chance = _ERRORS * math.hypot(_standard_error(a), _standard_error(b))
    return abs(a.mean - b.mean) > bound + chance


def _exceeds_ratio(bound: float, a: Moments, b: Moments) -> bool:
    small, large = sorted((a, b), key=lambda each: abs(each.mean))
    excess = abs(large.mean) - bound * small.mean * math.copysign(1, large.mean)
    return excess > _ERRORS * math.hypot(_standard_error(large), bound * _standard_error(small))


def _standard_error(moments: Moments) -> float:
    return math.sqrt(moments.variance / moments.count)
