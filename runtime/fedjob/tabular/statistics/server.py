"""Federated statistics: moments and Table 1 in a first round, histograms on a common range in a second.

Chan, Golub, LeVeque: Updating Formulae and a Pairwise Algorithm for Computing Sample Variances, 1979. Their formula
keeps its precision where Σx² - n mean² loses all of it. The range comes from the moments, since a minimum or a maximum
is the value of one person.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import reduce
from typing import Any

import numpy as np

from ...api.v1alpha1.workflows.statistics import Feature, Statistics, StatisticsOptions
from ...base import earlier_messages
from ...base.text.sanitize import one_line
from ...model.task_kinds import SUMMARIZE, table
from ...telemetry import coverage
from ...telemetry.records import Details, FeatureStatistics, Histogram, Missing, Moments, Table
from ...workflows import site_differences
from ...workflows.peers import Message, ServerPeers
from ...workflows.profiles import Profile, with_histogram
from . import quantiles, summaries
from .summaries import Remarks
from .table_one import answer, layout, markers


def _find_problem(task: Mapping[str, Any], result: Mapping[str, Any]) -> str:
    return summaries.problem(task, result) or answer.find_problem(task, result)


TASK_KINDS = table(replace(SUMMARIZE, check=_find_problem))
_DEVIATIONS = 3  # from the mean to each end of a histogram
_WHY_BYTES = 200  # the history has a reason for each feature and site
_WITHHELD = {
    summaries.TOO_FEW: "too few values",
    summaries.RARE: "too few values differ from the rest, so a pooled mean would be biased",
    "Suppressed": "too few values, or too few that differ from the rest",  # an earlier release does not say which
}
Row = Sequence[Any]  # see `summaries`
Rows = Mapping[str, Sequence[Row]]  # by site, in name order
Said = Mapping[str, tuple[Row, Remarks]]  # of one feature, by site
Absent = Mapping[str, Sequence[str]]  # site -> reason and message


@dataclass(frozen=True)
class State:
    """round: number of completed rounds. moments, remarks, absent: the results of the first. features: their names."""

    round: int
    moments: Rows
    model: None = None
    features: Sequence[str] = ()
    remarks: Mapping[str, Sequence[Mapping[str, Any]]] = field(default_factory=dict)
    absent: Absent = field(default_factory=dict)


def start(_: object) -> State:
    """Return the state before the first round."""
    return State(0, {})


def server(peers: ServerPeers, s: State, w: Statistics) -> Iterator[State]:
    """Yield a State after each round, whose details have the statistics."""
    o = w.options
    numeric = o.numeric_features
    if s.round == 0:
        shape = {answer.KEY: answer.describe_shape(o)} if o.has_table_one else {}
        s, results = _ask(peers, w, 0, **shape)
        features = [_pooled(peers.clients, s, feature.name) for feature in numeric]
        tables = (_tabulate(peers, results, features, s.absent, o),) if o.has_table_one else ()
        _publish(peers, features, s, start(None), o, tables)
        yield s
    if s.round < w.rounds:
        s = replace(s, features=s.features or [feature.name for feature in numeric])  # earlier releases saved none
        features = [_pooled(peers.clients, s, feature.name) for feature in numeric]
        ranges = [_range(feature, _said(s, feature.name)) for feature in numeric]
        binned, _ = _ask(peers, w, 1, ranges=ranges, bins=o.bins)
        features = [_with_histogram(peers.clients, *pair, binned, o) for pair in zip(features, ranges, strict=True)]
        _publish(peers, features, s, binned, o)
        yield replace(s, round=2)


def _ask(peers: ServerPeers, w: Statistics, number: int, **more: object) -> tuple[State, Sequence[Message]]:
    """Return what the sites have said of the numeric features in a round, and their whole results."""
    most = w.max_examples or 2**53  # counts stay exact as floats, and their sums of squares finite
    names = [feature.name for feature in w.options.numeric_features]
    meta = {"features": len(names), "minCount": w.options.min_count, "maxCount": most, **more}
    task = Message(SUMMARIZE.name, number, meta=meta)
    results = peers.ask_all(peers.clients, task, quorum=w.quorum or 1, close=w.close).all()
    rows = dict(sorted((each.sender, each.meta["rows"]) for each in results))
    remarks = {each.sender: each.meta["remarks"] for each in results if "remarks" in each.meta}
    absent = {each.site: [each.reason, one_line(each.message, _WHY_BYTES)] for each in peers.missing()}
    return State(number + 1, rows, None, names, remarks, absent), results


def _tabulate(
    peers: ServerPeers,
    results: Sequence[Message],
    features: Sequence[FeatureStatistics],
    absent: Absent,
    o: StatisticsOptions,
) -> Table:
    """Return Table 1, and warn of the sites, rows and categories that it leaves out."""
    sent = {each.sender: each.meta[answer.KEY] for each in results}
    answers = {site: sent.get(site, {}) for site in peers.clients}
    too_few = f"too few rows with a value of {o.group_by.name!r}" if o.group_by else "too few rows"
    causes = {site: absent.get(site, (summaries.TOO_FEW, too_few)) for site, own in answers.items() if not own}
    if left_out := [Missing(site, reason, message) for site, (reason, message) in causes.items()]:
        peers.warn("PartialStatistics", f"{layout.TITLE} is {coverage.without(left_out)}")
    if ungrouped := layout.describe_ungrouped(o, answers):
        peers.warn("PartialStatistics", ungrouped)
    for lost in markers.describe_lost_categories(o, answers):
        peers.warn("PartialStatistics", lost)
    return layout.tabulate(o, answers, features)


def _said(s: State, name: str) -> Said:
    if name not in s.features:
        return {}
    at = s.features.index(name)
    return {
        site: (rows[at], summaries.read_remarks(s.remarks[site][at] if site in s.remarks else {}))
        for site, rows in s.moments.items()
    }


def _units(said: Said) -> set[str]:
    return {remarks.unit for row, remarks in said.values() if any(row) or remarks.withheld == summaries.RARE}


def _left_out(sites: Sequence[str], said: Said, absent: Absent, units: set[str]) -> tuple[Missing, ...]:
    """Return the sites that a feature's figures do not describe. Values in different units are never pooled."""
    found = []
    for site in sites:
        row, remarks = said.get(site, ((), Remarks()))
        if site not in said:
            reason, message = absent.get(site, ("NotAsked", "the job had no such site or feature then"))
            # The checkpoint has no place for the cause: earlier releases refuse a state with a further field.
            found.append(Missing(site, reason, message, earlier_messages.read_cause(reason, message)))
        elif not any(row):
            reason = remarks.withheld or "Suppressed"
            found.append(Missing(site, reason, _WITHHELD[reason]))
        elif len(units) > 1:
            message = f"it has {remarks.unit or 'plain numbers'}, unlike other sites"
            found.append(Missing(site, summaries.UNITS_DIFFER, message))
    return tuple(found)


