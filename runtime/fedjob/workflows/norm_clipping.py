"""Norm clipping at the server: w += mean D_k min(1, C / ‖D_k‖).

Sun, Kairouz, Suresh, McMahan: Can You Really Backdoor Federated Learning?, 2019.
"""

from __future__ import annotations

from collections.abc import Iterator

from ..api.v1alpha1.workflows.norm_clipping import NormClipping
from ..telemetry.records import Details
from . import fedavg, robust
from .aggregation import weighted_sum
from .evaluation import final_evaluation
from .peers import ServerPeers, Train
from .steps import differences, drift
from .updates import ask_sample, task_kinds

State = fedavg.State
start = fedavg.start
TASK_KINDS = task_kinds()


def server(peers: ServerPeers, s: State, w: NormClipping) -> Iterator[State]:
    """Run the server's side; yield a State after each round."""
    radius = w.options.radius
    for t in range(s.round, w.rounds):
        updates = ask_sample(peers, w, Train(round=t, params=s.model))
        norms = drift(updates)
        b = {site: radius / max(radius, norm) / len(updates) for site, norm in norms.items()}
        peers.describe(Details(weights=b, drift=norms))
        step = weighted_sum(differences(updates), b.values())
        s = State(t + 1, robust.next_model(s.model, step, robust.median(updates, s.model)))
        yield s
    yield from final_evaluation(peers, s, w.rounds, w.options)
