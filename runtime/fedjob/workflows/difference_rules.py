"""The rules by which a site's data differs grossly from the others'. `data_errors` decides whether that is an error.  PURE

Sites are expected to differ, so each rule looks for the trace of an error: another unit changes mean and spread by the
same factor, and a code for missing values adds spread on one side. A difference must be both large and beyond chance.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from statistics import median, median_low

import numpy as np

from ..tensors.tree import Block
from .profiles import NINES, Profile

MISSING, CONSTANT, CODES, PLACEHOLDER = "Missing", "Constant", "Codes", "Placeholder"
LARGER, SMALLER, SHIFTED, WIDER, NARROWER, REVERSED = "Larger", "Smaller", "Shifted", "Wider", "Narrower", "Reversed"
OTHER_CONSTANT, SAME_ROWS, SCATTERED = "OtherConstant", "SameRows", "Scattered"
_FEWEST, _MANY = 10, 30  # values: for any comparison, and for one of shares
_MOST_CODES = 10
_MOST_RANGES = 3  # of a column: the usual one, that of another population, and that of a mistake
_ERRORS = 3  # standard errors by which a difference must exceed its threshold
_CERTAIN = 4.5  # standard errors that chance does not reach, even in thousands of tries
_LEANING = 1  # standard errors by which a site counts for one of two opposite sides
_WIDENED = 2  # ratio of standard deviations, where a code has turned a positive mean into a negative one

# Thresholds of `opposed_sites`. The first two are cosines between the z-scores of two sites.
_SAME_SIDE = 0.3  # lenient, because real sites agree only roughly
_OPPOSITE_SIDE = -0.7  # strict, because reversed labels turn every association around, not just some
_CLEAR = _ERRORS + 0.5  # standard errors; below `_CERTAIN`, since an opposed site must also point the opposite way

# Thresholds of `_mirrored`.
_RARE_SHARE = 0.28  # of the rarer code; below a third, since real sites have shares of both a third and two thirds
_SITE_VARIATION = 0.2  # log-odds by which the shares of sites that agree may really differ
_CHANCE_VARIATION = 2.5  # standard errors by which they may differ in addition, since each share is of a sample

Profiles = Mapping[str, Profile]  # of one column, by site
Finding = tuple[str, list[str]]  # kind and sites


def odd_sites(profiles: Profiles) -> Iterator[Finding]:
    """Yield the sites that differ in a column, by kind. Once a site is found, later rules leave it out."""
    left = dict(sorted(profiles.items()))
    constants = (_constant, _other_constants)
    placeholders = (_outlying_piles, _placeholders, _negative)
    for rule in (_missing, _markers, *constants, _codes, *placeholders, _mirrored, _far_apart):
        found = list(rule(left))
        yield from found
        named = {site for _, sites in found for site in sites}
        left = {site: own for site, own in left.items() if site not in named and own.count >= _FEWEST}


def is_comparable(profile: Profile) -> bool:
    """Return whether enough is known of a site's column for the rules to find an error in it."""
    return profile.count >= _FEWEST and not math.isnan(profile.mean)


def can_hide_reversal(profiles: Profiles) -> bool:
    """Return whether sites disagree on which of two codes is the rare one, with no majority to tell which is right."""
    shares = _measure_higher_code(profiles)
    minority, majority = _divide_by_rarer_code(shares)
    return len(minority) == len(majority) and any(min(share, 1 - share) <= _RARE_SHARE for share in shares.values())


def has_two_codes(profiles: Profiles) -> bool:
    """Return whether a column has at most two codes at each site, so that a site can have reversed them."""
    return all(own.deviation == 0 or is_binary(own) for own in profiles.values())


def is_distinctive(profile: Profile) -> bool:
    """Return whether another site is unlikely to have the same values by chance, as it can with a few yes and no."""
    return profile.deviation > 0 and (profile.count >= _MANY or not is_binary(profile))


