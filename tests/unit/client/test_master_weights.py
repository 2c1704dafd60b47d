"""The defect of master weights that overwrite the received model in a script's own loop."""
# ruff: noqa: D101, D102

import copy

import pytest
import torch

import fedjob
from fedjob import api, testing
from fedjob.client.weights.zero_support import check_config
from harness.optimizers import Lookahead


def backward(model):
    model.zero_grad()
    model(torch.linspace(-1, 2, 32).view(4, 8).to(model.weight.dtype)).square().mean().backward()


class Flat:
    """One float32 tensor for all weights."""

    def __init__(self, model):
        self.model = model
        self.master = self.join(model.parameters()).requires_grad_()
        self.optimizer = torch.optim.Adam([self.master], lr=0.02)

    def join(self, tensors):
        return torch.cat([each.detach().float().flatten() for each in tensors])

    def refresh(self):
        self.master.data.copy_(self.join(self.model.parameters()))

    def step(self):
        backward(self.model)
        self.master.grad = self.join(each.grad for each in self.model.parameters())
        self.model.zero_grad()
        self.optimizer.step()
        for weight, part in zip(self.model.parameters(), self.master.detach().split(64), strict=True):
            weight.data.copy_(part.view_as(weight))


class Twin:
    """A float32 copy of the module."""

    def __init__(self, model):
        self.model = model
        self.twin = copy.deepcopy(model).float()
        self.optimizer = torch.optim.Adam(self.twin.parameters(), lr=0.02)

    def refresh(self):
        self.twin.load_state_dict(self.model.state_dict())

    def step(self):
        backward(self.model)
        for master, weight in zip(self.twin.parameters(), self.model.parameters(), strict=True):
            master.grad = weight.grad.float()
        self.optimizer.step()
        self.model.load_state_dict(self.twin.state_dict())


class InState(torch.optim.Optimizer):
    def __init__(self, model):
        super().__init__(model.parameters(), {})
        self.model = model
        self.refresh()

    def refresh(self):
        for weight in self.model.parameters():
            self.state[weight].setdefault("master", torch.empty(weight.shape)).copy_(weight.detach())

    def step(self):
        backward(self.model)
        for weight in self.model.parameters():
            weight.data.copy_(self.state[weight]["master"].sub_(0.02 * weight.grad.sign()))


class Scratch(InState):
    """Fills its copy in each step."""

    def step(self):
        backward(self.model)
        self.refresh()
        for weight in self.model.parameters():
            weight.data.copy_(self.state[weight]["master"].sub_(0.02 * weight.grad.sign()))


class Personal(Twin):
    """Trains a personal model beside the global one."""

    def step(self):
        for model, optimizer in (
            (self.twin, self.optimizer),
            (self.model, torch.optim.SGD(self.model.parameters(), 0.1)),
        ):
            backward(model)
            optimizer.step()


class WarmStart(Twin):
    """Continues its own model on purpose, as ADMM does."""

    def step(self):
        backward(self.twin)
        self.optimizer.step()
        self.model.load_state_dict(self.twin.state_dict())


class SlowWeights:
    def __init__(self, model):
        self.model = model
        self.refresh()

    def refresh(self):
        self.optimizer = Lookahead(torch.optim.Adam(self.model.parameters(), lr=0.01), period=3)

    def step(self):
        backward(self.model)
        self.optimizer.step()


class Snapshots:
    """Copies the weights into the optimizer's state now and then, as SVRG does."""

    pull = 0.0

    def __init__(self, model):
        self.model, self.steps = model, 0
        self.optimizer = torch.optim.SGD(model.parameters(), lr=0.01)
        self.refresh()

    def refresh(self):
        for weight in self.model.parameters():
            self.optimizer.state[weight].setdefault("copy", torch.empty_like(weight)).copy_(weight.detach())

    def step(self):
        backward(self.model)
        self.optimizer.step()
        self.steps += 1
        if self.steps % 3 == 0:
            for weight in self.model.parameters():
                weight.data.lerp_(self.optimizer.state[weight]["copy"], self.pull)
            self.refresh()


class SlowWeightsInState(Snapshots):
    pull = 0.2


def run(kind, *, refreshes=False, into=True, steps=1):
    def script():
        model = torch.nn.Linear(8, 8).bfloat16()
        training = kind(model)
        fedjob.init()
        while fedjob.is_running():
            if into:
                fedjob.receive(into=model)
            else:
                model.load_state_dict(fedjob.receive().params)
            if refreshes:
                training.refresh()
            for _ in range(steps):
                training.step()
            fedjob.send(fedjob.FLModel(params=model.state_dict(), meta={"num_examples": 1}))

    start = {"weight": torch.ones(8, 8).bfloat16(), "bias": torch.ones(8).bfloat16()}
    return testing.run(api.FedAvg(rounds=2), start, dict.fromkeys("ab", testing.Script(script)))


@pytest.mark.parametrize(("into", "steps"), [(True, 1), pytest.param(False, 2, marks=pytest.mark.nightly)])
@pytest.mark.parametrize("kind", [Flat, Twin, InState])
def test_master_weights_are_named_unless_the_script_refreshes_them(kind, into, steps):
    with pytest.raises(fedjob.JobFailed, match="steps on its own copy of weight"):
        run(kind, into=into, steps=steps)

    refreshed = run(kind, refreshes=True, into=into, steps=steps)
    assert refreshed.params["weight"].mean() > 0.9
    assert not refreshed.warnings


@pytest.mark.parametrize("kind", [SlowWeights, SlowWeightsInState])
def test_copies_that_pull_only_in_a_later_step_are_named(kind):
    with pytest.raises(fedjob.JobFailed, match="steps on its own copy of weight"):
        run(kind, steps=4)
    assert not run(kind, refreshes=True, steps=4).warnings


@pytest.mark.parametrize("kind", [Scratch, Personal, WarmStart, Snapshots])
def test_other_copies_are_no_finding(kind):
    assert not run(kind, steps=4).warnings


@pytest.mark.parametrize(
    ("config", "setting"),
    [
        ({"zero_optimization": {"offload_param": {"device": "nvme"}}}, "offload_param.device"),
        ({"zero_optimization": {"zenflow": {}}}, "zenflow"),
        ({"tensor_parallel": {"autotp_size": 2}}, "autotp_size"),
    ],
)
def test_a_deepspeed_setting_that_hides_weights_is_named(config, setting):
    with pytest.raises(ValueError, match=setting):
        check_config(config)
