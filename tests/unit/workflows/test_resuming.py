"""A workflow goes on from its checkpoint, and repeats no round before it."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace

import pytest

from fedjob.algorithms import WORKFLOWS
from fedjob.model.held import MODEL, Held
from fedjob.tensors.tree import in_memory
from fedjob.workflows.decentralized import holding
from harness.quadratics import START, workflow


@pytest.mark.parametrize(
    "name", sorted(WORKFLOWS.keys() - {"Statistics", "BoostedTrees", "Regression"})
)  # no option evaluate
def test_nothing_is_left_to_do_after_the_final_evaluation(name: str) -> None:
    module = WORKFLOWS[name]
    state = replace(module.start(in_memory(START)), round=3)
    if isinstance(state, holding.State):
        state = replace(state, held={MODEL: Held("0" * 64, 8)})
    unable_to_ask = SimpleNamespace(clients=("a", "b"), cancel_in_flight=lambda _: None)
    assert not list(module.server(unable_to_ask, state, workflow(name, 2, evaluate=True)))
