"""A script that exchanges a BatchNorm's parameters must send or keep its statistics, however it loads the model."""

import copy

import pytest
import torch

import fedjob
from fedjob import testing
from fedjob.api import Acceptance, Exchange, FedAvg

X = torch.linspace(-1, 3, 32).reshape(8, 4)


@pytest.fixture(autouse=True)
def _forget_compilations():
    torch.compiler.reset()  # other tests of this process may have compiled


def run(list_tensors, *, as_list=False, keep=lambda _: None, tracks=True, offers_all=False, **options):
    """Run a loop that exchanges copies of the named tensors that `list_tensors(model)` returns."""
    norm = torch.nn.BatchNorm1d(6, track_running_stats=tracks)
    initial = torch.nn.Sequential(torch.nn.Linear(4, 6), norm, torch.nn.Linear(6, 1))

    def export(model):
        copies = {name: each.detach().clone() for name, each in list_tensors(model).items()}
        return [each.numpy() for each in copies.values()] if as_list else copies

    def script():
        model = copy.deepcopy(initial)
        while fedjob.is_running():
            params = fedjob.receive().params
            named = dict(zip(list_tensors(model), map(torch.as_tensor, params), strict=True)) if as_list else params
            model.load_state_dict(named, strict=False)
            optimizer = torch.optim.SGD(model.parameters(), lr=0.1)
            optimizer.zero_grad()
            (model(X) - 1).square().mean().backward()
            optimizer.step()
            update = export(model)
            model(X)  # changes the statistics after the copy
            fedjob.send(fedjob.FLModel(params=update, keep=keep(model)))

    offer = initial.state_dict() if offers_all else export(initial)
    return testing.run(FedAvg(rounds=2), offer, dict.fromkeys("ab", testing.Script(script)), **options)


def list_parameters(model):
    return dict(model.named_parameters())


@pytest.mark.parametrize(("as_list", "name"), [(False, "1.running_mean"), (True, "3")])
def test_parameters_alone_fail_the_job(as_list, name):
    with pytest.raises(fedjob.JobFailed, match=f"without its statistics.*: .?{name}") as failure:
        run(list_parameters, as_list=as_list)
    assert failure.value.reason == "TensorsNotExchanged"


CORRECT = {
    "the state dict": lambda: run(torch.nn.Module.state_dict),
    "a list of arrays": lambda: run(torch.nn.Module.state_dict, as_list=True),
    "excluded": lambda: run(torch.nn.Module.state_dict, exchange=Exchange(include=["!*running*"])),
    "excluded and not sent": lambda: run(
        list_parameters, offers_all=True, exchange=Exchange(include=["*.weight", "*.bias"])
    ),
    "a bias under two names": lambda: run(lambda model: {**model.state_dict(), "twin": model[1].bias}),
    "kept": lambda: run(list_parameters, keep=lambda model: dict(model.named_buffers())),
    "no statistics": lambda: run(list_parameters, tracks=False),
    "accepted": lambda: run(list_parameters, accept=[Acceptance(reason="TensorsNotExchanged", tensor="1.running_*")]),
}


@pytest.mark.parametrize("name", CORRECT)
def test_statistics_that_are_not_lost_are_no_defect(name):
    result = CORRECT[name]()
    assert (result.rounds, list(result.warnings)) == (2, [])
