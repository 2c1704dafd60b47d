"""Federated statistics: moments in a first round, histograms on a common range in a second.

Chan, Golub, LeVeque: Updating Formulae and a Pairwise Algorithm for Computing Sample Variances, 1979. Their formula
keeps its precision where Σx² - n mean² loses all of it. The range comes from the moments, since a minimum or a maximum
is the value of one person.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import reduce
from typing import Any

import numpy as np

from ..api.v1alpha1.workflows.statistics import Feature, Statistics, StatisticsOptions
from ..model.task_kinds import SUMMARIZE, table
from ..telemetry.records import Details, FeatureStatistics, Histogram, Moments
from . import summaries
from .peers import Message, ServerPeers

TASK_KINDS = table(replace(SUMMARIZE, check=summaries.problem))
_DEVIATIONS = 3  # from the mean to each end of a histogram
Row = Sequence[Any]  # see `summaries`
Rows = Mapping[str, Sequence[Row]]  # by site, in name order


@dataclass(frozen=True)
class State:
    """round: number of completed rounds. moments: the results of the first."""

    round: int
    moments: Rows
    model: None = None


def start(_: object) -> State:
    """Return the state before the first round."""
    return State(0, {})


def server(peers: ServerPeers, s: State, w: Statistics) -> Iterator[State]:
    """Yield a State after each round, whose details have the statistics."""
    o = w.options
    if s.round == 0:
        s = State(1, _ask(peers, w, 0))
        peers.describe(Details(statistics=tuple(_pooled(o, s.moments))))
        yield s
    if s.round < w.rounds:
        features = list(_pooled(o, s.moments))
        ranges = [_range(feature, found.overall) for feature, found in zip(o.features, features, strict=True)]
        counts = np.sum(list(_ask(peers, w, 1, ranges=ranges, bins=o.bins).values()), axis=0, dtype=object)
        done = (replace(f, histogram=_histogram(ranges[at], counts[at], o)) for at, f in enumerate(features))
        peers.describe(Details(statistics=tuple(done)))
        yield replace(s, round=2)


def _ask(peers: ServerPeers, w: Statistics, number: int, **more: object) -> Rows:
    most = w.max_examples or 2**53  # counts stay exact as floats, and their sums of squares finite
    meta = {"features": len(w.options.features), "minCount": w.options.min_count, "maxCount": most, **more}
    task = Message(SUMMARIZE.name, number, meta=meta)
    results = peers.ask_all(peers.clients, task, quorum=w.quorum or 1, close=w.close).all()
    return dict(sorted((each.sender, each.meta["rows"]) for each in results))


def _pooled(o: StatisticsOptions, moments: Rows) -> Iterator[FeatureStatistics]:
    for at, feature in enumerate(o.features):
        rows = {site: rows[at] for site, rows in moments.items() if rows[at][0]}
        overall = _moments(*reduce(_merged, rows.values())) if rows else None
        by_site = {site: _moments(*row) for site, row in rows.items()}
        yield FeatureStatistics(feature.name, overall, by_site, tuple(site for site in moments if site not in rows))


def _merged(a: Row, b: Row) -> Row:
    """Return count, mean and sum of squared deviations of two samples together."""
    (n_a, mean_a, squares_a), (n_b, mean_b, squares_b) = a, b
    n, delta = n_a + n_b, mean_b - mean_a
    return n, mean_a + delta * n_b / n, squares_a + squares_b + delta**2 * n_a * n_b / n


def _moments(count: int, mean: float, squares: float) -> Moments:
    return Moments(count, mean, squares / (count - 1))


def _range(feature: Feature, overall: Moments | None) -> tuple[float, float]:
    if feature.low is not None and feature.high is not None:
        return feature.low, feature.high
    mean, reach = (overall.mean, _DEVIATIONS * math.sqrt(overall.variance)) if overall else (0.0, 0.0)
    return mean - reach, mean + reach


def _histogram(ends: tuple[float, float], row: Row, o: StatisticsOptions) -> Histogram:
    below, *counts, above, suppressed = row
    found = Histogram(tuple(np.linspace(*ends, o.bins + 1).tolist()), tuple(counts), below, above, suppressed)
    return replace(found, quantiles={str(q): _quantile(found, q) for q in o.quantiles})


def _quantile(h: Histogram, q: float) -> float | None:
    """Interpolate within the bin that has the quantile of the counted values; None if it is outside the range."""
    rank = q * (h.below + sum(h.counts) + h.above) - h.below
    for at, count in enumerate(h.counts):
        if 0 < rank <= count:
            return h.edges[at] + rank / count * (h.edges[at + 1] - h.edges[at])
        rank -= count
    return None
