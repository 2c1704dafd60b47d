"""Which optimizers pull the weights back, and how their state moves between devices."""
# ruff: noqa: D101, D102

from types import SimpleNamespace

import pytest
import torch

from fedjob.training import placement
from fedjob.training.optimizer_probe import Finding, examine
from fedjob.training.optimizer_state import Optimization
from fedjob.training.unsent import UnsentTensors
from harness.optimizers import Lookahead, Masters, MastersInGroups, ScheduleFree

QUICK = ("SGD", "AdamW", "ASGD")
# The others need sparse gradients, or a loss that depends on the weights.
OF_TORCH = [
    name for name in torch.optim.__all__ if name[0].isupper() and name not in ("Optimizer", "SparseAdam", "LBFGS")
]


class Clamping(torch.optim.SGD):
    def step(self, closure=None):
        super().step(closure)
        for weight in self.param_groups[0]["params"]:
            weight.data.clamp_(-0.01, 0.01)


class Compensated(torch.optim.SGD):
    """Carries the rounding error of each step to the next (Kahan summation)."""

    def step(self):
        for weight in (each for each in self.param_groups[0]["params"] if each.grad is not None):
            error = self.state[weight].setdefault("error", torch.zeros_like(weight))
            before = weight.detach().clone()
            weight.data.add_(error.sub_(weight.grad, alpha=self.param_groups[0]["lr"]))
            error.add_(before - weight.data)


class InNumPy(torch.optim.SGD):
    def step(self):
        for weight in self.param_groups[0]["params"]:
            values = self.state[weight].setdefault("values", weight.detach().numpy().copy())
            values -= self.param_groups[0]["lr"] * weight.grad.numpy()
            weight.data.copy_(torch.from_numpy(values))


class FromStart(torch.optim.SGD):
    """Adds the sum of all steps to the first weights. The steps start too small to show, as in D-Adaptation."""

    def step(self):
        for weight in self.param_groups[0]["params"]:
            start = self.state[weight].setdefault("start", weight.detach().clone())
            total = self.state[weight].setdefault("total", torch.zeros_like(weight))
            weight.data.copy_(start - total.add_(weight.grad, alpha=1e-9))


class OnMasters(torch.optim.SGD):
    """Its parameter groups hold the copies, and not the weights."""

    def __init__(self, parameters):
        self.weights = list(parameters)
        super().__init__([each.detach().double() for each in self.weights], 0.1)

    def step(self):
        for weight, master in zip(self.weights, self.param_groups[0]["params"], strict=True):
            weight.data.copy_(master.sub_(weight.grad, alpha=self.param_groups[0]["lr"]))


class OnlyInTraining(Masters):
    def update(self, group):
        assert self.is_training()
        super().update(group)


def module(dtype=torch.float32):
    torch.manual_seed(0)
    return torch.nn.Sequential(torch.nn.Linear(3, 3, dtype=dtype), torch.nn.Linear(3, 2, dtype=dtype))


def finding(optimizer_of, dtype=torch.float32):
    weights = dict(module(dtype).named_parameters())
    before, random = {name: each.clone() for name, each in weights.items()}, torch.get_rng_state()
    found = examine(optimizer_of(list(weights.values())), weights)
    torch.testing.assert_close((weights, torch.get_rng_state()), (before, random), rtol=0, atol=0)
    assert [each.grad for each in weights.values()] == [None] * 4
    return found


def step(net, optimizer):
    net.zero_grad()
    net(torch.ones(3, dtype=net[0].weight.dtype)).square().sum().backward()
    optimizer.step()


@pytest.mark.parametrize("name", [n if n in QUICK else pytest.param(n, marks=pytest.mark.nightly) for n in OF_TORCH])
def test_the_optimizers_of_torch_leave_the_weights_where_they_are_put(name):
    kind = getattr(torch.optim, name)
    assert finding(lambda weights: kind([each for each in weights if each.dim() == 2])) == Finding()


@pytest.mark.parametrize(("kind", "dtype"), [(Clamping, torch.float32), (Compensated, torch.bfloat16)])
def test_constraints_and_compensation_are_no_copies(kind, dtype):
    assert finding(lambda weights: kind(weights, 0.1), dtype) == Finding()


@pytest.mark.integration
@pytest.mark.parametrize(
    "optimizer_of",
    [
        lambda weights: Masters(weights, 0.1, momentum=0.9),
        lambda weights: MastersInGroups([{"params": weights[:1]}, {"params": weights[:0:-1]}], 0.1),
        lambda weights: Lookahead(torch.optim.Adam(weights), 20),
        OnMasters,
    ],
)
@pytest.mark.parametrize("dtype", [torch.float32, torch.bfloat16])
def test_each_copy_is_found(optimizer_of, dtype):
    assert len({each.weight for each in finding(optimizer_of, dtype).mirrors}) == 4


@pytest.mark.parametrize("kind", [ScheduleFree, InNumPy, FromStart])
def test_other_memory_of_the_weights_is_noticed(kind):
    assert finding(lambda weights: kind(weights, 0.1)) == Finding(pulls_back=True, mirrors=[])


def test_copies_of_only_the_large_weights_are_found():
    class OfMatrices(Masters):
        def update(self, group):
            super().update({**group, "params": [each for each in group["params"] if each.dim() == 2]})

    weights = dict(torch.nn.Linear(200, 100).named_parameters())
    assert [each.weight for each in examine(OfMatrices(weights.values(), 0.1), weights).mirrors] == ["weight"]


def test_an_optimizer_that_cannot_be_tried_is_named_if_it_has_a_copy():
    net = module()
    optimizer = OnlyInTraining(net.parameters(), 0.1)
    optimization = Optimization(net, [optimizer], [])
    assert optimization.find_risks() == []
    optimizer.is_training = lambda: True
    step(net, optimizer)
    assert "OnlyInTraining holds a copy of" in optimization.find_risks()[0]


def test_master_weights_in_the_parameter_groups_count_as_sent():
    net = module()
    optimizer = OnMasters(net.parameters())
    unsent = UnsentTensors(net, [optimizer])
    step(net, optimizer)
    lost = []
    unsent.report(net, [optimizer], SimpleNamespace(chosen=bool, report_changed=lambda _, names: lost.extend(names)))
    assert lost == []


def test_only_tensors_that_were_off_the_host_return_to_the_device():
    def state(device):
        there, here = torch.ones(1, device=device), torch.ones(1)
        optimizer = {"state": {0: {"moment": there}}, "param_groups": [{"lr": there}]}
        return {"optimizers": [optimizer], "callbacks": {"mean": (there, here)}}

    moved = placement.move_back(state("cpu"), placement.find_off_host(state("meta")), "meta")
    [optimizer] = moved["optimizers"]
    assert [each.is_meta for each in moved["callbacks"]["mean"]] == [True, False]
    assert optimizer["param_groups"][0]["lr"].is_meta
    assert optimizer["state"][0]["moment"].is_cpu  # `load_state_dict` moves it
