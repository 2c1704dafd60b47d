"""Cyclic weight transfer: one model visits the sites in turn, through the server.

Chang et al.: Distributed deep learning networks among institutions for medical imaging, JAMIA 25(8), 2018.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator

from ..api.v1alpha1.workflows.cyclic import Cyclic, PeerCyclic
from ..model.task_kinds import EVALUATE, TRAIN, table
from ..telemetry.records import Details
from . import fedavg
from .evaluation import final_evaluation
from .peers import ServerPeers, Train
from .sampling import rank, sample

State = fedavg.State
start = fedavg.start
TASK_KINDS = table(TRAIN, EVALUATE)


def server(peers: ServerPeers, s: State, w: Cyclic) -> Iterator[State]:
    """Yield a State after each cycle, and after the final evaluation if any."""
    for t in range(s.round, w.rounds):
        model, optimizer, visited = s.model, s.optimizer, list[str]()
        for site, needed in turns(peers, w, t, visited):
            task = Train(round=t, params=model, optimizer_params=optimizer)
            for update in peers.ask_all([site], task, quorum=needed).all():  # a site without one is skipped
                model, optimizer = update.parts["params"], update.parts.get("optimizer_params")
                visited.append(site)
        peers.describe(Details(order=tuple(visited)))
        s = State(t + 1, model, optimizer)
        yield s
    yield from final_evaluation(peers, s, w.rounds, w.options)


def order(peers: ServerPeers, w: Cyclic | PeerCyclic, t: int) -> list[str]:
    """Return the sites of a cycle in their order."""
    chosen = sample(peers.clients, w.clients_per_round, w.seed, t)
    return rank(chosen, w.seed, t) if w.options.order == "Random" else chosen


def turns(peers: ServerPeers, w: Cyclic | PeerCyclic, t: int, visited: Collection[str]) -> Iterator[tuple[str, int]]:
    """Yield each site of a cycle, with 1 if the cycle needs its update and else 0. visited: the caller adds to it."""
    left = order(peers, w, t)
    while left:
        site = left.pop(0)
        yield site, int(site in peers.required or len(visited) + len(left) < (w.quorum or 1))
