"""After `receive(into=x)` or `fedjob.load(x, …)`, x holds the global model, or the call has raised."""
# ruff: noqa: D101, D102

import collections
import sys
import types

import numpy as np
import pytest
import torch

import fedjob
from fedjob.client.weights.memory import Into
from fedjob.tensors.safetensors import Decoder, flatten
from fedjob.transport.objects.tensor_file import write_values

Pair = collections.namedtuple("Pair", "weight bias")


def receive(target, tree, **options):
    into, encoder = Into(target, **options), flatten(tree)
    decoder = Decoder(memory=lambda layout: into.memory("params", layout))
    decoder.write(encoder.read(0, encoder.layout.size))
    return into.settle({"params": decoder.tree()})["params"]


@pytest.fixture(params=["receive", "load"])
def fill(request, tmp_path):
    def load(target, tree):
        write_values(tmp_path / "model.safetensors", tree)
        fedjob.load(target, tmp_path)

    return receive if request.param == "receive" else load


def linear():
    return torch.nn.Linear(2, 2)


class Fused(torch.nn.Linear):
    """Saves its bias as a further column of the weight."""

    def __init__(self):
        super().__init__(2, 2)
        self.register_state_dict_post_hook(self.join)
        self.register_load_state_dict_pre_hook(self.split)

    @staticmethod
    def join(_, state, *__):
        state["both"] = torch.cat([state.pop("weight"), state.pop("bias")[:, None]], dim=1)

    @staticmethod
    def split(_, state, *__):
        both = state.pop("both")
        state.update(weight=both[:, :2], bias=both[:, 2])


class Cloning(torch.nn.Linear):
    def state_dict(self, **options):
        return {name: each.clone() for name, each in super().state_dict(**options).items()}


class Widening(torch.nn.Linear):
    def state_dict(self, **options):
        return {name: each.float() for name, each in super().state_dict(**options).items()}


class Averaging(torch.nn.Linear):
    """Saves a moving average in place of its weight: lasting memory, but not that which it computes with."""

    def __init__(self):
        super().__init__(2, 2)
        self.average = self.weight.detach().clone()

    def state_dict(self, **options):
        return {**super().state_dict(**options), "weight": self.average}

    def load_state_dict(self, state):
        self.average.copy_(state["weight"])
        return super().load_state_dict(state)


class Caching(torch.nn.Linear):
    """Computes with a tensor that it derives when it is loaded."""

    def __init__(self):
        super().__init__(2, 2)
        self.derive(self)
        self.register_load_state_dict_post_hook(self.derive)

    @staticmethod
    def derive(layer, *_):
        layer.doubled = 2 * layer.weight.detach()

    def forward(self, x):
        return x @ self.doubled


MODULES = {
    "hooks": Fused,
    "copies": lambda: Cloning(2, 2),
    "casts": lambda: Widening(2, 2, dtype=torch.bfloat16),
    "other memory": Averaging,
    "derived tensor": Caching,
    "parametrized": lambda: torch.nn.utils.parametrizations.weight_norm(linear()),
    "spectral norm": lambda: torch.nn.utils.spectral_norm(linear()).eval(),
}


@pytest.mark.parametrize("kind", MODULES)
def test_a_module_computes_as_the_one_that_was_sent(fill, kind):
    torch.manual_seed(0)
    own, other = MODULES[kind](), MODULES[kind]()
    fill(own, other.state_dict())
    x = torch.ones(1, 2, dtype=own.bias.dtype)
    assert torch.equal(own(x), other(x))


def test_rounding_to_the_modules_dtype_is_no_error(fill):
    own = MODULES["casts"]()
    fill(own, {"weight": torch.full((2, 2), 1.001), "bias": torch.zeros(2)})
    assert own.weight.tolist() == [[1, 1], [1, 1]]


def test_a_module_that_does_not_load_what_it_saves_is_rejected(fill):
    own = linear()
    own.register_state_dict_post_hook(Fused.join)
    with pytest.raises(ValueError, match=r"'both' does not have the global model's values.*load_state_dict"):
        fill(own, {"both": torch.full((2, 3), 5.0)})


def test_a_module_that_changes_what_it_loads_is_rejected(fill):
    def clamp(layer, _):
        layer.weight.data.clamp_(-1, 1)

    own = linear()
    own.register_load_state_dict_post_hook(clamp)
    with pytest.raises(ValueError, match="'weight' does not have the global model's values"):
        fill(own, {"weight": torch.full((2, 2), 5.0), "bias": torch.zeros(2)})


