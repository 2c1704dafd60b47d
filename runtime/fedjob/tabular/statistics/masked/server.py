"""Statistics under masks: moments and Table 1 in a first round, histograms in a second.

Each round asks for the totals, so that no checkpoint holds a small cell.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from ....api.defects import Defect
from ....api.v1alpha1.privacy import FEWEST_MASKED
from ....api.v1alpha1.workflows.statistics import Statistics, StatisticsOptions
from ....errors import JobFailed
from ....telemetry.records import Details, FeatureStatistics, Moments
from ....tensors.tree import Block
from ....workflows.peers import ServerPeers
from ... import comparison, own_comparison
from ...sums.cohort import ALL_SITES, Cohort, Query
from ...sums.tasks import SUM
from .. import grids, histograms, quantiles, summaries, versions
from ..state import State
from ..table_one import layout, markers, pooling
from . import ranks, release, totals
from .requests import Request


def server(peers: ServerPeers, s: State, w: Statistics) -> Iterator[State]:
    """Yield a State after each round, whose details have the statistics."""
    for number in range(s.round, w.rounds):
        cohort = Cohort(peers, number, len(peers.clients), masked=True)
        peers.describe(cohort.repeat_until_whole(partial(_run_round, peers, cohort, number, w.options)))
        yield State(number + 1, {})


def _run_round(peers: ServerPeers, cohort: Cohort, number: int, options: StatisticsOptions) -> Details:
    versions.require_checks(cohort.enrol(Request().encode()).values())
    _check_sites(cohort, options)
    copies = _add_up(cohort, Request("copies", checksum=cohort.checksums[ALL_SITES]), 1).item()
    pooled = _ask_for_totals(cohort, options)
    features = release.describe_features(pooled, options, cohort.sites)
    peers.require_accepted(*_find_unlike_types(features))
    if number == 0 and features:
        peers.require_accepted(*_find_mistakes(cohort, features))

    tables = []
    if number == 0 and options.has_table_one:
        columns = release.list_columns(pooled, options)
        _add_quartiles(cohort, columns, options)
        ungrouped = layout.describe_pooled_ungrouped(options, pooled.ungrouped)
        tables.append(layout.tabulate_pooled(options, columns, features, ungrouped))
        peers.require_accepted(*markers.find_lost_categories(options, {ALL_SITES: columns[0]}))
    if number == 1 and features:
        features = _add_histograms(cohort, features, pooled, options)
        features = _add_quantiles(cohort, features, pooled, options)

    compared = comparison.publish_masked(peers, are_copies=copies == len(cohort.sites))
    return Details(statistics=tuple(features), tables=tuple(tables), comparison=compared)


def _check_sites(cohort: Cohort, options: StatisticsOptions) -> None:
    """Fail before any statistic is summed if too few sites have rows."""
    found = _add_up(cohort, Request("sites"), 1).item()
    rows = f"rows with a value of {options.group_by.name!r}" if options.group_by else "rows"
    what = f"{found} of {len(cohort.sites)} sites have {rows}"
    if found < FEWEST_MASKED:
        raise JobFailed("TooFewRows", f"{what}, but pooled thresholds need {FEWEST_MASKED}; check the sites' data")
    if found < len(cohort.sites):
        cohort.report_empty_sites(f"only {what}; check the sites' data")


def _ask_for_totals(cohort: Cohort, options: StatisticsOptions) -> totals.Totals:
    integers = _add_up(cohort, Request("totals"), totals.count_integers(options))
    shape = len(options.numeric_features), len(options.groups) or 1, totals.POWERS
    powers = _add_up(cohort, Request("powers"), *shape) if options.numeric_features else ()
    return totals.decode(integers, powers, options)


def _find_unlike_types(features: Sequence[FeatureStatistics]) -> Iterator[Defect]:
    for feature in features:
        if any(each.reason == summaries.UNITS_DIFFER for each in feature.left_out):
            what = f"{feature.name!r} has different types at the sites, such as dates and plain numbers"
            yield Defect("SitesDiffer", what, names=(feature.name,))


def _find_mistakes(cohort: Cohort, features: Sequence[FeatureStatistics]) -> list[Defect]:
    """Return a defect for each feature in which a site finds a mistake. The sums do not tell which site."""
    request = Request("mistakes", moments=tuple(_list_moments(each.overall) for each in features))
    sums = _add_up(cohort, request, 1 + own_comparison.VOTES, len(features))
    return own_comparison.describe_verdicts([each.name for each in features], sums[0], sums[1:])


def _list_moments(moments: Moments | None) -> own_comparison.Pooled:
    if moments is None:
        return own_comparison.WITHHELD
    return moments.count, moments.mean, moments.variance * (moments.count - 1)


def _add_quartiles(cohort: Cohort, columns: Sequence[dict[str, Any]], options: StatisticsOptions) -> None:
    """Give each column the quartiles of the features whose moments it shows."""
    samples = ranks.list_samples(options)
    sizes = [pooling.select(columns[column], feature, None).count for feature, column in samples]
    wanted = [grids.QUARTILES if size >= grids.FEWEST else () for size in sizes]
    found = ranks.find_quantiles(partial(_count_ranks, cohort), sizes, wanted)
    for (feature, column), own in zip(samples, found, strict=True):
        if own:
            columns[column].setdefault(grids.KEY, {})[str(feature)] = [own]


def _add_quantiles(
    cohort: Cohort, features: Sequence[FeatureStatistics], pooled: totals.Totals, options: StatisticsOptions
) -> list[FeatureStatistics]:
    """Return the features with the exact quantiles that may be published."""
    numeric = [own for feature, own in zip(options.features, pooled.features, strict=True) if not feature.categories]
    sizes = [int(own.cells[:, 1].sum()) for own in numeric]
    wanted = [release.select_quantiles(*pair, options) for pair in zip(features, numeric, strict=True)]
    found = ranks.find_shared_quantiles(partial(_count_ranks, cohort), sizes, wanted)

    completed = []
    for feature, values in zip(features, found, strict=True):
        assert feature.histogram is not None
        completed.append(replace(feature, histogram=quantiles.override(feature.histogram, values)))
    return completed


def _count_ranks(cohort: Cohort, level: int, prefixes: tuple[tuple[int, ...], ...]) -> Block:
    return _add_up(cohort, Request("ranks", level=level, prefixes=prefixes), sum(map(len, prefixes)), ranks.PARTS)


def _add_histograms(
    cohort: Cohort, features: Sequence[FeatureStatistics], pooled: totals.Totals, options: StatisticsOptions
) -> list[FeatureStatistics]:
    pairs = zip(options.numeric_features, features, strict=True)
    ranges = tuple(histograms.choose_range(feature, found.overall) for feature, found in pairs)
    width = options.bins + 2 + len(summaries.TRAITS)
    tallies = _add_up(cohort, Request("histograms", ranges=ranges), len(features), width)
    return [release.add_histogram(*each, pooled, options) for each in zip(features, ranges, tallies, strict=True)]


def _add_up(cohort: Cohort, request: Request, *shape: int) -> Block:
    sums = dict(cohort.collect(Query(SUM, request.encode()), shape, lambda found: bool((found >= 0).all())))
    return sums[ALL_SITES]
