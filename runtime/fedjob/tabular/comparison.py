"""The comparison of the sites in tabular workflows, with a record of what it covers.  PURE"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Hashable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import combinations
from typing import Final

from ..base.text.formatting import names_text
from ..telemetry.records import Comparison, Difference
from ..workflows import site_differences
from ..workflows.difference_rules import REVERSED, SAME_ROWS, can_hide_reversal, is_comparable
from ..workflows.peers import ServerPeers
from ..workflows.profiles import Profile

Columns = Mapping[str, Mapping[str, Profile]]  # by column and site
_MOST_NAMES: Final = 8
_EQUALS: Final = " = "  # between a column and its category


def profile_categories(
    name: str, categories: Sequence[str], counts: Sequence[int | None], total: int, missing: int = 0
) -> dict[str, Profile]:
    """Return a site's categorical column as columns of 0 and 1: one for two categories, else one for each.

    counts: None where one is suppressed. total: of all categories.
    """
    if len(categories) == 2:
        return {name: profile_indicator(counts[1], total, missing)}
    pairs = zip(categories, counts, strict=True)
    return {_name_indicator(name, category): profile_indicator(count, total, missing) for category, count in pairs}


def profile_indicator(ones: int | None, total: int, missing: int = 0) -> Profile:
    """Return the profile of a column of 0 and 1. ones: None if their number is suppressed."""
    if ones is None or not total:
        return Profile(total, missing=missing)
    share = ones / total
    return Profile(total, share, math.sqrt(share * (1 - share)), missing, min(share, 1 - share))


def find_swaps(name: str, categories: Sequence[str], columns: Columns) -> Iterator[Difference]:
    """Yield the sites that have swapped two of several categories: among the rows of these two, that is a reversal.

    columns: with the results of `profile_categories`.
    """
    counts = {}
    for category in categories:
        profiles = columns.get(_name_indicator(name, category), {})
        counts[category] = {site: round(own.count * own.mean) for site, own in profiles.items() if own.mean > 0}
    for one, other in combinations(categories, 2):
        sites = counts[one].keys() & counts[other].keys()
        pair = {site: profile_indicator(counts[one][site], counts[one][site] + counts[other][site]) for site in sites}
        differences = site_differences.compare(f"{name}: {one} and {other}", pair)
        yield from (replace(each, source=name) for each in differences if each.kind == REVERSED)


def find_copies(fingerprints: Mapping[str, Hashable]) -> list[Difference]:
    """Return the groups of sites with the same rows. fingerprints: by site; chance must not make two of them equal."""
    groups = defaultdict(list)
    for site, fingerprint in sorted(fingerprints.items()):
        groups[fingerprint].append(site)
    return [_describe_copies(sites) for sites in groups.values() if len(sites) > 1]


def find_differences(columns: Columns, further: Sequence[Difference]) -> list[Difference]:
    """Return the differences in these columns, after those that were found otherwise. None is listed twice."""
    found = [*further, *map(_add_source, site_differences.compare_table(columns))]
    return list({(each.column, each.kind, each.sites): each for each in found}.values())


def _add_source(difference: Difference) -> Difference:
    name, separator, _ = difference.column.partition(_EQUALS)
    return replace(difference, source=name) if separator and not difference.distorts else difference


def add_coverage(comparison: Comparison, columns: Columns, sites: Sequence[str]) -> Comparison:
    """Return a record that also says which of these columns and sites could be compared."""
    usable = {name: {site for site, own in each.items() if is_comparable(own)} for name, each in columns.items()}
    compared = {name: members for name, members in usable.items() if len(members) > 1}
    if not compared:
        return replace(comparison, skipped="The sites' data is not compared: too few sites have sent enough figures.")
    members = sorted(set().union(*compared.values()))
    gaps = [site for site in sites if site not in members]
    gaps += [repr(name) for name in columns if name not in compared]
    for name, own in compared.items():
        if lacking := [site for site in members if site not in own]:
            gaps.append(f"{name!r} (at {names_text(lacking)})")
    sentences = [f"Not compared, for lack of figures: {names_text(gaps, _MOST_NAMES)}."] if gaps else []
    if undecided := [repr(name) for name in compared if can_hide_reversal(columns[name])]:
        listed = names_text(undecided, _MOST_NAMES)
        sentences.append(f"Reversed codes are not ruled out in {listed}: the sites disagree, and have no majority.")
    explained = {each.column for each in comparison.differences if each.distorts}
    if constants := [repr(name) for name in compared if name not in explained and _has_own_constants(columns[name])]:
        listed = names_text(constants, _MOST_NAMES)
        sentences.append(f"Not compared in units and codes: {listed}, whose values are constant within each site.")
    return replace(comparison, columns=tuple(compared), sites=tuple(members), gaps=" ".join(sentences))


def _has_own_constants(profiles: Mapping[str, Profile]) -> bool:
    """Return whether a column other than a flag is constant within each site, but not between the sites."""
    known = [own for own in profiles.values() if is_comparable(own)]
    values = {own.mean for own in known}
    return all(own.deviation == 0 for own in known) and len(values) > 1 and values != {0, 1}


def publish_masked(peers: ServerPeers, *, are_copies: bool) -> Comparison:
    """Return the record under masks, which show only whether all sites have the same rows. Raises JobFailed if so."""
    differences = [_describe_copies(sorted(peers.clients))] if are_copies else []
    return replace(site_differences.publish(peers, differences), skipped=site_differences.MASKED)


def _describe_copies(sites: Sequence[str]) -> Difference:
    what = f"{names_text(sites, _MOST_NAMES)} have the same rows, so each row counts {len(sites)} times"
    return Difference("all columns", SAME_ROWS, tuple(sites), f"{what}; give each site its own data", distorts=True)


def _name_indicator(name: str, category: str) -> str:
    return f"{name}{_EQUALS}{category}"