def test_an_ordinary_module_is_neither_loaded_nor_compared(monkeypatch):
    own, other = (torch.nn.Sequential(linear(), torch.nn.BatchNorm1d(2)) for _ in range(2))
    for name in ("are_close", "checksum", "write"):
        monkeypatch.delattr(f"fedjob.client.weights.leaves.{name}")
    receive(own, other.state_dict())
    assert torch.equal(own[0].weight, other[0].weight)


@pytest.mark.parametrize("zeros", [np.zeros, torch.zeros])
def test_nested_containers_are_filled_in_place(fill, zeros):
    def tree(make):
        return {"encoder": [make(2), (make(3), make(1))], 7: Pair(make(2), make(2)), "name": "net"}

    own, values = tree(zeros), iter(range(1, 6))
    inner = own["encoder"][1][0]
    fill(own, tree(lambda size: np.full(size, next(values), np.float32)))
    assert own["encoder"][1][0] is inner
    assert [each[0] for each in (own["encoder"][0], *own["encoder"][1], *own[7])] == [1, 2, 3, 4, 5]


def test_a_tuple_of_two_arrays_is_no_model_with_an_optimizer():
    own = np.zeros(2), np.zeros(2)
    params = receive(own, (np.ones(2), np.full(2, 2.0)))
    assert (own[0][0], own[1][0]) == (1, 2)
    assert params[1] is own[1]


def test_arrays_are_loaded_from_a_file_of_torch_without_torch(tmp_path, monkeypatch):
    write_values(tmp_path / "model.safetensors", [torch.full((2,), at, dtype=torch.bfloat16) for at in range(12)])
    monkeypatch.setitem(sys.modules, "torch", None)
    own = [np.zeros(2, np.float32) for _ in range(12)]
    fedjob.load(own, tmp_path)
    assert [each[0] for each in own] == list(range(12))


def test_a_list_with_more_arrays_than_the_file_is_not_loaded(tmp_path):
    write_values(tmp_path / "model.safetensors", [np.ones(2)])
    own = [np.zeros(2), np.zeros(2)]
    with pytest.raises(ValueError, match="lacks 1 tensors of the model, such as 1"):
        fedjob.load(own, tmp_path)
    fedjob.load(own, tmp_path, include=["0"])
    assert own[0][0] == 1


class Copying(dict):
    def items(self):
        return [(key, value.copy()) for key, value in super().items()]


def overlapping_views():
    matrix = torch.zeros(2, 2)
    return {"w": matrix[0], "v": matrix[:, 0]}


UNFIT = {
    "an expanded view": lambda: {"w": torch.zeros(1).expand(2), "v": torch.zeros(2)},
    "meta device": lambda: {"w": torch.zeros(2, device="meta"), "v": torch.zeros(2)},
    "read-only": lambda: {"w": np.frombuffer(bytes(16)), "v": np.zeros(2)},
    "mappingproxy that holds it": lambda: types.MappingProxyType({"w": [0.0, 0.0], "v": np.zeros(2)}),
    "dtype cannot hold": lambda: {"w": torch.zeros(2, dtype=torch.int64), "v": torch.zeros(2)},
    "returns copies": lambda: Copying(w=np.zeros(2), v=np.zeros(2)),
    "overlaps": overlapping_views,
    "are one tensor in your model": lambda: dict.fromkeys("wv", torch.zeros(2)),
}


@pytest.mark.parametrize("cause", UNFIT)
def test_what_cannot_hold_the_model_is_rejected(fill, cause):
    with pytest.raises(ValueError, match=cause):
        fill(UNFIT[cause](), {"w": np.full(2, 0.5), "v": np.full(2, 1.5)})


def test_views_of_one_matrix_are_filled(fill):
    matrix = torch.zeros(2, 2)
    expected = torch.arange(4.0).view(2, 2)
    fill({"left": matrix[:, 0], "all": matrix, "transposed": matrix.t()}, {
        "left": expected[:, 0].clone(), "all": expected, "transposed": expected.t().contiguous()
    })  # fmt: skip
    assert torch.equal(matrix, expected)


def test_under_noise_a_tied_tensor_takes_its_last_values():
    own = dict.fromkeys("wv", torch.zeros(2))
    receive(own, {"w": torch.ones(2), "v": torch.full((2,), 2.0)}, ties_may_differ=True)
    assert own["w"].tolist() == [2, 2]
