"""The correction of local training on torch optimizers."""

from __future__ import annotations

from typing import Any

import numpy as np
import pytest
import torch
from torch.optim import SGD, Adam

from fedjob import FLModel, testing
from fedjob.model.correction import Correction, LocalRule
from harness.quadratics import START, Site, error, sites, workflow


def module() -> Any:
    return torch.nn.ParameterDict({name: torch.ones(3, dtype=torch.float64) for name in "wv"})


def correction(**rule: Any) -> Correction:
    return Correction(LocalRule(**rule), frozenset("wv"), {"w": np.zeros(3), "v": np.zeros(3)})


@pytest.mark.parametrize("name", ["FedAvg", "FedProx", "SCAFFOLD", "FedNova", "FedDyn"])
def test_one_line_on_a_lasting_optimizer_does_what_a_numpy_script_does(network: Any, name: str) -> None:
    def script(site: Site) -> testing.Client:
        model = module()
        optimizer = SGD(model.parameters(), lr=site.lr)

        def train(received: FLModel) -> FLModel:
            model.load_state_dict({"w": torch.as_tensor(received.params["w"])}, strict=False)
            received.correction.attach(model, optimizer)
            received.correction.attach(model, optimizer)  # as at the start of each epoch
            for _ in range(site.steps):
                model.w.grad = torch.from_numpy(site.gradient(model.w.detach().numpy()))
                optimizer.step()
            return FLModel(params={"w": model.w.detach()}, meta={"num_examples": site.examples})

        return train

    result = network(workflow(name, 3), START, {key: script(site) for key, site in sites().items()})
    assert error(result, testing.run(workflow(name, 3), START, sites()).params["w"]) < 1e-13


@pytest.mark.parametrize(
    ("rates", "momentum", "mu", "expected"),
    [
        ([0.1, 0.2, 0.4], 0, 0, 0.7),
        ([0.1] * 6, 0.9, 0, 0.1 * (6 - 0.9 * (1 - 0.9**6) / 0.1) / 0.1),
        ([0.1] * 6, 0, 2, (1 - 0.8**6) / 2),
    ],
    ids=["schedule", "momentum", "proximal"],
)
def test_law_the_total_rate_has_the_forms_of_fednova(rates: Any, momentum: float, mu: float, expected: float) -> None:
    model, used = module(), correction(mu=mu, needs_rate=True)
    optimizer = SGD(model.parameters(), momentum=momentum)
    used.attach(model, optimizer)
    for lr in rates:
        optimizer.param_groups[0]["lr"] = lr
        optimizer.step()
    assert (used.steps, used.total_rate) == (len(rates), pytest.approx(expected))


@pytest.mark.parametrize("gradient", [None, torch.zeros(3, dtype=torch.float64).to_sparse()], ids=["none", "sparse"])
def test_an_unused_weight_gets_the_term_and_a_frozen_one_does_not(gradient: Any) -> None:
    model = module()
    model.w.grad, model.v.requires_grad = gradient, False
    correction(mu=0.5).attach(model, optimizer := Adam(model.parameters()))
    optimizer.step()
    assert (model.w.grad.tolist(), model.v.grad) == ([0.5] * 3, None)


def warmed(model: Any) -> SGD:
    model.w.sum().backward()
    (optimizer := SGD(model.parameters(), momentum=0.9)).step()
    return optimizer


@pytest.mark.parametrize(
    ("made", "why"),
    [
        (lambda m: Adam(m.parameters()), "got Adam"),
        (lambda m: SGD(m.parameters(), momentum=0.9, nesterov=True), "nesterov"),
        (lambda m: SGD(m.parameters(), momentum=0.9, dampening=0.1), "dampening"),
        (warmed, "momentum from earlier steps"),
        (lambda _: SGD(module().parameters()), "trains no tensor of the received model"),
    ],
)
def test_an_optimizer_that_breaks_the_equations_is_refused(made: Any, why: str) -> None:
    with pytest.raises(ValueError, match=why):
        correction(needs_rate=True).attach(model := module(), made(model))


def test_the_steps_of_two_optimizers_are_not_added_up() -> None:
    model, used = module(), correction(needs_rate=True)
    used.attach(model, SGD([model.w]))
    with pytest.raises(ValueError, match="a second optimizer"):
        used.attach(model, SGD([model.v]))


@pytest.mark.parametrize(
    ("group", "args", "why"),
    [({"lr": 0.5}, (), "in all groups"), ({"maximize": True}, (), "maximize"), ({}, (float,), "closure")],
)
def test_a_step_that_breaks_the_equations_is_refused(group: Any, args: Any, why: str) -> None:
    model = module()
    optimizer = SGD([{"params": [model.w]}, {"params": [model.v], **group}])
    correction(needs_rate=True).attach(model, optimizer)
    with pytest.raises(ValueError, match=why):
        optimizer.step(*args)


def test_a_grad_scaler_works_unless_the_optimizer_unscales() -> None:
    def stepped(**options: bool) -> list[float]:
        model, scaler = module().float(), torch.amp.GradScaler("cpu")
        correction(mu=2).attach(model, optimizer := SGD(model.parameters(), lr=1, **options))
        scaler.scale(model.w.sum()).backward()
        scaler.step(optimizer)
        return model.w.tolist()

    assert stepped() == [-2] * 3
    with pytest.raises(ValueError, match="fused with a GradScaler"):
        stepped(fused=True)


def test_gradients_under_other_names_are_refused() -> None:
    with pytest.raises(ValueError, match="no gradient has the name of a received tensor, such as 'v'"):
        correction().apply({"x": 1}, {"x": 1}, 0.1)


class Delegating(torch.optim.Optimizer):
    """A wrapper in the manner of most libraries: it inherits from Optimizer, but does not initialize it."""

    def __init__(self, inner):
        self.inner, self.param_groups = inner, inner.param_groups

    def step(self):  # noqa: D102
        self.inner.step()


def test_nested_wrappers_are_corrected_once_in_each_step():
    model = module()
    inner = SGD(model.parameters(), lr=0.25)
    outer, term = Delegating(Delegating(inner)), correction(mu=1.0, needs_rate=True)
    term.attach(model, outer)
    term.attach(model, inner)
    outer.step()
    assert model.w.tolist() == [0.75] * 3
    assert term.steps == 1


def test_a_wrapper_around_two_optimizers_is_rejected():
    model = module()
    both = Delegating(SGD([model.w], lr=0.1))
    both.second = SGD([model.v], lr=0.1)
    with pytest.raises(TypeError, match="a wrapper around exactly one, got Delegating"):
        correction(mu=1.0).attach(model, both)