def opposed_sites(effects: Mapping[str, Block]) -> tuple[list[str], list[str]]:
    """Return two sides whose z-scores are opposite, or no sites. The first is smaller, unless there is no majority."""
    z_scores = {site: np.ravel(own) for site, own in sorted(effects.items())}
    agreeing = _find_agreeing_sites(z_scores) or _find_sites_certain_together(z_scores)
    if not agreeing:
        return [], []
    typical = _combine([z_scores[site] for site in agreeing])
    others = {site: own for site, own in z_scores.items() if site not in agreeing}
    opposed = [site for site, own in others.items() if _is_opposite(own, typical)]
    if not opposed:
        return [], []

    # A large site is the clearest even if it is wrong, so sites too small to be certain also have a vote.
    undecided = {site: own for site, own in others.items() if site not in opposed}
    leaning_for, leaning_against = _divide_by_leaning(undecided, typical)
    votes_for = sorted(agreeing + leaning_for)
    votes_against = sorted(opposed + leaning_against)

    # A site that merely leans towards the minority is not blamed with it.
    if len(votes_against) < len(votes_for):
        return opposed, votes_for
    if len(votes_for) < len(votes_against):
        return sorted(agreeing), votes_against
    return votes_against, votes_for


def _find_agreeing_sites(z_scores: Mapping[str, Block]) -> list[str]:
    """Return the largest group of sites that each have a certain association and that point the same way."""
    certain = [site for site, own in z_scores.items() if _peak(own) >= _CERTAIN]
    groups = _groups(certain, lambda a, b: _cosine(z_scores[a], z_scores[b]) > _SAME_SIDE)
    return groups[0] if groups else []


def _find_sites_certain_together(z_scores: Mapping[str, Block]) -> list[str]:
    """Return all sites but the one that agrees least, if their association is certain although no single site's is."""
    if len(z_scores) < 3:
        return []
    total = _combine(list(z_scores.values()))
    _, *others = sorted(z_scores, key=lambda site: float(z_scores[site] @ total))
    return others if _peak(_combine([z_scores[site] for site in others])) >= _CERTAIN else []


def _combine(z_scores: Sequence[Block]) -> Block:
    """Return the z-scores of several sites together, by Stouffer's method."""
    combined: Block = np.sum(z_scores, axis=0) / math.sqrt(len(z_scores))
    return combined


def _is_opposite(z_scores: Block, typical: Block) -> bool:
    """Return whether a site's z-scores point against the typical ones, also in the associations that are clear there."""
    is_clear = np.abs(z_scores) >= _CLEAR
    own, usual = z_scores[is_clear], typical[is_clear]
    contradicts = own @ usual < 0 and _peak(usual) >= _LEANING
    return bool(contradicts) and _cosine(z_scores, typical) < _OPPOSITE_SIDE


def _peak(z_scores: Block) -> float:
    return float(np.abs(z_scores).max(initial=0))


def _divide_by_leaning(z_scores: Mapping[str, Block], typical: Block) -> tuple[list[str], list[str]]:
    """Return the sites that lean towards the typical z-scores, and those that lean away from them."""
    towards = []
    away = []
    for site, own in z_scores.items():
        leaning = own @ typical / np.linalg.norm(typical)
        if leaning >= _LEANING:
            towards.append(site)
        elif leaning <= -_LEANING:
            away.append(site)
    return towards, away


def is_case_mix(site: str, column: Profiles, unremarkable: Sequence[Profiles]) -> bool:
    """Return whether a site may differ in a column because it has other people, as in an experiment with label skew.

    An error affects its own column, whereas other people shift many. unremarkable: the columns without a finding for it.
    """
    own, others = column[site], _others(site, column)
    if not own.count or not others:
        return False
    if own.deviation == 0 and all(abs(own.mean - other.mean) > 3 * other.deviation for other in others):
        return False
    usual = median(abs(other.mean) for other in others)
    is_tenfold = own.deviation > 0 and not usual / 10 < abs(own.mean) < usual * 10
    if (is_tenfold and all(map(_is_positive, others))) or own.deviation > 3 * max(other.deviation for other in others):
        return False
    shifted = [_is_shifted(each[site], _others(site, each)) for each in unremarkable if site in each]
    return sum(shifted) >= max(2, len(shifted) / 5)


