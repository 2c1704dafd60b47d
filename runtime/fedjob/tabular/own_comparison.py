"""A site's comparison of its own columns with those of all other sites, for jobs under masks.  PURE

The server cannot compare the sites there. Each site subtracts its rows from the pooled moments, and adds only its votes
on each column to a masked sum. So the server learns how many sites cast each vote, but not which.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Final

import numpy as np

from ..api.defects import Defect
from ..base.text.formatting import plural
from ..tensors.tree import Block
from ..workflows import site_differences
from ..workflows.data_errors import excludes_zero
from ..workflows.difference_rules import has_other_population, is_binary, is_comparable, may_be_other_population
from ..workflows.profiles import Profile
from .placeholders import describe_markers, find_marker

Pooled = tuple[int, float, float]  # count, mean and sum of squared deviations; the count is 0 if they are withheld
WITHHELD: Final[Pooled] = (0, 0.0, 0.0)
VOTES: Final = 4
_MISMATCHES, _STRAY_ZEROS, _EXCLUDES_ZERO, _ALLOWS_ZERO = range(VOTES)
_OWN, _OTHERS = "this site", "the other sites"
_ROUNDING: Final = 1e-12  # relative error of a sum
_LEAST_SHARE: Final = 0.01  # of zeros, which then widen the spread by 5 % or more
_MANY: Final = 30  # expected zeros, whose absence is no chance
_MIXED: Final = 0.5  # coefficient of variation, below which sites of very different scales cannot hide
_LIKE_VARIATION: Final = 1.5  # ratio of the coefficients of variation of like sites, which no unit changes


def vote(columns: Sequence[Block], pooled: Sequence[Pooled], min_count: int) -> Block:
    """Return a site's votes on each column, as [VOTES, columns] of 0 and 1."""
    table = {}
    for at, (values, moments) in enumerate(zip(columns, pooled, strict=True)):
        if 0 < len(values) < moments[0]:
            own, others = _separate(values, moments)
            if is_comparable(own) and is_comparable(others):
                table[str(at)] = {_OWN: own, _OTHERS: others}
    distorted = {each.column for each in site_differences.compare_table(table) if each.distorts}

    votes = np.zeros((VOTES, len(columns)), np.int64)
    for name, profiles in table.items():
        at, own, others = int(name), profiles[_OWN], profiles[_OTHERS]
        # The site cannot see whether the others agree with each other, nor how a model fits, so it gives way in doubt.
        votes[_MISMATCHES, at] = name in distorted and not _is_in_doubt(own, others)
        if columns[at].min() > 0:
            is_far = own.deviation > 0 and excludes_zero(own)  # a constant describes the site, and may be 0 elsewhere
            votes[_EXCLUDES_ZERO if is_far else _ALLOWS_ZERO, at] = 1
        elif _has_stray_zeros(columns[at], others, min_count):
            further = [each for other, each in table.items() if other != name]
            votes[_ALLOWS_ZERO if has_other_population(_OWN, further) else _STRAY_ZEROS, at] = 1
        else:
            votes[_ALLOWS_ZERO, at] = 1
    return votes


def describe_verdicts(names: Sequence[str], markers: Block, votes: Block) -> list[Defect]:
    """Return a defect for each column with a mistake. markers: the numbers of sites with one. votes: of all sites."""
    defects = describe_markers(names, markers)
    for name, marked, own in zip(names, markers, votes.T, strict=True):
        if marked:
            continue
        # If most sites have 0, or another has values near it, it may be a real value.
        if 0 < own[_STRAY_ZEROS] <= own[_EXCLUDES_ZERO] and not own[_ALLOWS_ZERO]:
            what = f"has the value 0, apparently for missing values, at {plural(int(own[_STRAY_ZEROS]), 'site')}"
        elif own[_MISMATCHES]:
            what = (
                "has another unit, other codes or a marker for missing values at some site, whose name the masks hide"
            )
        else:
            continue
        defects.append(Defect("SitesDiffer", f"{name!r} {what}", names=(name,)))
    return defects


def _has_stray_zeros(values: Block, others: Profile, min_count: int) -> bool:
    """Return whether a site has only 0, or has it far below its other values and too often for the others to lack it."""
    zeros = int((values == 0).sum())
    share = zeros / len(values)
    is_frequent = zeros >= min_count and share >= _LEAST_SHARE and share * others.count >= _MANY
    return is_frequent and (share == 1 or find_marker(values, min_count) == "0")


def _is_in_doubt(own: Profile, others: Profile) -> bool:
    """Return whether the site may have another population, or the others may be a mixture of unlike sites."""
    if is_binary(others):
        return False
    own_variation = own.deviation / abs(own.mean) if own.mean else math.inf
    is_mixture = others.deviation > abs(others.mean) * max(_MIXED, _LIKE_VARIATION * own_variation)
    return is_mixture or may_be_other_population(own, others)


def _separate(values: Block, pooled: Pooled) -> tuple[Profile, Profile]:
    """Return the profiles of a site's values, and of the pooled ones without them."""
    count, mean, squares = pooled
    own_mean = float(values.mean())
    own_squares = float(((values - own_mean) ** 2).sum())
    others = count - len(values)
    others_mean = mean + (mean - own_mean) * len(values) / others
    between = (others_mean - own_mean) ** 2 * len(values) * others / count
    own = _profile(len(values), own_mean, own_squares, scale=abs(own_mean))
    scale = abs(mean) + math.sqrt(max(squares, 0) / others)
    return own, _profile(others, others_mean, squares - own_squares - between, scale)


def _profile(count: int, mean: float, squares: float, scale: float) -> Profile:
    """Return a profile without rounding errors, as the rules look for constants and whole codes. scale: of the sums."""
    if math.isclose(mean, round(mean), abs_tol=_ROUNDING * scale):
        mean = round(mean)
    variance = squares / count
    noise = _ROUNDING * scale**2
    if variance < -noise:  # a count that is only a bound can leave less than nothing
        return Profile(count)
    return Profile(count, mean, math.sqrt(variance) if variance > noise else 0.0)
