"""SCAFFOLD: control variates turn each site's gradient towards that of all sites.

Karimireddy, Kale, Mohri, Reddi, Stich, Suresh: SCAFFOLD: Stochastic Controlled Averaging for Federated Learning,
ICML 2020, Algorithm 1 with option II. Sites do not send Δc_i = -c - (y_i - x) / (K η): the server computes it.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from ..api.v1alpha1.workflows.scaffold import Scaffold
from ..model.correction import LocalRule
from ..model.task_kinds import CONTROL, TRAIN
from ..tensors.tree import Tree
from .aggregation import mean, uniform
from .evaluation import final_evaluation
from .peers import Message, ServerPeers
from .steps import minus, moved, received, with_buffers, zeros
from .updates import SINCE, TOTAL_RATE, ask_sample, details, moving, state_is_lost, task_kinds, total_rate

TASK_KINDS = task_kinds(TOTAL_RATE)


@dataclass(frozen=True)
class State:
    """What a checkpoint holds. c: the mean of the c_i of `sites`, which were all zero in the round `since`."""

    round: int
    model: Tree
    c: Tree
    since: int
    sites: list[str]


def start(model: Tree) -> State:
    """Return the state before the first round."""
    return State(0, model, zeros(model), 0, [])


def local_rule(_: Mapping[str, Any]) -> LocalRule:
    """Return a site's side: g += c - c_i in each step, then c_i⁺ = c_i - c - (y_i - x) / (K η)."""
    return LocalRule(needs_rate=True, next_state=lambda shift, dy, rate: -shift - dy / rate)


def _per_rate(update: Message) -> float:
    return 1 / total_rate(update)


def server(peers: ServerPeers, s: State, w: Scaffold) -> Iterator[State]:
    """Run the server's side; yield a State after each round."""
    o, n = w.options, len(peers.clients)
    for t in range(s.round, w.rounds):
        if s.sites != list(peers.clients):  # at the start, with other sites, or after a lost state
            s = State(t, s.model, zeros(s.model), t, list(peers.clients))
        task = Message(TRAIN.name, t, {"params": s.model, CONTROL: s.c}, meta={SINCE: s.since})
        updates = ask_sample(peers, w, task)
        peers.describe(details(updates, uniform, o))
        x, y = received(updates), mean(updates, "params", by=uniform)
        model = with_buffers(moved(s.model, o.server_learning_rate, minus(y, x)), y, o.buffers)
        c = s.c
        if told := moving(updates):  # c + Σ Δc_i / N = c - |S|/N c - Σ (y_i - x) / (K_i η N)
            dy = minus(mean(told, "params", by=_per_rate), x)
            c = moved(moved(c, -len(told) / n, c), -sum(map(_per_rate, told)) / n, dy)
        s = State(t + 1, model, c, s.since, [] if state_is_lost(peers, updates) else s.sites)
        yield s
    yield from final_evaluation(peers, s, w.rounds, w.options)
