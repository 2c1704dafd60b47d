"""A restart warns if, and only if, it has changed the model by resetting state of the script."""

from __future__ import annotations

from functools import partial

import pytest
import torch
from torch import optim

import fedjob
from fedjob.api import Exchange, FedAvg
from fedjob.testing import Crash, Faults, Script, run

X = torch.linspace(-1, 1, 24).reshape(8, 3)
ROUNDS = 4


def train(build, way="once", schedule=None, saved=None, steps=None):
    torch.manual_seed(0)
    model = torch.nn.Sequential(torch.nn.Linear(3, 2), torch.nn.Linear(2, 1))
    if way == "own file" and saved:
        model[1].load_state_dict(saved)
    optimizer = None if way in ("lazily", "each round") else build(model.parameters(), lr=0.1)
    scheduler = schedule and schedule(optimizer)
    fedjob.init(model.state_dict())
    while received := fedjob.receive(into=model):
        steps.append(fedjob.client.joined()._site._network.steps)
        if optimizer is None or way == "each round":
            optimizer = build(model.parameters(), lr=0.1)
        if way == "cleared":
            optimizer.state.clear()
        if way == "kept" and received.keep:
            optimizer.load_state_dict(received.keep["optimizer"])
            model[1].load_state_dict(received.keep["head"])
        for _ in range(2):
            optimizer.zero_grad()
            (model(X) - 1).square().mean().backward()
            optimizer.step()
        if scheduler:
            scheduler.step()
        keep = {"optimizer": optimizer.state_dict(), "head": model[1].state_dict()} if way == "kept" else None
        saved.update({name: each.clone() for name, each in model[1].state_dict().items()})
        fedjob.send(fedjob.FLModel(params=model.state_dict(), keep=keep))


def restarted(main, before_round, include=()):
    """Return whether a restart changes the model, and the warnings."""

    steps = []  # of the server, at the start of each round

    def start(faults):
        script = Script(partial(main, saved={}, steps=steps))
        return run(FedAvg(rounds=ROUNDS), None, {"a": script}, exchange=Exchange(include=include), faults=faults)

    calm = start(Faults())
    assert not calm.warnings
    result = start(Faults(crashes={steps[before_round] - 1: Crash("a")}))
    return result.file != calm.file, [(each.reason, each.sites, each.message) for each in result.warnings]


MOMENTUM = partial(optim.SGD, momentum=0.9)
HALVING = partial(optim.lr_scheduler.ExponentialLR, gamma=0.5)


@pytest.mark.parametrize(
    ("main", "before_round", "include", "what"),
    [
        (partial(train, optim.Adam), 2, (), "Adam"),
        (partial(train, optim.Adam), ROUNDS - 1, (), "Adam"),
        (partial(train, optim.Adagrad), 2, (), "Adagrad"),
        (partial(train, MOMENTUM, "lazily"), 2, (), "SGD"),
        (partial(train, optim.SGD, schedule=HALVING), 2, (), "ExponentialLR"),
        (partial(train, optim.SGD), 2, ("!1.*",), "the personal layers"),
    ],
)
def test_a_reset_is_named(main, before_round, include, what):
    differs, [(reason, sites, message)] = restarted(main, before_round, include)
    assert (differs, reason, sites) == (True, "OptimizerReset", ("a",))
    assert f"has reset the state of {what}, so" in message


@pytest.mark.parametrize(
    ("main", "before_round", "include"),
    [
        (partial(train, optim.SGD), 2, ()),
        (partial(train, optim.SGD), ROUNDS - 1, ()),
        (partial(train, optim.Adam), 0, ()),
        (partial(train, optim.Adam, "each round"), 2, ()),
        (partial(train, optim.Adam, "each round"), ROUNDS - 1, ()),
        (partial(train, optim.Adam, "cleared"), 1, ()),
        (partial(train, optim.Adam, "cleared"), ROUNDS - 1, ()),
        (partial(train, optim.Adam, "kept"), ROUNDS - 1, ()),
        (partial(train, optim.Adam, "kept"), 2, ("!1.*",)),
        (partial(train, optim.SGD, "own file"), 2, ("!1.*",)),
    ],
)
def test_a_restart_that_changes_nothing_does_not_warn(main, before_round, include):
    assert restarted(main, before_round, include) == (False, [])
