"""Warnings of training that does not reach the global model, and correct scripts that get none."""

import contextlib
import copy
from contextlib import nullcontext

import numpy as np
import pytest
import torch

import fedjob
from fedjob import FLModel, testing
from fedjob.api import Exchange, FedAvg, FedProx
from harness.noised import privacy

NO_EFFECT = "its training has no effect"
START = {"table": np.linspace(1, 2, 1000, dtype=np.float32)}


def echo(received):
    return FLModel(params=received.params, metrics={"loss": 1})


def changing(*rounds, by=1.0):
    """Return a site that changes a single number in some rounds."""

    def train(received):
        if received.current_round in rounds:
            received.params["table"][3] += by
        return echo(received)

    return train


def warned(result):
    return [(warning.reason, *warning.sites) for warning in result.warnings]


def test_an_idle_site_is_told_in_its_log_only(caplog):
    assert not testing.run(
        FedAvg(rounds=3), START, {"sparse": changing(0, 1, 2, by=1e-5), "warm": changing(1, 2)}
    ).warnings
    assert NO_EFFECT not in caplog.text
    assert not testing.run(FedAvg(rounds=3), START, {"idle": echo, "converged": changing(0)}).warnings
    assert caplog.text.count(NO_EFFECT) == 1


@pytest.mark.parametrize("metrics", ["Withhold", "Send"])
def test_under_differential_privacy_the_finding_stays_at_the_site(caplog, metrics):
    noised = privacy(metrics=metrics)
    result = testing.run(FedAvg(rounds=2), START, {"a": echo}, privacy=noised, examples={"a": 10})
    assert NO_EFFECT in caplog.text
    assert not any(warning.sites for warning in result.warnings if NO_EFFECT in warning.message)


@pytest.mark.parametrize("mistake", ["none", "copy from round 2", "rate of 0 from round 2"])
def test_training_without_effect_is_named_although_batch_statistics_move(mistake, caplog):
    def script():
        model = torch.nn.Sequential(torch.nn.Linear(2, 2), torch.nn.BatchNorm1d(2))
        fedjob.init(model.state_dict())
        while received := fedjob.receive(into=model):
            is_wrong = received.current_round > 0
            trained = copy.deepcopy(model) if is_wrong and mistake.startswith("copy") else model
            optimizer = torch.optim.SGD(trained.parameters(), lr=0 if is_wrong and mistake.startswith("rate") else 0.1)
            model(torch.eye(2))
            trained(torch.eye(2)).exp().sum().backward()
            optimizer.step()
            fedjob.send(FLModel(params=model.state_dict()))

    result = testing.run(FedAvg(rounds=4), None, {"a": testing.Script(script)})
    assert not result.warnings
    assert (NO_EFFECT in caplog.text) == (mistake != "none")


class WithMasterWeight:
    """Steps on a copy of a layer's weight, and on its bias itself."""

    def __init__(self, layer):
        self.layer, self.master = layer, layer.weight.detach().clone().requires_grad_()
        self.optimizer = torch.optim.SGD([self.master, layer.bias], lr=0.1)
        self.param_groups = self.optimizer.param_groups

    def step(self):
        """Take a step, and copy its result."""
        self.master.grad = self.layer.weight.grad
        self.optimizer.step()
        self.layer.weight.data.copy_(self.master)


def test_master_weights_get_no_warning_and_no_partial_correction():
    def script():
        layer = torch.nn.Linear(2, 2)
        fedjob.init(layer.state_dict())
        while received := fedjob.receive(into=layer):
            optimizer = WithMasterWeight(layer)
            received.correction.attach(layer, optimizer)
            layer(torch.ones(2)).sum().backward()
            optimizer.step()
            fedjob.send(FLModel(params=layer.state_dict()))

    assert not testing.run(FedAvg(rounds=1), None, {"a": testing.Script(script)}).warnings
    with pytest.raises(ValueError, match="steps on a copy of weight"):
        testing.run(FedProx(rounds=1), None, {"a": testing.Script(script)})


def with_head(sent, *, shared_optimizer=True, uses_into=True, exchange=Exchange()):
    """Run a loop that trains a body and a head. sent: returns the FLModel from these and their common module."""

    def script():
        body, head = torch.nn.Linear(2, 2), torch.nn.Linear(2, 1)
        groups = (
            [[*body.parameters(), *head.parameters()]] if shared_optimizer else [body.parameters(), head.parameters()]
        )
        optimizers = [torch.optim.SGD(group, lr=0.1) for group in groups]
        fedjob.init(sent(body, head).params)
        while fedjob.is_running():
            params = fedjob.receive(into=body if uses_into else None).params
            if not uses_into:
                body.load_state_dict(params[0] if isinstance(params, list) else params)
            head(body(torch.ones(2))).backward()
            for optimizer in optimizers:
                optimizer.step()
            fedjob.send(sent(body, head))

    return testing.run(FedAvg(rounds=1), None, {"a": testing.Script(script)}, exchange=exchange).warnings