def has_other_population(site: str, columns: Sequence[Profiles]) -> bool:
    """Return whether a site is far from the others in one of these columns, or shifted in two, as children are."""
    gaps = []
    for column in columns:
        others = _others(site, column)
        if others and site in column and column[site].deviation >= 0 and not all(map(is_binary, others)):
            gaps.append(median(measure_gap(column[site], other) for other in others))
    return any(gap >= 2 for gap in gaps) or sum(gap >= 1 for gap in gaps) >= max(2, len(gaps) / 5)


def may_be_other_population(a: Profile, b: Profile) -> bool:
    """Return whether two columns differ by no more than a skewed quantity can, as creatinine does under dialysis."""
    if not (a.mean * b.mean > 0 and a.deviation > 0 and b.deviation > 0) or is_binary(a):
        return False
    factor = max(a.mean / b.mean, b.mean / a.mean)
    return 3 <= factor < 15 and measure_gap(a, b) < 5


def _others(site: str, column: Profiles) -> list[Profile]:
    return [own for other, own in column.items() if other != site and own.deviation > 0]


def _is_positive(profile: Profile) -> bool:
    return profile.mean > profile.deviation / 2


def _is_shifted(own: Profile, others: Sequence[Profile]) -> bool:
    """Return whether a site's mean is a standard deviation from that of a typical other site."""
    return bool(others) and own.deviation >= 0 and median(measure_gap(own, other) for other in others) >= 1


def _missing(profiles: Profiles) -> Iterator[Finding]:
    """Find sites with rows but hardly any values, where most of the others have values in most rows."""
    empty = [
        site for site, own in profiles.items() if own.count < _FEWEST and own.missing >= max(_MANY, 20 * own.count)
    ]
    filled = [own.count / (own.count + own.missing) for own in profiles.values() if own.count >= _FEWEST]
    if filled and (sites := [site for site in empty if median(filled) * profiles[site].missing >= _MANY]):
        yield MISSING, sites


def _markers(profiles: Profiles) -> Iterator[Finding]:
    """Find sites that have seen a marker for missing values. If most sites have 0 or -1, it may be a real value."""
    marked = {site: own.marker for site, own in profiles.items() if own.marker is not None}
    unmarked = [own for site, own in profiles.items() if site not in marked and own.deviation > 0]
    is_unusual = len(marked) <= len(unmarked) and all(own.mean > 3 * own.deviation for own in unmarked)
    if sites := [site for site, marker in marked.items() if abs(marker) in NINES or is_unusual]:
        yield PLACEHOLDER, sites


def _other_constants(profiles: Profiles) -> Iterator[Finding]:
    """Find sites with another value than the usual one, in a column that is constant within each site."""
    values = {site: own.mean for site, own in profiles.items() if own.deviation == 0 and not math.isnan(own.mean)}
    if not values or any(own.deviation > 0 for own in profiles.values()):
        return
    if max(values.values()) - min(values.values()) < _MOST_CODES and all(value % 1 == 0 for value in values.values()):
        return  # classes, years or the sites' own numbers
    usual = median_low(values.values())
    low, high = sorted((usual / 2, usual * 2))
    if sites := [site for site, value in values.items() if not low <= value <= high]:
        yield OTHER_CONSTANT, sites


