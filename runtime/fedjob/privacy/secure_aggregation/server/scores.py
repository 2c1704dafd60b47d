"""Pooled evaluation under secure aggregation: the server gets only the sum of the sites' counts.  PURE"""

from __future__ import annotations

import math
from collections.abc import Sequence

from ....base.text.absences import grouped
from ....base.text.formatting import names_text
from ....model.score_counts import COUNT_BYTES, MASKED
from ....telemetry import scores
from ....telemetry.records import Details
from ....workflows.peers import Message, ServerPeers
from ....workflows.pooled_evaluation import describe_counts
from .. import secure_sum
from ..tasks import COUNTS, SCORES


def pool_masked_scores(peers: ServerPeers, results: Sequence[Message]) -> Details | str:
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
        return f"{needs} ({grouped((each.site, each) for each in missing)})"
    total = secure_sum.total([each.parts[COUNTS] for each in uploads])
    if total is None or (total >> 8 * COUNT_BYTES).any():
        return "the masks of the scores do not cancel"
    return describe_counts(total.reshape(scores.SHAPE), peers.clients)
