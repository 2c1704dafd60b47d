"""Pooled evaluation at the server: the metrics of the scores that sites have added to their results.  PURE"""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence

from ..model.score_counts import COUNT_BYTES, MASKED, unpacked
from ..model.task_kinds import TaskKind
from ..telemetry import scores
from ..telemetry.records import Details
from ..text.absences import grouped
from ..text.formatting import names_text
from . import secure_sum
from .peers import Message, ServerPeers

__all__ = ["pooled"]  # for Custom workflows

COUNTS = "counts"  # the part of a result
SCORES = TaskKind("Scores", returns=(COUNTS,), needs=(COUNTS,), aside=True)
NOT_POOLED = "NotPooled"


def pooled(results: Iterable[Message]) -> Details:
    """Return the `metrics` and `curves` of all rows that sites have passed to `fedjob.add_scores`.

    results: that score the same model. Without rows of both labels, there are neither.
    """
    total, sites = scores.counts([], []), []
    for result in results:
        if (counts := unpacked(result.scores)) is not None:
            total += counts
            sites.append(result.sender)
    return _details(total, sites)


def of_round(peers: ServerPeers, results: Sequence[Message], *, masked: bool) -> Details:
    """Return what `pooled` does, also under masks, and warn if that is nothing. results: some have scores."""
    details = _under_masks(peers, results) if masked else pooled(results)
    if isinstance(details, Details) and details.curves:
        return details
    why = details if isinstance(details, str) else "the scored rows do not have both labels"
    peers.warn(NOT_POOLED, f"a round has no pooled metrics: {why}")
    return Details()


def _under_masks(peers: ServerPeers, results: Sequence[Message]) -> Details | str:
    """Ask for the masked counts; return the metrics of their sum, or why there is none.

    A site has the same labels in every round, so a sum without it would reveal them by subtraction.
    """
    needs = "under secure aggregation they need the scores of every site"
    keys = {each.sender: each.scores.removeprefix(MASKED) for each in results if each.scores.startswith(MASKED)}
    if len(keys) < len(peers.clients):
        without = [each.sender for each in results if each.sender not in keys]
        return needs + (f", and {names_text(without)} sent none" if without else ", and not all took part")
    roster, encoding = secure_sum.roster_part(keys), secure_sum.encoding(math.prod(scores.SHAPE))
    task = Message(SCORES.name, results[0].round, {secure_sum.ROSTER: roster}, encodings={COUNTS: encoding})
    uploads = peers.ask_all(peers.clients, task, quorum=0).all()
    if missing := peers.missing():
        return f"{needs} ({grouped((each.site, f'{each.reason}: {each.message}') for each in missing)})"
    total = secure_sum.total([each.parts[COUNTS] for each in uploads])
    if total is None or (total >> 8 * COUNT_BYTES).any():
        return "the masks of the scores do not cancel"
    return _details(total.reshape(scores.SHAPE), peers.clients)


def _details(counts: scores.Counts, sites: Sequence[str]) -> Details:
    metrics, curves = scores.pooled(counts, sorted(sites))
    return Details(metrics=metrics, curves=curves)
