"""FedDyn: each site minimizes F_k(w) - <g_k, w> + α/2 ‖w - w_t‖², so that local optima meet at the global one.

Acar, Zhao, Matas Navarro, Mattina, Whatmough, Saligrama: Federated Learning Based on Dynamic Regularization,
ICLR 2021, Algorithm 1.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from ..api.v1alpha1.workflows.feddyn import FedDyn
from ..model.correction import LocalRule
from ..model.task_kinds import TRAIN
from ..tensors.tree import Tree
from .aggregation import mean, uniform
from .evaluation import final_evaluation
from .peers import Message, ServerPeers
from .steps import minus, moved, received, with_buffers, with_frozen, zeros
from .updates import SINCE, STEPS, ask_sample, details, state_is_lost, task_kinds

TASK_KINDS = task_kinds(STEPS)


@dataclass(frozen=True)
class State:
    """What a checkpoint holds. h: the mean of the g_k of `sites`, which were all zero in the round `since`."""

    round: int
    h: Tree
    model: Tree
    since: int
    sites: list[str]


def start(model: Tree) -> State:
    """Return the state before the first round."""
    return State(0, zeros(model), model, 0, [])


def local_rule(options: Mapping[str, Any]) -> LocalRule:
    """Return a site's side: g += -g_k + α (w - w_t) in each step, then g_k -= α (w_k - w_t)."""
    alpha = options["alpha"]
    return LocalRule(mu=alpha, next_state=lambda shift, d, _: -shift - alpha * d)


def server(peers: ServerPeers, s: State, w: FedDyn) -> Iterator[State]:
    """Run the server's side; yield a State after each round."""
    o, n = w.options, len(peers.clients)
    for t in range(s.round, w.rounds):
        if s.sites != list(peers.clients):  # at the start, with other sites, or after a lost state
            s = State(t, zeros(s.model), s.model, t, list(peers.clients))
        updates = ask_sample(peers, w, Message(TRAIN.name, t, {"params": s.model}, meta={SINCE: s.since}))
        peers.describe(details(updates, uniform, o))
        average = mean(updates, "params", by=uniform)
        h = moved(s.h, -o.alpha * len(updates) / n, minus(average, received(updates)))  # h - α/N Σ (w_k - w_t)
        precise = moved(average, 1, minus(s.model, received(updates)))  # with the bits that 16-bit sites do not get
        model = with_buffers(with_frozen(moved(precise, -1 / o.alpha, h), s.model, updates), average, o.buffers)
        s = State(t + 1, h, model, s.since, [] if state_is_lost(peers, updates) else s.sites)
        yield s
    yield from final_evaluation(peers, s, w.rounds, w.options)
