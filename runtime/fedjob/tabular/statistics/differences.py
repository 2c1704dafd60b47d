"""The comparison of the sites' summaries, in a job without masks.  PURE"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Hashable, Iterator, Mapping, Sequence
from dataclasses import replace
from statistics import mode
from typing import Final

from ...api.defects import Defect
from ...api.v1alpha1.workflows.statistics import StatisticsOptions
from ...telemetry.records import Comparison, Difference, FeatureStatistics
from ...workflows import site_differences
from ...workflows.peers import ServerPeers
from ...workflows.profiles import Profile, with_histogram
from .. import comparison
from . import bounds, summaries
from .state import State
from .table_one import pooling
from .table_one.answer import Answer

_NO_CHANCE: Final = 1e-6  # far below any plausible coincidence, since features are not independent


def compare_sites(
    peers: ServerPeers, features: Sequence[FeatureStatistics], s: State, binned: State, options: StatisticsOptions
) -> Comparison:
    """Return how the sites differ. s, binned: the results of the two rounds. Raises JobFailed (SitesDiffer)."""
    columns: dict[str, dict[str, Profile]] = defaultdict(dict)
    for feature in features:
        columns[feature.name] = _profile_numbers(feature, s, binned, options.min_count)
    tables = {site: s.read_facts(site).table for site in s.moments}
    for site, table in tables.items():
        for name, profile in _profile_categories(table, options).items():
            columns[name][site] = profile
    further = [*_find_copies(s, options), *_find_empty_columns(tables, options)]
    for each in (*options.features, options.group_by):
        if each and each.categories:
            further += comparison.find_swaps(each.name, each.categories, columns)
    differences = bounds.apply(comparison.find_differences(columns, further), features, options)
    return comparison.add_coverage(site_differences.publish(peers, differences), columns, list(tables))


def find_unlike_types(features: Sequence[FeatureStatistics], s: State) -> Iterator[Defect]:
    """Yield a defect for each site that has another type than most in a column, such as dates for numbers."""
    for feature in features:
        unpooled = {each.site for each in feature.left_out if each.reason == summaries.UNITS_DIFFER}
        units = {site: remarks.unit for site, (_, remarks) in s.select(feature.name).items() if site in unpooled}
        usual = mode(units.values()) if units else ""
        for site, unit in units.items():
            if unit != usual:
                what = f"{feature.name!r} has {unit or 'plain numbers'} at {site}"
                yield Defect("SitesDiffer", f"{what}, but {usual or 'plain numbers'} elsewhere", site, (feature.name,))


def _find_empty_columns(tables: Mapping[str, Answer], options: StatisticsOptions) -> Iterator[Difference]:
    """Yield the sites that lack a categorical feature, once for all its categories."""
    for at, feature in enumerate(options.features):
        if feature.categories:
            counts = {site: pooling.select(table, at, None).count for site, table in tables.items() if table}
            profiles = {site: Profile(count, missing=tables[site]["rows"] - count) for site, count in counts.items()}
            yield from site_differences.compare(feature.name, profiles)


def _profile_numbers(feature: FeatureStatistics, s: State, binned: State, min_count: int) -> dict[str, Profile]:
    histograms = binned.select(feature.name)
    found = {}
    for site, ((count, _, _), remarks) in s.select(feature.name).items():
        if own := feature.sites.get(site):
            varied = min_count / count if own.variance else 0  # with fewer, the site withholds its moments
            marker = float(remarks.marker) if remarks.marker else None
            found[site] = Profile(count, own.mean, math.sqrt(own.variance), remarks.missing, varied, marker=marker)
            if feature.histogram and site in histograms:
                row, of_row = histograms[site]
                found[site] = with_histogram(found[site], feature.histogram.edges, row)
                if summaries.NOT_NEGATIVE in of_row.traits:
                    found[site] = replace(found[site], most_negative=min_count - 1)
        elif remarks.withheld in summaries.WITHHELD:
            rows = s.read_facts(site).examples
            found[site] = Profile(rows) if remarks.withheld == summaries.RARE else Profile(0, missing=rows)
    return found


def _profile_categories(table: Answer, options: StatisticsOptions) -> dict[str, Profile]:
    """Return the profiles of a site's categorical features and of its groups, by name."""
    found: dict[str, Profile] = {}
    for at, feature in enumerate(options.features):
        if not feature.categories:
            continue
        sample = pooling.select(table, at, None)
        counted = map(sample.count_category, range(len(feature.categories)))
        counts = [None if is_bound or sample.is_partial else count for count, is_bound in counted]
        found |= comparison.profile_categories(feature.name, feature.categories, counts, sample.count)
    if group_by := options.group_by:
        sizes = table.get("sizes", [None] * len(options.groups))
        found |= comparison.profile_categories(group_by.name, options.groups, sizes, table.get("rows", 0))
    return found


def _find_copies(s: State, options: StatisticsOptions) -> list[Difference]:
    """Return the groups of sites whose figures are equal beyond chance."""
    fingerprints = {site: _take_fingerprint(s, site, options) for site in s.moments}
    groups = comparison.find_copies({site: figures for site, (figures, _) in fingerprints.items()})
    return [each for each in groups if math.prod(fingerprints[site][1] for site in each.sites[1:]) < _NO_CHANCE]


def _take_fingerprint(s: State, site: str, options: StatisticsOptions) -> tuple[Hashable, float]:
    """Return a site's figures, and roughly the chance that another site of its size has the same ones."""
    facts = s.read_facts(site)
    categorical = [at for at, feature in enumerate(options.features) if feature.categories]
    entries = [tuple(entry) for at in categorical for entry in pooling.select(facts.table, at, None).entries]
    is_diverse = any(summaries.DIVERSE in each.get("traits", ()) for each in s.remarks[site])

    # A numeric column that varies counts as the least it can be: a flag with `minCount` ones in twice as many rows.
    variances = [options.min_count / 2 for _, _, squares in s.moments[site] if squares]
    for total, *counts in entries:
        free = [count for count in counts if count][:-1]  # the last follows from the total
        variances += [count * (1 - count / total) for count in free]
    chance = math.prod(1 / math.sqrt(max(4 * math.pi * variance, 1)) for variance in variances)
    moments = [f"{figure:.11e}" for row in s.moments[site] for figure in row]  # later digits depend on the rows' order
    return (facts.examples, *moments, *entries), 0 if is_diverse else chance
