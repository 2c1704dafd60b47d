"""Cyclic weight transfer from site to site: see `cyclic`, whose bytes it gives."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

from ...api.result import Absence
from ...api.v1alpha1.workflows.cyclic import PeerCyclic
from ...model.held import MODEL, Held
from ...model.task_kinds import TRAIN
from ...telemetry.records import Details
from ..cyclic import order, turns
from ..peers import Message, ServerPeers
from . import holding, leader
from .holding import by_site, replicated

State = holding.State
TASK_KINDS = holding.task_kinds(leader.LEAD)
start, gather, holder = holding.start, holding.gather, leader.holder


def server(peers: ServerPeers, s: State, w: PeerCyclic) -> Iterator[State]:
    """Yield a State after each cycle, and after the final evaluation if any."""
    for t in range(s.round, w.rounds):
        model, visited, refused = holding.at_sites(peers, s, w)[MODEL], list[str](), dict[str, Absence]()
        for site, needed in turns(peers, w, t, visited):
            visit = partial(_visit, peers, w, Message(TRAIN.name, t, held={MODEL: model}), site, needed)
            found = visit()
            if isinstance(found, Absence) and found.reason == leader.LOST:
                found = visit() or found  # a new pod trains again
            if isinstance(found, Held):
                model = found
                visited.append(site)
            elif found:
                refused[site] = found
        leader.check_quorum(peers, t, visited, refused, w.quorum or 1)
        peers.describe(Details(order=tuple(visited)))
        s = State(t + 1, {MODEL: model})
        yield (s := gather(peers, s, w, t) if peers.pausing else s)
    yield from holding.ending(peers, s, w, gather(peers, s, w, s.round))


def _visit(peers: ServerPeers, w: PeerCyclic, train: Message, site: str, needed: int) -> Held | Absence | None:
    """Return the model after a site's training once the next site has it too, or why it is refused; None if skipped."""
    updates = by_site(peers.ask_all([site], train, quorum=needed).all())
    made, refused = leader.applied(peers, {site: train.held[MODEL]}, updates)
    if not made:
        return refused.get(site)
    if safe := replicated(peers, train.round, made, order(peers, w, train.round), w.options.replicas):
        return safe[site]
    peers.refuse(site, leader.LOST_WITH_SITE)
    return leader.LOST_WITH_SITE
