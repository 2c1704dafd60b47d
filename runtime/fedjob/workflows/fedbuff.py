"""Buffered asynchronous aggregation.

Nguyen, Malik, Zhan, Yousefpour, Rabbat, Malek, Huba: Federated Learning with Buffered Asynchronous Aggregation,
AISTATS 2022, Algorithm 1, with the paper's weights for staleness. Unlike there, a site waits until its update is in
a model, so that no site is twice in a buffer.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import partial

import numpy as np

from ..api.v1alpha1.workflow import least_results
from ..api.v1alpha1.workflows.fedbuff import FedBuff
from ..model.task_kinds import EVALUATE, TRAIN, table
from ..telemetry.records import Details
from ..tensors.tree import Block, Tree
from .aggregation import mean, uniform, weighted_mean
from .evaluation import final_evaluation
from .lazy import combine
from .peers import Buffering, ServerPeers, Train
from .sampling import rank
from .steps import moved, with_buffers
from .user_peers import log_unused_optimizer_params

TASK_KINDS = table(TRAIN, EVALUATE)


@dataclass(frozen=True)
class State:
    """round: version of the model. in_flight: site -> version whose update no round has taken yet."""

    round: int
    model: Tree
    in_flight: Mapping[str, int]


def start(model: Tree) -> State:
    """Return the state before the first round."""
    return State(0, model, {})


def server(peers: ServerPeers, s: State, w: FedBuff) -> Iterator[State]:
    """Run the server's side of Algorithm 1: w_{t+1} = w_t + η/K Σ s(τ_k) Δ_k over the first K updates."""
    o, k = w.options, least_results(w, len(peers.clients), 0)
    rule = Buffering(k, w.clients_per_round or len(peers.clients), o.max_staleness)
    for t in range(s.round, w.rounds):
        buffer = peers.fill_buffer(rank(peers.clients, w.seed, t), Train(round=t, params=s.model), s.in_flight, rule)
        if t == 0 and any("optimizer_params" in u.parts for u in buffer.updates):
            log_unused_optimizer_params("FedBuff")
        staleness = {u.sender: t - u.round for u in buffer.updates}  # τ_k
        rates = {site: o.learning_rate / (1 + tau) ** o.staleness_exponent for site, tau in staleness.items()}
        excess = [
            combine(partial(_excess, rates[u.sender]), u.parts["params"], buffer.models[u.round], s.model)
            for u in buffer.updates
        ]  # w_k - (w_t + η s(τ_k) Δ_k)
        average = mean(buffer.updates, "params", by=uniform)
        model = with_buffers(moved(average, -1, weighted_mean(excess, [1 / k] * k)), average, o.buffers)
        peers.describe(Details(weights={site: rate / k for site, rate in rates.items()}, staleness=staleness))
        s = State(t + 1, model, buffer.in_flight)
        yield s
    peers.cancel_in_flight(s.round)
    yield from final_evaluation(peers, s, w.rounds, o)


def _excess(rate: float, trained: Block, received: Block, model: Block) -> Block:
    """Return trained - (model + rate (trained - received)): exactly 0 for a fresh update and a rate of 1, as in FedAvg."""
    with np.errstate(invalid="ignore"):  # constants such as a mask of -inf have no difference
        excess: Block = np.where(np.isfinite(model), (received - model) + (1 - rate) * (trained - received), 0)
        return excess
