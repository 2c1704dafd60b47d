"""Swarm learning: federated averaging, where a site that is elected in each round takes the mean.

Warnat-Herresthal et al.: Swarm Learning for decentralized and confidential clinical machine learning, Nature 594,
2021, Methods. The job's server takes the place of the blockchain: it names the leader and records a digest.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from functools import partial

from ...api.result import Absence
from ...api.v1alpha1.workflows.cross_site import PeerCrossSiteEvaluation
from ...api.v1alpha1.workflows.swarm import Swarm
from ...errors import JobFailed
from ...model.held import MODEL, Held
from ...model.task_kinds import TRAIN
from ...telemetry.records import Details
from .. import aggregation
from ..peers import Message, ServerPeers
from ..sampling import rank, sample
from . import holding, leader
from .holding import by_site, replicated

State = holding.State
TASK_KINDS = holding.task_kinds(leader.LEAD)
start, gather, holder = holding.start, holding.gather, leader.holder
Averaging = Swarm | PeerCrossSiteEvaluation
_TURNS = 3  # of each site as the leader of one round


def server(peers: ServerPeers, s: State, w: Swarm) -> Iterator[State]:
    """Yield a State after each round, and after the final evaluation if any."""
    for s in rounds(peers, s, w):  # noqa: B020
        yield s
    yield from holding.ending(peers, s, w, gather(peers, s, w, s.round))


def rounds(peers: ServerPeers, s: State, w: Averaging) -> Iterator[State]:
    """Yield a State after each round."""
    for t in range(s.round, w.rounds):
        chosen = sample(peers.clients, w.clients_per_round, w.seed, t)
        train = Message(TRAIN.name, t, held=holding.at_sites(peers, s, w))
        updates = by_site(peers.ask_all(chosen, train, quorum=w.quorum or 1, close=w.close).all())
        s = State(t + 1, {MODEL: _mean(peers, w, train, updates)})
        yield (s := gather(peers, s, w, t) if peers.pausing else s)


def _mean(peers: ServerPeers, w: Averaging, train: Message, updates: dict[str, Message]) -> Held:
    """Elect leaders until enough sites hold the mean of the updates. Raises JobFailed."""
    t, by = train.round, aggregation.WEIGHTINGS[w.options.weighting]
    ranked, model = rank(list(updates), w.seed, t), train.held[MODEL].at(*train.held[MODEL].holders, *updates)
    secured = partial(replicated, peers, t, sites=ranked, count=w.options.replicas)
    refused: dict[str, Absence] = {}
    for term, site in enumerate(leaders := ranked * _TURNS):
        if site in updates and (copied := secured({MODEL: updates[site].held[MODEL]})):  # it must outlive its leader
            updates[site] = replace(updates[site], held=copied)
        last = term == len(leaders) - 1  # then the job's policy says how long to wait
        for led in peers.ask_all([site], leader.Lead(model, list(updates.values()), by), quorum=int(last)).all():
            left_out = leader.refusals(led, updates)
            lost = [name for name, why in left_out.items() if why.reason == leader.LOST and name not in refused]
            for name, why in left_out.items():
                peers.refuse(name, why)
                del updates[name]
            again = holding.ask_each(peers, dict.fromkeys(lost, replace(train, held={MODEL: model})))
            updates, refused = updates | again, refused | left_out
            leader.check_quorum(peers, t, updates, {n: refused[n] for n in refused.keys() - updates}, w.quorum or 1)
            if not again and MODEL in led.held and (mean := secured({MODEL: led.held[MODEL]})):
                peers.describe(Details(leader=site, term=term, weights=aggregation.shares(updates.values(), by)))
                return mean[MODEL]
    raise JobFailed("QuorumNotMet", f"round {t + 1}: none of {len(leaders)} leaders delivered the mean")
