"""A received model goes into the script's own module."""

from __future__ import annotations

from typing import Any

import numpy as np
import pytest
import torch

from fedjob.client.weights.memory import Into
from fedjob.tensors.safetensors import Decoder, flatten


def received(tree: Any, memory: Any) -> Any:
    """Return what a script gets of a tree, where `memory` offers tensors to fill."""
    encoder = flatten(tree)
    decoder = Decoder(memory=lambda layout: memory("params", layout))
    decoder.write(encoder.read(0, encoder.layout.size))
    return decoder.tree()


def module() -> torch.nn.Module:
    return torch.nn.Sequential(torch.nn.Linear(2, 3), torch.nn.BatchNorm1d(3))


def into(target: Any, tree: Any) -> dict[str, Any]:
    place = Into(target)
    return place.settle({"params": received(tree, place.memory)})


def test_a_module_is_filled_in_place() -> None:
    own, other = module(), module()
    before = [parameter.data_ptr() for parameter in own.parameters()]
    parts = into(own, other.state_dict())
    assert all(torch.equal(a, b) for a, b in zip(own.state_dict().values(), other.state_dict().values(), strict=True))
    assert [parameter.data_ptr() for parameter in own.parameters()] == before
    assert [parts["params"][name].data_ptr() for name, _ in own.named_parameters()] == before


def test_what_cannot_be_received_in_place_is_copied() -> None:
    own = {"w": torch.zeros(2, 3).t(), "half": torch.zeros(4, dtype=torch.float16)}
    into(own, {"w": torch.ones(3, 2), "half": torch.full((4,), 2.0)})
    assert own["w"].sum() == 6
    assert own["half"].tolist() == [2.0] * 4


def test_a_model_that_does_not_fit_changes_nothing() -> None:
    own = {"a": torch.zeros(2), "b": torch.zeros(3)}
    with pytest.raises(ValueError, match=r"into=…\): 'b' is \[4\] in the received model, \[3\] in yours"):
        into(own, {"a": torch.ones(2), "b": torch.ones(4)})
    with pytest.raises(ValueError, match="the received model has 'c', yours has not"):
        into(own, {"a": torch.ones(2), "c": torch.ones(4)})
    assert own["a"].sum() == 0
    with pytest.raises(TypeError, match="expected a module, its state dict, or"):
        Into(3)


def test_an_optimizer_continues_with_the_received_state() -> None:
    own, other = module(), module()
    adam, theirs = (torch.optim.Adam(m.parameters()) for m in (own, other))
    other(torch.ones(4, 2)).sum().backward()
    theirs.step()
    place = Into((own, adam))
    for _ in range(2):  # the second time, the state is received in place
        encoder = flatten(theirs.state_dict())
        decoder = Decoder(memory=lambda layout: place.memory("optimizer_params", layout))
        decoder.write(encoder.read(0, encoder.layout.size))
        place.settle({"optimizer_params": decoder.tree()})
        place_of = [each["exp_avg"].data_ptr() for each in adam.state.values()]
    assert [each["exp_avg"].data_ptr() for each in adam.state.values()] == place_of
    for mine, expected in zip(adam.state.values(), theirs.state.values(), strict=True):
        assert torch.equal(mine["exp_avg"], expected["exp_avg"])


def test_numbers_and_parameters_are_replaced_too() -> None:
    """A state dict may hold numbers, and parameters that need a gradient."""
    own = {"steps": 0, "rate": np.float32(1), "w": torch.nn.Parameter(torch.zeros(2, 3).t())}
    parts = into(own, {"steps": 3, "rate": np.float32(0.5), "w": torch.ones(3, 2)})
    assert (own["steps"], own["rate"], own["w"].sum().item()) == (3, 0.5, 6.0)
    assert parts["params"]["steps"] == 3
