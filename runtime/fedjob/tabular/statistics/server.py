"""Federated statistics: moments and Table 1 in a first round, histograms on a common range in a second.

Chan, Golub, LeVeque: Updating Formulae and a Pairwise Algorithm for Computing Sample Variances, 1979. Their formula
keeps its precision where Σx² - n mean² loses all of it. The range comes from the moments, since a minimum or a maximum
is the value of one person.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import reduce
from typing import Any

from ...api.endings import ALL_SITES_HINT
from ...api.v1alpha1.workflows.statistics import Feature, Statistics, StatisticsOptions
from ...base.text.formatting import names_text
from ...base.text.sanitize import one_line
from ...errors import JobFailed
from ...model.task_kinds import SUMMARIZE, table
from ...telemetry import coverage
from ...telemetry.records import Details, FeatureStatistics, Missing, Moments, Table, to_json
from ...workflows.peers import Message, ServerPeers
from ..sums import tasks as sum_tasks
from . import differences, histograms, missing, quantiles, summaries, versions
from .state import Row, Said, SiteFacts, State
from .summaries import Remarks
from .table_one import answer, layout, markers


def _find_problem(task: Mapping[str, Any], result: Mapping[str, Any]) -> str:
    return summaries.problem(task, result) or answer.find_problem(task, result)


TASK_KINDS = table(replace(SUMMARIZE, check=_find_problem, stands_for_round=True)) | sum_tasks.TASK_KINDS
_WHY_BYTES = 200  # the history has a reason for each feature and site
_WITHHELD = {
    summaries.TOO_FEW: "too few values",
    summaries.RARE: "too few values differ from the rest, or one dominates, so a pooled mean would be biased",
    summaries.SUPPRESSED: "too few values, or too few that differ from the rest",
}


def start(_: object) -> State:
    """Return the state before the first round."""
    return State(0, {})


def server(peers: ServerPeers, s: State, w: Statistics) -> Iterator[State]:
    """Yield a State after each round, whose details have the statistics."""
    o = w.options
    numeric = o.numeric_features
    if s.round == 0:
        shape = {answer.KEY: answer.describe_shape(o)} if o.has_table_one else {}
        s = _ask(peers, w, 0, **shape)
        _require_values(peers, s, o)
        features = [_pooled(peers.clients, s, feature.name, o) for feature in numeric]
        tables = (_tabulate(peers, s, features, o),) if o.has_table_one else ()
        _publish(peers, features, s, start(None), o, tables)
        yield s
    if s.round < w.rounds:
        features = [_pooled(peers.clients, s, feature.name, o) for feature in numeric]
        ranges = [_range(feature, s.select(feature.name)) for feature in numeric]
        binned = _ask(peers, w, 1, ranges=ranges, bins=o.bins, **{summaries.WITH_GRIDS: True})
        features = [_with_histogram(peers.clients, *pair, s, binned, o) for pair in zip(features, ranges, strict=True)]
        if any(feature.median for feature in numeric):
            table_one = _tabulate(peers, s, features, o)
            features = [_adopt_quartiles(feature, table_one) for feature in features]
        _publish(peers, features, s, binned, o)
        yield replace(s, round=2)


def _ask(peers: ServerPeers, w: Statistics, number: int, **more: object) -> State:
    """Return what the sites have said in a round."""
    most = w.max_examples or 2**53  # counts stay exact as floats, and their sums of squares finite
    names = [feature.name for feature in w.options.numeric_features]
    meta = {"features": len(names), "minCount": w.options.min_count, "maxCount": most, **more}
    task = Message(SUMMARIZE.name, number, meta=meta)
    results = peers.ask_all(peers.clients, task, quorum=w.quorum or 1, close=w.close).all()
    if number == 0:  # only the first round has moments
        versions.require_checks(results)
    rows = {}
    remarks = {}
    facts = {}
    for result in sorted(results, key=lambda each: each.sender):
        site = result.sender
        rows[site], remarks[site], facts[site] = _read_result(result, meta)
    absent = {each.site: to_json(_shorten(each)) for each in peers.missing()}
    return State(number + 1, rows, None, names, remarks, facts, absent)


def _require_values(peers: ServerPeers, s: State, o: StatisticsOptions) -> None:
    """Raise JobFailed if the job needs every site, and one has too few values for any figure."""
    if not peers.needs_every_site:
        return
    if empty := sorted(s.moments.keys() - _find_sites_with_values(s, o)):
        why = "too few values for any figure (spec.workflow.options.minCount)"
        raise JobFailed("QuorumNotMet", f"{names_text(empty)}: {why}; {ALL_SITES_HINT}")


def _find_sites_with_values(s: State, o: StatisticsOptions) -> set[str]:
    """Return the sites that have rows in Table 1, or enough values of a numeric feature."""
    found = {site for site in s.moments if "rows" in s.read_facts(site).table}
    for feature in o.numeric_features:
        said = s.select(feature.name)
        found |= {site for site, (row, remarks) in said.items() if row[0] or remarks.withheld == summaries.RARE}
    return found


def _shorten(absence: Missing) -> Missing:
    cause = absence.cause and replace(absence.cause, message=one_line(absence.cause.message, _WHY_BYTES))
    return replace(absence, message=one_line(absence.message, _WHY_BYTES), cause=cause)


def _read_result(result: Message, asked: Mapping[str, Any]) -> tuple[list[Row], list[Any], dict[str, Any]]:
    """Return a site's rows, remarks and facts, as a `State` has them. asked: the meta of the task."""
    rows = list(result.meta["rows"])
    remarks = list(result.meta["remarks"])
    counts = [sum(row) if "ranges" in asked else row[0] for row in rows]
    examples = max([int(result.num_examples or 0), *counts])
    min_count = result.meta.get(summaries.MIN_COUNT, asked["minCount"])
    for at, count in enumerate(counts):
        if missing.is_evident(count, examples, min_count):
            rows[at] = [0] * len(rows[at])
            remarks[at] = {"withheld": summaries.TOO_FEW}
    facts = SiteFacts(examples, min_count, result.meta[answer.KEY] if answer.KEY in asked else {})
    return rows, remarks, vars(facts)