def _constant(profiles: Profiles) -> Iterator[Finding]:
    """Find sites with a single value, unless some other site has hardly anything else either."""
    varying = [own for own in profiles.values() if own.deviation > 0 and own.count >= _FEWEST]
    references = [own for own in varying if own.count >= _MANY] or varying
    sites = []
    for site, own in profiles.items():
        if own.deviation == 0 and references:
            share = min(_share_unlike(own.mean, other) for other in references)
            rows = min(own.count, sum(other.count for other in varying))
            if share >= 0.1 and (1 - share) ** rows < 1e-6:
                sites.append(site)
    if sites and not _are_classes([profiles[site].mean for site in sites], varying, profiles):
        yield CONSTANT, sites


def _are_classes(constants: Sequence[float], varying: Sequence[Profile], profiles: Profiles) -> bool:
    """Return whether constants are the extremes of a code whose shares differ widely anyway, as with label skew."""
    are_codes = all(value % 1 == 0 for value in constants) and all(own.deviation < 5 for own in varying)
    are_usual = all(any(abs(value - own.mean) <= 3 * own.deviation for own in varying) for value in constants)
    if not (are_codes and are_usual):
        return False
    means = [own.mean for own in varying if own.count >= _MANY] or [0]
    disagree = max(means) - min(means) > max(own.deviation for own in varying)
    has_near_constant = any(math.isnan(own.deviation) and own.count >= _MANY for own in profiles.values())
    return disagree or has_near_constant or len(set(constants)) > 1 or len(constants) > len(varying)


def _share_unlike(value: float, profile: Profile) -> float:
    """Return a lower bound on the share of a site's values that differ from one, by Cantelli's inequality."""
    distance = 0.0 if math.isnan(profile.mean) else (profile.mean - value) ** 2
    return max(distance / (distance + profile.deviation**2), profile.varied)


def _codes(profiles: Profiles) -> Iterator[Finding]:
    """Find sites whose codes are shifted by one, such as 1 and 2 for 0 and 1."""
    by_range: dict[tuple[float, float], list[str]] = {}
    for site, own in profiles.items():
        if ends := _code_range(own):
            by_range.setdefault(ends, []).append(site)
    if by_range:
        low, high = max(by_range, key=lambda ends: (len(by_range[ends]), -abs(ends[0])))
        sites = sorted(by_range.get((low - 1, high - 1), []) + by_range.get((low + 1, high + 1), []))
        has_more_codes = any(own.deviation > 0 and not own.ends and not is_binary(own) for own in profiles.values())
        if sites and len(by_range) <= 3 and not has_more_codes:
            yield CODES, sites


def _code_range(profile: Profile) -> tuple[float, float] | None:
    """Return the lowest and highest value of a column of a few whole numbers, if the lowest is frequent."""
    if profile.ends:
        low, high = profile.ends
        are_known = low.share * profile.count >= _FEWEST and high.share > 0
        are_codes = low.value % 1 == high.value % 1 == 0 and 0 < high.value - low.value < _MOST_CODES
        return (low.value, high.value) if are_known and are_codes else None
    return (math.floor(profile.mean), math.floor(profile.mean) + 1) if is_binary(profile) else None


def is_binary(profile: Profile) -> bool:
    """Return whether a column has the moments of two adjacent whole numbers, as a sample or as a population."""
    share, variance = profile.mean % 1, profile.deviation**2
    variances = variance, variance * (1 - 1 / max(profile.count, 1))
    return variance > 0 and any(math.isclose(each, share * (1 - share), rel_tol=1e-6) for each in variances)


def _outlying_piles(profiles: Profiles) -> Iterator[Finding]:
    """Find sites at which many rows share an extreme value that no other site comes near."""
    known = {site: own for site, own in profiles.items() if own.ends}
    piles: dict[tuple[int, float], list[str]] = {}
    for site, own in known.items():
        for side, end in enumerate(own.ends or ()):
            if end.share * own.count >= _FEWEST and 0.005 <= end.share < 1:
                piles.setdefault((side, end.value), []).append(site)
    odd: set[str] = set()
    for (side, value), sites in piles.items():
        others = [own for own in known.values() if own.ends and own.ends[side].value != value]
        odd.update(site for site in sites if _is_outlying(known[site], side, others, len(sites)))
    if odd:
        yield PLACEHOLDER, sorted(odd)


