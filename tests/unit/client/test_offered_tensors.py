"""An initial model that lacks a layer of the script's model."""

import copy

import numpy as np
import pytest
import torch

import fedjob
from fedjob import FLModel, testing
from fedjob.api import Acceptance, Exchange, FedAvg, Privacy
from harness.noised import privacy

LOST = r"TensorsNotExchanged: a: .*: head"


def run(script, body=np.ones(2), sites="a", **options):
    scripts = dict.fromkeys(sites, testing.Script(script))
    return testing.run(FedAvg(rounds=3), {"body": body}, scripts, **options)


def numpy_loop(train, keep=lambda _: None, head=lambda: np.zeros(3)):
    def script():
        model = {"body": np.ones(2), "head": head()}
        fedjob.init(model)
        while received := fedjob.receive():
            model["body"] = received.params["body"] + 1
            train(model, received.current_round)
            fedjob.send(FLModel(params={"body": model["body"]}, metrics={"loss": 1}, keep=keep(model)))

    return script


def in_place(model, _):
    model["head"] += 1


def replacing(model, _):
    model["head"] = model["head"] + 1


def from_second_round(model, number):
    model["head"] += number


def frozen(model, _):
    pass


@pytest.mark.parametrize("train", [in_place, replacing, from_second_round])
def test_a_trained_array_that_the_initial_model_lacks_fails_the_job(train):
    with pytest.raises(fedjob.JobFailed, match=LOST):
        run(numpy_loop(train))


def test_a_trained_number_fails_it_too():
    with pytest.raises(fedjob.JobFailed, match=LOST):
        run(numpy_loop(replacing, head=float))


@pytest.mark.parametrize("train", [in_place, replacing])
def test_a_personal_array_is_kept_excluded_or_accepted(train):
    assert not run(numpy_loop(train, keep=lambda model: {"head": model["head"].copy()})).warnings
    assert not run(numpy_loop(train), exchange=Exchange(include=["body"])).warnings
    assert not run(numpy_loop(train), accept=[Acceptance(reason="TensorsNotExchanged", tensor="head")]).warnings


def test_a_pattern_may_exclude_an_array_that_only_the_script_has():
    assert not run(numpy_loop(in_place), exchange=Exchange(include=["!head"])).warnings
    with pytest.raises(fedjob.JobFailed, match=r"NoTensorIncluded: .*'!haed' matches no tensor"):
        run(numpy_loop(in_place), exchange=Exchange(include=["!head", "!haed"]))


def test_a_frozen_array_may_stay_at_the_site():
    assert not run(numpy_loop(frozen)).warnings


def test_masks_do_not_hide_a_lost_layer():
    with pytest.raises(fedjob.JobFailed, match="TensorsNotExchanged"):
        run(numpy_loop(in_place), sites="abc", privacy=Privacy(secure_aggregation="Masks"))


@pytest.mark.security
@pytest.mark.parametrize("train", [in_place, replacing, frozen])
def test_under_differential_privacy_the_values_do_not_decide(train):
    with pytest.raises(fedjob.JobFailed, match="TensorsNotExchanged"):
        run(numpy_loop(train), privacy=privacy(), examples={"a": 10})


def test_a_script_may_send_a_tensor_under_another_name():
    def script():
        weight = np.ones(2)
        fedjob.init({"weight": weight})
        while received := fedjob.receive():
            weight[:] = received.params["body"] + 1
            fedjob.send(FLModel(params={"body": weight}, metrics={"loss": 1}))

    assert not run(script).warnings


def torch_loop(trained, *, uses_into):
    def script():
        model = torch.nn.ParameterDict({"body": torch.ones(2), "head": torch.ones(3)})
        fedjob.init(model.state_dict())
        while received := fedjob.receive(into=model if uses_into else None):
            model.load_state_dict({name: torch.as_tensor(each) for name, each in received.params.items()}, strict=False)
            (model["body"].sum() * model["head"].sum()).backward()
            for name in trained:
                torch.optim.SGD([model[name]], lr=0.01).step()
            fedjob.send(FLModel(params={"body": model["body"].detach().clone()}, metrics={"loss": 1}))

    return script


@pytest.mark.parametrize("options", [{}, {"privacy": privacy(), "examples": {"a": 10}}], ids=["plain", "noise"])
@pytest.mark.parametrize("uses_into", [True, False])
def test_a_parameter_fails_the_job_only_if_it_is_trained(uses_into, options):
    assert not run(torch_loop(["body"], uses_into=uses_into), torch.ones(2), **options).warnings
    with pytest.raises(fedjob.JobFailed, match="TensorsNotExchanged"):
        run(torch_loop(["body", "head"], uses_into=uses_into), torch.ones(2), **options)


def loop_of_copies(export, *, trains_head=True, keeps=False, has_personal_copy=False):
    """Return a script that offers and sends `export(tensor)` in place of its parameters."""

    def script():
        model = torch.nn.ParameterDict({"body": torch.ones(2), "head": torch.tensor(np.random.default_rng().random(8))})
        personal = copy.deepcopy(model) if has_personal_copy else {"head": torch.rand(8, requires_grad=True)}
        fedjob.init({name: export(each) for name, each in model.state_dict().items()})
        while received := fedjob.receive():
            model["body"].data.copy_(torch.as_tensor(received.params["body"]))
            (model["body"].sum() * model["head"].sum() + personal["head"].sum()).backward()
            torch.optim.SGD(model.values() if trains_head else [model["body"]], lr=0.01).step()
            torch.optim.SGD([personal["head"]], lr=0.01).step()
            keep = {"head": model["head"].detach().clone()} if keeps else None
            fedjob.send(FLModel(params={"body": export(model["body"].detach())}, metrics={"loss": 1}, keep=keep))

    return script


@pytest.mark.parametrize("export", [torch.clone, lambda tensor: tensor.numpy().copy()], ids=["tensors", "arrays"])
def test_an_offered_copy_fails_the_job_if_its_parameter_is_trained(export):
    with pytest.raises(fedjob.JobFailed, match=LOST):
        run(loop_of_copies(export), torch.ones(2))


@pytest.mark.parametrize(
    ("script", "include"),
    [({}, ["!head"]), ({"keeps": True}, []), *(({"trains_head": False, "has_personal_copy": x}, []) for x in (0, 1))],
    ids=["excluded", "kept", "frozen", "frozen beside a trained copy"],
)
def test_an_offered_copy_of_a_personal_or_frozen_parameter_is_no_defect(script, include):
    assert not run(loop_of_copies(torch.clone, **script), torch.ones(2), exchange=Exchange(include=include)).warnings