def _tabulate(peers: ServerPeers, s: State, features: Sequence[FeatureStatistics], o: StatisticsOptions) -> Table:
    """Return Table 1, whose note states what it leaves out. Raises JobFailed if a site has lost a category."""
    facts = {site: s.read_facts(site) for site in s.moments}
    protected = {site: answer.protect(own.table, o, own.min_count) for site, own in facts.items()}
    answers = {site: protected.get(site, {}) for site in peers.clients}
    peers.require_accepted(*markers.find_lost_categories(o, {site: own.table for site, own in facts.items()}))
    return layout.tabulate(o, answers, features)


def _units(said: Said) -> set[str]:
    return {remarks.unit for row, remarks in said.values() if any(row) or remarks.withheld == summaries.RARE}


def _left_out(sites: Sequence[str], said: Said, s: State, units: set[str]) -> tuple[Missing, ...]:
    """Return the sites that a feature's figures do not describe. Values in different units are never pooled."""
    found = []
    for site in sites:
        row, remarks = said.get(site, ((), Remarks()))
        if site not in said:
            found.append(s.read_absence(site) or Missing(site, "NotAsked", "the job had no such site or feature then"))
        elif not any(row):
            found.append(Missing(site, remarks.withheld, _WITHHELD[remarks.withheld]))
        elif len(units) > 1:
            message = f"it has {remarks.unit or 'plain numbers'}, unlike other sites"
            found.append(Missing(site, summaries.UNITS_DIFFER, message))
    return tuple(found)