def _pooled(sites: Sequence[str], s: State, name: str) -> FeatureStatistics:
    said = _said(s, name)
    units = _units(said)
    left_out = _left_out(sites, said, s.absent, units)
    rows = {site: row for site, (row, _) in said.items() if row[0] and len(units) == 1}
    biased = any(each.reason == summaries.RARE for each in left_out)
    return FeatureStatistics(
        name,
        overall=_moments(*reduce(summaries.merge_moments, rows.values())) if rows and not biased else None,
        sites={site: _moments(*row) for site, row in rows.items()},
        suppressed_at=tuple(site for site, (row, _) in said.items() if not row[0]),
        left_out=left_out,
        unit=min(units) if len(units) == 1 else "",
        missing_at_least=sum(said[site][1].missing for site in rows),
    )


def _moments(count: int, mean: float, squares: float) -> Moments:
    return Moments(count, mean, squares / (count - 1))


def _range(feature: Feature, said: Said) -> tuple[float, float]:
    if feature.low is not None and feature.high is not None:
        return feature.low, feature.high
    if not (rows := [row for row, _ in said.values() if row[0]]):
        return 0.0, 0.0
    pooled = _moments(*reduce(summaries.merge_moments, rows))
    reach = _DEVIATIONS * math.sqrt(pooled.variance)
    return pooled.mean - reach, pooled.mean + reach


def _with_histogram(
    sites: Sequence[str], feature: FeatureStatistics, ends: tuple[float, float], binned: State, o: StatisticsOptions
) -> FeatureStatistics:
    said = _said(binned, feature.name)
    units = _units(said) | ({feature.unit} if feature.sites else set())
    counted = [(row, remarks) for row, remarks in said.values() if any(row) and len(units) == 1]
    rows = [[0] * (o.bins + 3), *(row for row, _ in counted)]
    below, *counts, above, suppressed = map(sum, zip(*rows, strict=True))
    edges = tuple(np.linspace(*ends, o.bins + 1).tolist())
    estimates: dict[str, float | None] = {str(q): None for q in o.quantiles}
    bounds: dict[str, tuple[float | None, ...]] = {str(q): (None, None) for q in o.quantiles}
    if counted:
        least, most = np.sum([summaries.counts_up_to(*each) for each in counted], axis=0)
        traits = set.intersection(*(set(remarks.traits) for _, remarks in counted))
        for q in o.quantiles:
            estimates[str(q)] = quantiles.estimate(edges, least, most, q, traits)
            bounds[str(q)] = tuple(x if math.isfinite(x) else None for x in quantiles.bounds(edges, least, most, q))
    left_out = _left_out(sites, said, binned.absent, units)
    histogram = Histogram(edges, tuple(counts), below, above, suppressed, estimates, bounds, left_out)
    return replace(feature, histogram=histogram, unit=min(units) if len(units) == 1 else feature.unit)


def _profiles(feature: FeatureStatistics, s: State, binned: State, min_count: int) -> dict[str, Profile]:
    """Return what the sites have said of a feature. s, binned: the results of the two rounds."""
    histograms, found = _said(binned, feature.name), {}
    for site, (_, remarks) in _said(s, feature.name).items():
        if own := feature.sites.get(site):
            varied = min_count / own.count if own.variance else 0  # with fewer, the site withholds its moments
            found[site] = Profile(own.count, own.mean, math.sqrt(own.variance), remarks.missing, varied)
            if feature.histogram and site in histograms:
                row, of_row = histograms[site]
                found[site] = with_histogram(found[site], feature.histogram.edges, row)
                if summaries.NOT_NEGATIVE in of_row.traits:
                    found[site] = replace(found[site], most_negative=min_count - 1)
        elif remarks.withheld:
            rows = max(row[0] for row in s.moments[site])  # as far as its other features show
            found[site] = Profile(rows) if remarks.withheld == summaries.RARE else Profile(0, missing=rows)
    return found


def _publish(
    peers: ServerPeers,
    features: Sequence[FeatureStatistics],
    s: State,
    binned: State,
    o: StatisticsOptions,
    tables: tuple[Table, ...] = (),
) -> None:
    """Record the statistics, and warn of the sites that they leave out or that differ grossly."""
    for note in coverage.notes(features):
        peers.warn("PartialStatistics", note)
    columns = {each.name: _profiles(each, s, binned, o.min_count) for each in features}
    differences = site_differences.compare_table(columns)
    comparison = site_differences.publish(peers, differences) if len(s.moments) > 1 and features else None
    peers.describe(Details(statistics=tuple(features), tables=tables, comparison=comparison))
