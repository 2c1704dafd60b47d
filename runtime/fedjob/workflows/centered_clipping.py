"""Centered clipping: v += mean (D_k - v) min(1, C / ‖D_k - v‖), starting from the previous round's step v.

Karimireddy, He, Jaggi: Learning from History for Byzantine Robust Optimization, ICML 2021, Algorithm 1.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

import numpy as np

from ..api.v1alpha1.workflows.centered_clipping import CenteredClipping, CenteredClippingOptions
from ..tensors.tree import Block, Tree, with_layout
from . import robust
from .aggregation import gram, weighted_sum
from .evaluation import final_evaluation
from .peers import ServerPeers, Train
from .steps import differences, with_buffers, with_frozen, zeros
from .updates import ask_sample, task_kinds

TASK_KINDS = task_kinds()


@dataclass(frozen=True)
class State:
    """What a checkpoint holds. v: the last step, with zeros for buffers."""

    round: int
    model: Tree
    v: Tree


def start(model: Tree) -> State:
    """Return the state before the first round."""
    return State(0, model, zeros(model))


def _weights(products: Block, o: CenteredClippingOptions) -> Block:
    """Return the new step as coefficients of D_1, …, D_N and the previous step."""
    n = len(products) - 1
    b = np.append(np.zeros(n), 1.0)
    for _ in range(o.iterations):
        pulls = o.radius / np.maximum(o.radius, robust.distances(products, b)[:n]) / n
        b = (1 - pulls.sum()) * b + np.append(pulls, 0.0)
    return b


def server(peers: ServerPeers, s: State, w: CenteredClipping) -> Iterator[State]:
    """Run the server's side; yield a State after each round."""
    for t in range(s.round, w.rounds):
        updates = ask_sample(peers, w, Train(round=t, params=s.model))
        nothing = zeros(s.model)
        last = with_buffers(with_layout(s.v, s.model.layout), nothing)  # an older run has stepped more of them
        d = [*differences(updates), last]
        products = gram(d)
        b = _weights(products, w.options)
        peers.describe(robust.details(updates, products, b))
        v = with_buffers(with_frozen(weighted_sum(d, b), nothing, updates), nothing, w.options.buffers)
        s = State(t + 1, robust.next_model(s.model, v, robust.median(updates, s.model), w.options.buffers), v)
        yield s
    yield from final_evaluation(peers, s, w.rounds, w.options)
