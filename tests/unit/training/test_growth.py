"""Tensors beside the global model, in simulated jobs."""

from __future__ import annotations

import pytest
import torch

import fedjob
from fedjob import testing
from fedjob.api import Acceptance, Exchange, FedAvg, Privacy
from fedjob.api.v1alpha1.workflows.fedavgm import FedAvgM
from fedjob.training.exchange import ModelExchange

STEP = {"a": 1, "b": 3, "c": 2}

pytestmark = pytest.mark.integration


def net(body):
    model = torch.nn.Sequential(torch.nn.Linear(1, 1, bias=False).requires_grad_(False), torch.nn.Linear(1, 1))
    model[0].weight.data.fill_(body)
    return model


def trainer(body=0, unfreezes=1, rounds=None):
    """Return what a patched trainer does. It adds the site's step to each trainable tensor."""

    def train():
        exchange = ModelExchange(model := net(body))
        while (received := exchange.receive(model)) is not None:
            if rounds is not None:
                rounds.append(received.current_round)
            model[0].requires_grad_(received.current_round >= unfreezes)
            for each in model.parameters():
                each.data += STEP[fedjob.get_site_name()] * each.requires_grad
            exchange.send(model, 1, 1, {"optimizers": []})

    return testing.Script(train)


def own_loop(body=0):
    def train():
        model = net(body)
        while fedjob.is_running():
            fedjob.receive(into=model)
            model[0].weight.data += 1
            model[1].bias.data += 1
            fedjob.send(fedjob.FLModel(params={"1.bias": model[1].bias}))

    return testing.Script(train)


HEAD = {"1.bias": torch.zeros(1)}


@pytest.mark.parametrize("exchange", [Exchange(), Exchange(params="Int8Diff", dtype="BF16")])
@pytest.mark.parametrize("unfreezes", [1, 2])
def test_a_layer_that_is_unfrozen_later_joins_the_global_model(exchange, unfreezes):
    result = testing.run(FedAvg(rounds=3), None, dict.fromkeys("ab", trainer(0, unfreezes)), exchange=exchange)
    assert result.params["0.weight"].item() == 2 * (3 - unfreezes)
    assert not result.warnings


@pytest.mark.nightly
def test_no_kill_of_the_server_loses_an_unfrozen_layer():
    def run(*kills):
        faults = testing.Faults(kill_before=frozenset(kills))
        return testing.run(FedAvg(rounds=3), None, dict.fromkeys("ab", trainer()), faults=faults)

    assert {run(at).params["0.weight"].item() for at in range(run().calls)} == {4}


@pytest.mark.security
def test_no_single_site_adds_a_tensor():
    sites = {"a": trainer(), "b": trainer(unfreezes=9)}
    with pytest.raises(fedjob.JobFailed, match=r"TensorsNotExchanged: .* at a, .*: 0\.weight"):
        testing.run(FedAvg(rounds=2), None, sites)
    result = testing.run(FedAvg(rounds=2), None, sites, accept=[Acceptance(reason="TensorsNotExchanged")])
    assert "0.weight" not in result.params


@pytest.mark.security
@pytest.mark.parametrize(
    ("workflow", "exchange"),
    [
        (FedAvgM(type="FedAvgM", rounds=2), Exchange()),
        (FedAvg(rounds=2), Exchange(params="Diff", filters=[{"clip": 1}])),
    ],
)
def test_no_tensor_bypasses_a_clip_or_the_servers_step(workflow, exchange):
    with pytest.raises(ValueError, match=r"unfrozen tensors that the global model lacks: 0\.weight"):
        testing.run(workflow, None, {"a": trainer()}, exchange=exchange)


@pytest.mark.security
def test_no_tensor_bypasses_the_masks():
    with pytest.raises(ValueError, match=r"lacks: 0\.weight; .* secure aggregation"):
        testing.run(FedAvg(rounds=2), None, dict.fromkeys("abc", trainer()), privacy=Privacy(secureAggregation="Masks"))


def test_a_site_with_other_frozen_tensors_fails_before_it_trains():
    rounds = []
    with pytest.raises(ValueError, match=r"frozen tensors differ from those of the job's model: 0\.weight"):
        testing.run(FedAvg(rounds=1), None, {"a": trainer(), "b": trainer(5, rounds=rounds)})
    assert rounds == []


def test_the_update_of_an_own_loop_with_other_frozen_tensors_is_refused():
    sites = {"a": own_loop(), "b": own_loop(5)}
    with pytest.raises(fedjob.JobFailed, match=r"OtherModel.*0\.weight"):
        testing.run(FedAvg(rounds=1), HEAD, sites, accept=[Acceptance(reason="TensorsNotExchanged")])


@pytest.mark.security
@pytest.mark.parametrize(("script", "model", "pattern"), [(trainer, None, "!0.*"), (own_loop, HEAD, "1.*")])
def test_excluded_tensors_may_differ_and_change(script, model, pattern):
    result = testing.run(FedAvg(rounds=3), model, {"a": script(), "b": script(5)}, exchange=Exchange(include=[pattern]))
    assert b"0.weight" not in result.file
    assert not result.warnings


def test_an_own_loop_is_told_what_it_leaves_behind():
    with pytest.raises(fedjob.JobFailed, match=r"TensorsNotExchanged: .*the global model lacks: 0\.weight"):
        testing.run(FedAvg(rounds=2), HEAD, {"a": own_loop()})
