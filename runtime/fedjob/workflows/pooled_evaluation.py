"""Pooled evaluation at the server: the metrics of the scores that sites have added to their results.  PURE"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

from ..model.score_counts import unpacked
from ..telemetry import scores
from ..telemetry.records import Details
from ..telemetry.warnings import SCORES_INCOMPLETE
from .peers import Message, ServerPeers

__all__ = ["pooled"]  # for Custom workflows

Pool = Callable[[ServerPeers, Sequence[Message]], Details | str]
"""Returns the metrics of a round's scores, or why there are none."""


def pooled(results: Iterable[Message]) -> Details:
    """Return the `metrics` and `curves` of all rows that sites have passed to `fedjob.add_scores`.

    results: that score the same model. Without rows of both labels, there are neither.
    """
    total, sites = scores.counts([], []), []
    for result in results:
        if (counts := unpacked(result.scores)) is not None:
            total += counts
            sites.append(result.sender)
    return describe_counts(total, sites)


def of_round(peers: ServerPeers, results: Sequence[Message], pool: Pool | None = None) -> Details:
    """Return the pooled metrics of a round, and warn if there are none.

    results: some have scores. pool: replaces `pooled` if the results do not hold the counts themselves.
    """
    details = pool(peers, results) if pool else pooled(results)
    if isinstance(details, Details) and details.curves:
        return details
    why = details if isinstance(details, str) else "the scored rows do not have both labels"
    peers.warn(SCORES_INCOMPLETE, f"a round has no pooled metrics: {why}")
    return Details()


def describe_counts(counts: scores.Counts, sites: Sequence[str]) -> Details:
    """Return the metrics and curves of the summed counts of these sites."""
    metrics, curves = scores.pooled(counts, sorted(sites))
    return Details(metrics=metrics, curves=curves)
