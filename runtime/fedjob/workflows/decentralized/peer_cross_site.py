"""Cross-site evaluation in which sites download each other's models: see `cross_site`, whose matrix it gives.

The rounds before it are those of Swarm, since a site's last update may be the very model that it submits.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from ...api.v1alpha1.workflows.cross_site import PeerCrossSiteEvaluation
from ...model.held import MODEL, SUBMITTED
from ...model.task_kinds import EVALUATE, SUBMIT
from ...telemetry.records import Details
from .. import cross_site
from ..peers import Message, ServerPeers
from . import holding, leader, swarm
from .holding import replicated

State = holding.State
TASK_KINDS = holding.task_kinds(leader.LEAD, replace(SUBMIT, returns=(), needs=(), holds=True))
start, holder = holding.start, leader.holder


def gather(peers: ServerPeers, s: State, w: PeerCrossSiteEvaluation, t: int) -> State:
    """See `holding.gather`. Without rounds, the global model is one that a site has offered, and may be its own."""
    return holding.gather(peers, s, w, t) if w.rounds else s


def server(peers: ServerPeers, s: State, w: PeerCrossSiteEvaluation) -> Iterator[State]:
    """Yield a State after each round of Swarm, and after the evaluation."""
    for s in swarm.rounds(peers, s, w):  # noqa: B020
        yield s
    if s.round != w.rounds:
        return
    s, t = gather(peers, s, w, s.round), s.round
    model = holding.at_sites(peers, s, w)[MODEL]

    def evaluate(submitted: Message) -> Message:
        own = {SUBMITTED: submitted.held[MODEL]}
        return Message(EVALUATE.name, t, held={MODEL: model, **own, **replicated(peers, t, own, peers.clients, copies)})

    copies, submit = w.options.replicas, Message(SUBMIT.name, t, meta=cross_site.SUBMIT_META, held={MODEL: model})
    peers.describe(
        Details(matrix=cross_site.matrix(peers, submit, evaluate, Message(EVALUATE.name, t, held={MODEL: model})))
    )
    yield replace(s, round=t + 1)