def _pooled(sites: Sequence[str], s: State, name: str, o: StatisticsOptions) -> FeatureStatistics:
    said = s.select(name)
    units = _units(said)
    left_out = _left_out(sites, said, s, units)
    rows = {site: row for site, (row, _) in said.items() if row[0] and len(units) == 1}
    counts = {site: _protect_count(s.read_facts(site), name, row[0], o) for site, row in rows.items()}
    overall = None
    biased = any(each.reason == summaries.RARE for each in left_out)
    if rows and not biased:
        merged = reduce(summaries.merge_moments, rows.values())
        overall = missing.describe_moments(merged, missing.add_counts(counts.values()))
    return FeatureStatistics(
        name,
        overall=overall,
        sites={site: missing.describe_moments(row, counts[site]) for site, row in rows.items()},
        suppressed_at=tuple(site for site, (row, _) in said.items() if not row[0]),
        left_out=left_out,
        unit=min(units) if len(units) == 1 else "",
        # Even a rounded number could narrow a hidden one down to a single value.
        missing_at_least=sum(said[site][1].missing for site in rows if not counts[site].is_bound),
    )


def _protect_count(facts: SiteFacts, name: str, count: int, o: StatisticsOptions) -> missing.Count:
    """Return what may be published of a site's number of values, beside its examples and Table 1."""
    at = [feature.name for feature in o.features].index(name)
    entries = answer.list_entries(facts.table, at) if facts.table else []
    parts = [(entry[0], rows) for entry, rows in entries if entry]
    is_in_table = sum(values for values, _ in parts) == count
    return missing.protect_count(parts if is_in_table else [(count, facts.examples)], facts.min_count)


def _range(feature: Feature, said: Said) -> tuple[float, float]:
    if not (rows := [row for row, _ in said.values() if row[0]]):
        return histograms.choose_range(feature, None)
    count, mean, squares = reduce(summaries.merge_moments, rows)
    return histograms.choose_range(feature, Moments(count, mean, squares / (count - 1)))


def _with_histogram(
    sites: Sequence[str],
    feature: FeatureStatistics,
    ends: tuple[float, float],
    s: State,
    binned: State,
    o: StatisticsOptions,
) -> FeatureStatistics:
    said = binned.select(feature.name)
    units = _units(said) | ({feature.unit} if feature.sites else set())
    counted = {site: (row, remarks) for site, (row, remarks) in said.items() if any(row) and len(units) == 1}
    facts = {site: (s if site in s.moments else binned).read_facts(site) for site in counted}
    counts = [_protect_count(facts[site], feature.name, sum(row), o) for site, (row, _) in counted.items()]
    min_count = max((each.min_count for each in facts.values()), default=0)
    left_out = _left_out(sites, said, binned, units)
    histogram = histograms.pool(list(counted.values()), missing.add_counts(counts), ends, o, left_out, min_count)
    return replace(feature, histogram=histogram, unit=min(units) if len(units) == 1 else feature.unit)


def _adopt_quartiles(feature: FeatureStatistics, table_one: Table) -> FeatureStatistics:
    """Return a feature with the quartiles that Table 1 has published, so that a run has only one median."""
    assert feature.histogram is not None
    return replace(feature, histogram=quantiles.override(feature.histogram, layout.read_quartiles(table_one, feature)))


def _publish(
    peers: ServerPeers,
    features: Sequence[FeatureStatistics],
    s: State,
    binned: State,
    o: StatisticsOptions,
    tables: tuple[Table, ...] = (),
) -> None:
    """Record the statistics, and warn of sites that have not answered. Raises JobFailed (SitesDiffer)."""
    _warn_of_absent_sites(peers, s, "the statistics")
    if binned.absent.keys() - s.absent.keys():
        _warn_of_absent_sites(peers, binned, "the histograms and quantiles")
    peers.require_accepted(*differences.find_unlike_types(features, s))
    compared = differences.compare_sites(peers, features, s, binned, o)  # even a single site can have a marker
    comparison = compared if len(s.moments) > 1 else None
    peers.describe(Details(statistics=tuple(features), tables=tables, comparison=comparison))


def _warn_of_absent_sites(peers: ServerPeers, s: State, what: str) -> None:
    if absent := [absence for site in s.absent if (absence := s.read_absence(site))]:
        peers.warn("PartialStatistics", f"{what} are {coverage.without(absent)}")