def _is_outlying(profile: Profile, side: int, others: Sequence[Profile], holders: int) -> bool:
    """Return whether an end of a site's values stands apart. holders: number of sites at which it is frequent."""
    assert profile.ends is not None
    value, share, rest = profile.ends[side].value, profile.ends[side].share, profile.ends[1 - side].value
    ends = [end.value for other in others for end in other.ends or ()]
    if share * sum(other.count for other in others) < _MANY or min(ends) <= value <= max(ends):
        return False
    if (rest > max(ends) and value > max(ends)) or (rest < min(ends) and value < min(ends)):  # all values are outside
        return False
    width = max(ends) - min(ends)
    is_far = width > 0 and not min(ends) - 2 * width <= value <= max(ends) + 2 * width
    # A count may well start at 1 at some sites, so 0 must be rare among sites, or far below the usual values.
    is_unusual = holders <= len(others) or all(other.mean > 3 * other.deviation for other in others)
    return is_far or (value <= 0 and min(ends) >= 0 and width > 0 and is_unusual)


def _placeholders(profiles: Profiles) -> Iterator[Finding]:
    """Find sites whose moments are those of the usual values mixed with 0, or with something lower still."""
    varying = {site: own for site, own in profiles.items() if own.deviation > 0 and not is_binary(own)}
    if len(varying) < 2:
        return
    middle = median_low(own.deviation for own in varying.values())
    usual = next(own for own in varying.values() if own.deviation == middle)
    codes = {site: _low_code(own, usual) for site, own in varying.items()}
    if any(own.mean < 2 * own.deviation for site, own in varying.items() if codes[site] is None):  # 0 may be usual
        codes = {site: code for site, code in codes.items() if code is not None and code < -usual.mean}
    if sites := [site for site, code in codes.items() if code is not None]:
        yield PLACEHOLDER, sites


def _low_code(own: Profile, usual: Profile) -> float | None:
    """Return roughly the value whose addition makes the usual column into a site's; None unless it is 0 or lower."""
    drop, widening = usual.mean - own.mean, own.deviation / usual.deviation
    if not usual.mean > 0 or math.log(widening / 1.1) < _ERRORS * measure_spread_error(own, usual):
        return None
    if drop >= usual.deviation / 4:
        distance = (own.deviation**2 - usual.deviation**2 + drop**2) / drop + usual.deviation**2 / usual.mean
        is_frequent = widening >= 1.5 and drop >= 0.08 * usual.mean and usual.mean >= 2 * usual.deviation
        turns_negative = own.mean < 0 and drop >= usual.deviation and widening >= _WIDENED
        if distance >= 0.8 * usual.mean and (is_frequent or turns_negative or widening >= 3):
            return usual.mean - distance
    if not own.stray or own.stray.value > 0 or usual.stray or usual.mean < 3 * usual.deviation:
        return None
    return 0.0 if own.deviation**2 >= own.stray.share * usual.mean**2 / 2 else None


def _negative(profiles: Profiles) -> Iterator[Finding]:
    """Find sites with a minority of negative values, where every other site has hardly any."""
    signed = {site: own for site, own in profiles.items() if own.least_negative}
    others = [own for site, own in profiles.items() if site not in signed and own.deviation > 0]
    if any(own.most_negative is None for own in others):
        return
    sites = []
    for site, own in signed.items():
        share = own.least_negative / own.count
        expected = share * sum(other.count for other in others)
        possible = sum(other.most_negative or 0 for other in others)
        # A group far below the rest is no tail, so it need not be more frequent than the others could hide.
        least = _MANY if own.stray else max(_MANY, possible + _CERTAIN * math.sqrt(expected))
        if share < 0.5 and expected >= least:
            sites.append(site)
    if sites and len(sites) == len(signed):
        yield PLACEHOLDER, sites