def body_alone(body, _):
    return FLModel(params=body.state_dict())


def copies(module):
    return {name: each.clone() for name, each in module.state_dict().items()}


@pytest.mark.parametrize("uses_into", [True, False])
def test_a_parameter_that_the_models_optimizer_trains_beside_it_is_named(uses_into):
    with pytest.raises(fedjob.JobFailed, match=r"TensorsNotExchanged: .*Linear\.weight, Linear\.bias"):
        with_head(body_alone, uses_into=uses_into)


CORRECT = {
    "kept": (lambda body, head: FLModel(params=body.state_dict(), keep=head.state_dict()), {}),
    "kept as a copy": (lambda body, head: FLModel(params=body.state_dict(), keep=copies(head)), {}),
    "own optimizer": (body_alone, {"shared_optimizer": False}),
    "sent as a copy": (lambda body, head: FLModel(params=[body.state_dict(), copies(head)]), {"uses_into": False}),
    "excluded": (
        lambda body, head: FLModel(params={**body.state_dict(), "head": head.state_dict()}),
        {"exchange": Exchange(include=["!head/*"])},
    ),
}


@pytest.mark.parametrize("name", CORRECT)
def test_a_head_that_is_sent_or_personal_is_not_named(name):
    sent, options = CORRECT[name]
    assert not with_head(sent, **options)


@pytest.mark.parametrize("keeps", [True, False])
def test_a_layer_of_the_module_that_is_not_sent_is_named_unless_it_is_kept(keeps):
    def script():
        model = torch.nn.Linear(2, 2)
        while fedjob.is_running():
            fedjob.receive(into=model)
            for parameter in model.parameters():
                parameter.data += 1
            fedjob.send(FLModel(params={"weight": model.weight}, keep=[model.bias.clone()] if keeps else None))

    with nullcontext() if keeps else pytest.raises(fedjob.JobFailed, match=r"TensorsNotExchanged: .*: bias"):
        assert not testing.run(FedAvg(rounds=1), {"weight": torch.zeros(2, 2)}, {"a": testing.Script(script)}).warnings


def receiving(target):
    """Return the warnings of a script that receives into `target(model)`."""

    def script():
        model = torch.nn.Linear(2, 2)
        model.arrays = {name: each.numpy().copy() for name, each in model.state_dict().items()}
        while fedjob.is_running():
            fedjob.receive(into=target(model))
            fedjob.send(FLModel(params={name: each + 1 for name, each in model.state_dict().items()}))

    return warned(testing.run(FedAvg(rounds=2), torch.nn.Linear(2, 2).state_dict(), {"a": testing.Script(script)}))


@pytest.mark.parametrize(
    "target", [copies, lambda model: {name: each.copy() for name, each in model.arrays.items()}], ids=["torch", "numpy"]
)
def test_receiving_into_temporary_copies_is_named(target):
    with pytest.raises(fedjob.JobFailed, match="temporary copies of weight, bias"):
        receiving(target)


@pytest.mark.parametrize("loads", [True, False])
def test_a_number_in_a_temporary_dict_is_named_unless_the_script_takes_the_params(loads):
    def forgetting(weights):
        fedjob.receive(into={"w": weights, "b": 0.0})

    def loading(weights):
        assert fedjob.receive(into={"w": weights, "b": 0.0}).params["b"] > 0

    def script():
        while fedjob.is_running():
            (loading if loads else forgetting)(weights := np.zeros(2))
            fedjob.send(FLModel(params={"w": weights + 1, "b": 1.0}, metrics={}))

    with contextlib.nullcontext() if loads else pytest.raises(fedjob.JobFailed, match="temporary copies of b"):
        testing.run(FedAvg(rounds=2), {"w": np.ones(2), "b": 0.5}, {"a": testing.Script(script)})


def test_receiving_into_a_local_variable_is_not_named():
    def script():
        weights = {"w": np.zeros(2)}
        while fedjob.is_running():
            fedjob.receive(into=weights)
            weights["w"] += 1
            fedjob.send(FLModel(params={"w": weights["w"].copy()}, metrics={}))

    assert not warned(testing.run(FedAvg(rounds=2), {"w": np.ones(2)}, {"a": testing.Script(script)}))


REACHABLE = {
    "state dict": lambda model: model.state_dict(),
    "parameters": lambda model: dict(model.named_parameters()),
    "views as arrays": lambda model: {name: each.numpy() for name, each in model.state_dict().items()},
    "a dict that the script holds": lambda model: model.arrays,
    "arrays that the script holds": lambda model: dict(model.arrays),
    "views as tensors": lambda model: {name: torch.from_numpy(each) for name, each in model.arrays.items()},
    "a copy that is not exchanged": lambda model: {**model.state_dict(), "other": torch.zeros(1)},
}


@pytest.mark.parametrize("name", REACHABLE)
def test_receiving_into_memory_that_the_script_can_reach_is_not_named(name):
    assert not receiving(REACHABLE[name])
