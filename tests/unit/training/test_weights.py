"""Which tensors of a module travel."""

from __future__ import annotations

import random
from typing import Any

import numpy as np
import pytest
import torch

from fedjob.training import random_state, weights


class Tied(torch.nn.Module):
    """An embedding whose weight is also that of the head, a BatchNorm, and a buffer that is not saved."""

    def __init__(self) -> None:
        super().__init__()
        self.embedding, self.norm = torch.nn.Embedding(5, 3), torch.nn.BatchNorm1d(3)
        self.head = torch.nn.Linear(3, 5, bias=False)
        self.head.weight = self.embedding.weight
        self.register_buffer("mask", torch.ones(2), persistent=False)


NORM = {"norm.weight", "norm.bias", "norm.running_mean", "norm.running_var", "norm.num_batches_tracked"}


def test_a_tied_weight_travels_once_and_a_buffer_if_it_is_saved() -> None:
    module = Tied()
    assert weights.offered(module).keys() == {"embedding.weight", *NORM}
    assert weights.all_of(module).keys() == {"embedding.weight", "head.weight", *NORM}
    assert weights.size(module) == 4 * (15 + 3 + 3 + 3 + 3) + 8


def test_frozen_layers_stay_except_for_statistics_that_training_changes() -> None:
    module = torch.nn.Sequential(torch.nn.BatchNorm1d(3), torch.nn.Linear(3, 2)).requires_grad_(False)
    with pytest.raises(ValueError, match="no trainable parameter"):
        weights.offered(module)
    module[1].requires_grad_(True)
    assert "0.running_mean" in weights.offered(module)
    module[0].track_running_stats = False
    assert weights.offered(module).keys() == {"1.weight", "1.bias"}


def test_offered_tensors_share_the_memory_of_the_module() -> None:
    module = torch.nn.Linear(2, 2)
    for found in (weights.offered(module), weights.all_of(module)):
        found["weight"].fill_(7.0)
        assert module.weight.tolist() == [[7.0, 7.0], [7.0, 7.0]]
        module.weight.data.zero_()


@pytest.mark.nightly
def test_a_compiled_module_has_the_names_of_the_plain_one() -> None:
    plain = torch.nn.Linear(2, 2)
    compiled: Any = torch.compile(plain)
    assert any("_orig_mod" in name for name, _ in compiled.named_parameters())
    assert weights.offered(compiled).keys() == weights.all_of(compiled).keys() == plain.state_dict().keys()


def test_a_trainable_tensor_that_the_global_model_lacks_is_named() -> None:
    module = torch.nn.Linear(2, 2)
    weights.check(module, {"weight": (2, 2)}, ["*", "!bias"])
    with pytest.raises(ValueError, match="1 trainable tensors are not in the global model, such as bias"):
        weights.check(module, {"weight": (2, 2)}, [])


@pytest.mark.parametrize(("name", "here"), [("bias", r"\[2\]"), ("more", "missing")])
def test_a_tensor_of_the_global_model_that_does_not_fit_is_named(name: str, here: str) -> None:
    with pytest.raises(ValueError, match=rf"{name} is \[1\] in the global model, {here} here"):
        weights.check(torch.nn.Linear(2, 2), {name: (1,)}, [])


def test_nothing_that_a_block_draws_changes_what_follows() -> None:
    def drawn() -> tuple[float, float, float]:
        return random.random(), float(np.random.random()), float(torch.rand(()))

    state = random_state.read()
    wanted = drawn()
    random_state.write(state)
    with random_state.preserved():
        assert drawn() == wanted
        drawn()
    assert drawn() == wanted