def _mirrored(profiles: Profiles) -> Iterator[Finding]:
    """Find sites at which one of two codes is as frequent as the other one is at most sites, which agree."""
    if any(own.deviation == 0 for own in profiles.values()):
        return
    shares = _measure_higher_code(profiles)
    minority, majority = _divide_by_rarer_code(shares)
    if not 0 < len(minority) < len(majority):
        return
    usual = median(shares[site] for site in majority)
    if min(usual, 1 - usual) > _RARE_SHARE:
        return
    errors = {site: _log_odds_error(usual, profiles[site].count) for site in shares}
    if not _agree_after_swap(shares, minority, usual, errors):
        return

    gap = 2 * abs(_log_odds(usual))  # between the usual share and its mirror image
    usual_error = min(errors[site] for site in majority)
    sites = [site for site in minority if gap >= _CERTAIN * math.hypot(errors[site], usual_error)]
    if sites:
        yield REVERSED, sites


def _measure_higher_code(profiles: Profiles) -> dict[str, float]:
    """Return the share of the higher code at each site that has two codes and enough values to compare shares."""
    return {site: own.mean % 1 for site, own in profiles.items() if is_binary(own) and own.count >= _MANY}


def _divide_by_rarer_code(shares: Mapping[str, float]) -> tuple[list[str], list[str]]:
    """Divide the sites by which of the two codes is the rarer one there. Return the smaller group first."""
    higher_is_rarer = [site for site, share in shares.items() if share < 0.5]
    lower_is_rarer = [site for site in shares if site not in higher_is_rarer]
    smaller, larger = sorted((higher_is_rarer, lower_is_rarer), key=len)
    return smaller, larger


def _agree_after_swap(
    shares: Mapping[str, float], swapped: Sequence[str], usual: float, errors: Mapping[str, float]
) -> bool:
    """Return whether every site has about the usual share, once the two codes are swapped at some sites."""
    for site, share in shares.items():
        corrected = 1 - share if site in swapped else share
        tolerance = _SITE_VARIATION + _CHANCE_VARIATION * errors[site]
        if abs(_log_odds(corrected) - _log_odds(usual)) > tolerance:
            return False
    return True


def _log_odds_error(share: float, count: int) -> float:
    """Return the standard error of the log-odds of a share among `count` values."""
    return 1 / math.sqrt(count * share * (1 - share))


def _log_odds(share: float) -> float:
    return math.log(share / (1 - share))


