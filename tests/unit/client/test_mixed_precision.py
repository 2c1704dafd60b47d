"""Split learning with autocast and GradScaler, against the same network trained in one place."""

from __future__ import annotations

from collections import OrderedDict

import pytest
import torch
from torch import nn

from fedjob import FLModel, split
from fedjob.api import Exchange
from fedjob.api.v1alpha1.workflows.split import Split

X = torch.randn(6, 8, 4, generator=torch.Generator().manual_seed(0))
pytestmark = [
    pytest.mark.parametrize("network", ["wire"], indirect=True),  # each site needs a thread: autocast is per thread
    pytest.mark.parametrize(
        "device", [pytest.param("cpu", marks=pytest.mark.integration), pytest.param("cuda", marks=pytest.mark.gpu)]
    ),
]


def net(device, u_shape=True):
    head = nn.Linear(5, 2) if u_shape else nn.Identity()
    return nn.Sequential(OrderedDict(bottom=nn.Linear(4, 5), top=nn.Linear(5, 5), head=head)).to(device)


def train(model, device, dtype=None, scale=None, overflows=False):
    optimizer = torch.optim.SGD(model.parameters(), lr=0.1, momentum=0.5)
    scaler = torch.amp.GradScaler(device, init_scale=scale or 1.0, backoff_factor=1 / 16, enabled=bool(scale))
    for number, x in enumerate(X.to(device)):
        optimizer.zero_grad()
        with torch.autocast(device, dtype, enabled=dtype is not None):
            loss = model(x).float().square().mean()
        scaler.scale(loss).backward()
        if overflows and number == 4:  # below the cut, where the top cannot see it
            model.bottom.weight.grad.fill_(torch.inf)
        scaler.step(optimizer)
        scaler.update()


def trained_apart(network, whole, device, at_bottom, top_dtype=None, wire="Keep"):
    def script(received):
        model = net(device, isinstance(whole.head, nn.Linear))
        model.load_state_dict(received.params, strict=False)
        if not received.cut.is_top:
            model.top = split.Remote(received.cut)
            train(model, device, **at_bottom)
            return FLModel(params=model.state_dict())
        optimizer, scaler = torch.optim.SGD(model.top.parameters(), lr=0.1, momentum=0.5), torch.amp.GradScaler(device)
        with torch.autocast(device, top_dtype, enabled=top_dtype is not None):
            split.serve(received.cut, model.top, lambda: (scaler.step(optimizer), scaler.update()))
        return FLModel(params=model.top.state_dict(prefix="top."))

    sites = {"a": script, "top": script}
    return network(Split(rounds=1), whole.state_dict(), sites, exchange=Exchange(dtype=wire)).params


@pytest.fixture(autouse=True)
def seeded():
    torch.manual_seed(0)


@pytest.mark.sample(2)
@pytest.mark.parametrize("u_shape", [False, True])
@pytest.mark.parametrize(
    "at_bottom",
    [{"dtype": torch.bfloat16}, {"scale": 2.0**16}, {"dtype": torch.float16, "scale": 2.0**24, "overflows": True}],
    ids=["autocast", "scaler", "skipped steps"],
)
def test_law_mixed_precision_at_a_bottom_trains_as_in_one_place(network, device, u_shape, at_bottom):
    whole = net(device, u_shape)
    before, found = whole.top.weight.detach().clone(), trained_apart(network, whole, device, at_bottom)
    train(whole, device, **at_bottom)
    assert not torch.equal(before, whole.top.weight)
    torch.testing.assert_close(dict(found), dict(whole.state_dict()), rtol=0, atol=0, check_device=False)


@pytest.mark.parametrize(
    ("at_bottom", "top_dtype", "wire"),
    [({}, torch.bfloat16, "Keep"), ({}, torch.float16, "Keep"), ({"scale": 2.0**24}, None, "F16")],
    ids=["bfloat16 at the top", "float16 at the top", "a scale beyond the wire's range"],
)
def test_rounding_on_one_side_stays_near_float32(network, device, at_bottom, top_dtype, wire):
    whole = net(device)
    found = trained_apart(network, whole, device, at_bottom, top_dtype, wire)
    train(whole, device)
    torch.testing.assert_close(dict(found), dict(whole.state_dict()), rtol=0, atol=2e-3, check_device=False)
