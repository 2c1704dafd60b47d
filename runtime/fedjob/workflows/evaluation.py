"""The final evaluation, with which every workflow that trains a model may end."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import Any

from ..api.v1alpha1.workflow import Options
from .peers import Evaluate, Peers


def final_evaluation[S: Any](peers: Peers, s: S, rounds: int, options: Options) -> Iterator[S]:
    """Let every site evaluate the model, unless the job does not ask for it or it is done; yield the state after it."""
    if options.evaluate and s.round == rounds:
        peers.ask_all(peers.clients, Evaluate(round=rounds, params=s.model), quorum=0).all()  # it cannot fail the job
        yield replace(s, round=rounds + 1)