def _far_apart(profiles: Profiles) -> Iterator[Finding]:
    """Find sites that no chain of similar sites joins to the largest group. So a gradual trend is no finding."""
    varying = {site: own for site, own in profiles.items() if own.deviation > 0 and not _is_nearly_constant(own)}
    by_size = sorted(varying, key=lambda site: -varying[site].count)
    groups = _groups(by_size, lambda a, b: not _contrast(varying[a], varying[b], errors=0))
    if len(groups) < 2:
        return
    if len(groups) > _MOST_RANGES and 2 * len(groups[0]) <= len(varying):  # as with the populations of countries
        yield SCATTERED, sorted(varying)
        return
    members = [varying[site] for site in groups[0]]
    middle = sorted(members, key=lambda own: own.deviation)[len(members) // 2]
    usual = replace(middle, count=sum(own.count for own in members))
    found: dict[str, list[str]] = {}
    for site in sorted(varying.keys() - set(groups[0])):
        if kind := _contrast(varying[site], usual, errors=_ERRORS):
            found.setdefault(kind, []).append(site)
    yield from found.items()


def _is_nearly_constant(profile: Profile) -> bool:
    """Return whether so few values differ from the lowest that their moments are a matter of chance."""
    return profile.ends is not None and profile.ends[0].share > 0.5 and profile.varied * profile.count < _FEWEST


def _contrast(own: Profile, usual: Profile, errors: float) -> str:
    """Return the kind of a gross difference between two columns, or "". errors: see `_ERRORS`."""
    if is_binary(own) and is_binary(usual) and math.floor(own.mean) == math.floor(usual.mean):
        return ""
    if _is_rescaled(own, usual, errors):
        return LARGER if own.mean / usual.mean > 1 else SMALLER
    chance = math.exp(
        errors * measure_spread_error(own, usual)
    )  # the factor by which it can change a ratio of deviations
    if measure_gap(own, usual) >= 5 * math.sqrt(chance):
        return SHIFTED
    narrow, wide = sorted((own, usual), key=lambda each: each.deviation)
    if is_binary(narrow) and narrow.count >= _MANY and wide.deviation >= 0.6 * chance:  # two codes have at most 0.5
        return CODES
    if wide.deviation / narrow.deviation >= _widest(narrow, wide) * chance:
        return WIDER if wide is own else NARROWER
    return ""


def _is_rescaled(a: Profile, b: Profile, errors: float) -> bool:
    """Return whether one column is like the other times a factor that real differences hardly reach."""
    if not a.mean * b.mean > 0 or math.isclose(a.mean, b.mean):
        return False
    log_ratio = math.log(a.mean / b.mean)
    followed = math.log(a.deviation / b.deviation) / log_ratio  # 1 for another unit, 0.5 for a rarer event
    variation = max(each.deviation / abs(each.mean) for each in (a, b))
    factor = math.exp(abs(log_ratio))
    if a.ends and b.ends and a.ends[0].value == b.ends[0].value == 0:  # no unit changes the share of zeros
        nonzero = (1 - a.ends[0].share) / (1 - b.ends[0].share)
        factor = math.exp(min(abs(log_ratio), abs(log_ratio - math.log(nonzero))))
    certain = factor / math.exp(min(errors * variation * math.sqrt(1 / a.count + 1 / b.count), 100))
    if measure_gap(a, b) >= 2 and followed >= 0.5 and factor >= 1.8 and certain >= 1.5:
        return True
    least = 4 if variation <= 2 else 15  # the mean of a long tail is erratic
    return followed >= 0.7 and factor >= least and certain >= least / 2


def measure_gap(a: Profile, b: Profile) -> float:
    """Return the distance between two means, in standard deviations."""
    return abs(a.mean - b.mean) / math.sqrt((a.deviation**2 + b.deviation**2) / 2)


def _widest(narrow: Profile, wide: Profile) -> float:
    """Return the ratio of standard deviations that the shape of a column explains."""
    if abs(narrow.mean) >= 2 * narrow.deviation:
        return 6
    has_long_tail = abs(narrow.mean) * math.sqrt(narrow.count) > narrow.deviation and wide.mean / narrow.mean > 1
    return 30 if has_long_tail else 8


def measure_spread_error(a: Profile, b: Profile) -> float:
    """Return the standard error of the logarithm of a ratio of standard deviations, for normal values."""
    return math.sqrt(1 / (2 * a.count) + 1 / (2 * b.count))


def _cosine(a: Block, b: Block) -> float:
    """Return how well two vectors of z-scores agree, from -1 to 1, where either is clearly not 0."""
    clear = np.maximum(np.abs(a), np.abs(b)) >= _CLEAR
    lengths = np.linalg.norm(a[clear]) * np.linalg.norm(b[clear])
    return float(a[clear] @ b[clear] / lengths) if lengths else 0.0


def _groups(sites: Sequence[str], are_alike: Callable[[str, str], bool]) -> list[list[str]]:
    """Return the groups that chains of alike sites form: the largest first, and equal ones in the order given."""
    groups, left = [], list(sites)
    while left:
        group = [left.pop(0)]
        for member in group:  # which grows
            alike = {site for site in left if are_alike(member, site)}
            group += [site for site in left if site in alike]
            left = [site for site in left if site not in alike]
        groups.append(group)
    return sorted(groups, key=len, reverse=True)
