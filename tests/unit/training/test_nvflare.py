"""FedProx and SCAFFOLD at a site, without a job."""

from __future__ import annotations

import copy
import math

import pytest
import torch

import fedjob
from fedjob import FLModel, testing
from fedjob.api import FedAvg, FedProx
from fedjob.nvflare import scaffold
from fedjob.nvflare.fedprox import PTFedProxLoss


def test_the_proximal_term_pulls_toward_the_received_model() -> None:
    trained = torch.nn.ParameterList([torch.tensor([4.0, 1.0]), torch.tensor(-3.0)])
    received = torch.nn.ParameterList([torch.ones(2), torch.ones(())])
    term = PTFedProxLoss(mu=0.5)(trained, received)
    term.backward()
    assert term.item() == 0.25 * (9 + 16)
    assert [each.grad.tolist() for each in trained] == [[1.5, 0.0], -2.0]
    assert [each.grad for each in received] == [None, None]


@pytest.mark.parametrize("mu", [-0.1, math.nan, math.inf])
def test_an_invalid_mu_is_refused(mu: float) -> None:
    with pytest.raises(ValueError, match=f"mu is {mu}, expected"):
        PTFedProxLoss(mu)


def train_with_both_terms() -> None:
    net, term = torch.nn.Linear(1, 1), PTFedProxLoss(mu=0.5)
    fedjob.init(net.state_dict())
    while fedjob.is_running():
        received = fedjob.receive(into=net)
        assert received is not None
        optimizer = torch.optim.SGD(net.parameters(), lr=0.1)
        received.correction.attach(net, optimizer)
        (net(torch.ones(1)).sum() + term(net, copy.deepcopy(net))).backward()
        optimizer.step()
        fedjob.send(FLModel(params=net.state_dict()))


@pytest.mark.integration
def test_the_proximal_term_is_rejected_only_where_the_workflow_adds_it_too() -> None:
    start = {"weight": torch.zeros(1, 1), "bias": torch.zeros(1)}
    result = testing.run(FedAvg(rounds=1), start, {"a": testing.Script(train_with_both_terms)})
    assert result.params["bias"].item() == pytest.approx(-0.1)
    with pytest.raises(ValueError, match="would count twice"):
        testing.run(FedProx(rounds=1), start, {"a": testing.Script(train_with_both_terms)})


def test_scaffold_needs_a_step() -> None:
    net, steps = torch.nn.Linear(1, 1), scaffold.PTScaffoldHelper()
    steps.init(net)
    with pytest.raises(ValueError, match="0 calls of model_update"):
        steps.terms_update(net, 0.1, *steps.get_params(), net)


def test_scaffold_does_not_drop_the_state_of_an_optimizer_silently() -> None:
    with pytest.raises(ValueError, match="travel as optimizer_params"):
        scaffold.send(FLModel(params={"w": 1.0}, optimizer_params={"m": 1.0}))
