"""A global model that is overwritten before the first step fails the job, and other changes at that point do not."""

import copy
import zlib

import pytest
import torch
from torch.nn.utils import parameters_to_vector

import fedjob
from fedjob import testing
from fedjob.api import Acceptance, FedAvg
from harness.noised import privacy


def new_model(seed=0):
    torch.manual_seed(seed)
    return torch.nn.Sequential(torch.nn.Linear(16, 32), torch.nn.LayerNorm(32), torch.nn.Linear(32, 4))


def train(model, seed=0):
    x = torch.randn(32, 16, generator=torch.Generator().manual_seed(seed)).to(model[0].weight.dtype)
    optimizer = torch.optim.SGD(model.parameters(), lr=0.05)
    for _ in range(3):
        optimizer.zero_grad()
        (model(x) - x[:, :4]).square().mean().backward()
        optimizer.step()


def run(prepare, *, into=True, rounds=3, seed=0, **options):
    """Run a loop that calls `prepare(model, own, received)` before it trains. own: the site's previous update."""

    def script():
        model = new_model()
        own = copy.deepcopy(model.state_dict())
        while fedjob.is_running():
            received = fedjob.receive(into=model if into else None)
            if not into:
                model.load_state_dict(received.params)
            if fedjob.is_train():
                prepared = prepare(model, own, received)
                train(model, seed + ord(fedjob.get_site_name()) + received.current_round)
                del prepared
                own = copy.deepcopy(model.state_dict())
            fedjob.send(fedjob.FLModel(params={name: each.float() for name, each in own.items()}, metrics={}))

    sites = dict.fromkeys("ab", testing.Script(script))
    return testing.run(FedAvg(rounds=rounds), new_model().state_dict(), sites, **options)


def load(model, state, *layers):
    chosen = {name: each for name, each in state.items() if not layers or name[0] in layers}
    model.load_state_dict(chosen, strict=False)


def change(model, function):
    for parameter in model.parameters():
        parameter.data.copy_(function(parameter.data))


def load_with_anchor(model, own, _):
    anchor = [each.detach().clone() for each in model.parameters()]
    load(model, own)
    return anchor


def load_with_flat_anchor(model, own, _):
    anchor = parameters_to_vector(model.parameters()).detach()
    load(model, own)
    return anchor


def load_with_teacher(model, own, _):
    teacher = copy.deepcopy(model)
    load(model, own)
    return teacher


def train_personal_model_first(model, _, received):
    state = copy.deepcopy(model.state_dict())
    load(model, new_model(1).state_dict())
    train(model)
    load(model, state)


FAULTS = {
    "checkpoint": lambda model, *_: load(model, new_model(1).state_dict()),
    "checkpoint of the backbone": lambda model, *_: load(model, new_model(1).state_dict(), "0"),
    "own checkpoint": lambda model, own, _: load(model, own),
    "new initialization": lambda model, _, received: load(model, new_model(1 + received.current_round).state_dict()),
}
CORRECT = {
    "nothing": lambda *_: None,
    "checkpoint in the first round": lambda model, _, received: (
        received.current_round or load(model, new_model(1).state_dict())
    ),
    "personal head": lambda model, own, _: load(model, own, "2"),
    "personal body": lambda model, own, _: load(model, own, "0", "1"),
    "fixed head": lambda model, *_: load(model, new_model(1).state_dict(), "2"),
    "pruning": lambda model, *_: change(model, lambda each: each * (each.abs() >= each.abs().quantile(0.9))),
    "clamping": lambda model, *_: change(model, lambda each: each.clamp(-1e-4, 1e-4)),
    "perturbation": lambda model, *_: change(model, lambda each: each + 0.05 * torch.randn_like(each)),
    "rounding": lambda model, *_: model.bfloat16().float(),
    "wider dtype": lambda model, *_: model.double(),
    "interpolation": lambda model, own, _: load(model, {n: (each + own[n]) / 2 for n, each in model.state_dict().items()}),
    "anchor": load_with_anchor,
    "flat anchor": load_with_flat_anchor,
    "teacher": load_with_teacher,
    "personal model in the same module": train_personal_model_first,
}  # fmt: skip


@pytest.mark.parametrize("into", [True, False])
@pytest.mark.parametrize("name", FAULTS)
def test_an_overwritten_model_fails_the_job(name, into):
    seed = zlib.crc32(f"{name} {into}".encode())  # else another test could leave a copy of the same global model behind
    with pytest.raises(fedjob.JobFailed, match="replaced before the first step") as failure:
        run(FAULTS[name], into=into, rounds=2, seed=seed)
    assert failure.value.reason == "ModelNotLoaded"


@pytest.mark.parametrize("into", [True, False])
@pytest.mark.parametrize("name", CORRECT)
def test_other_changes_before_the_first_step_are_no_defect(name, into):
    assert not run(CORRECT[name], into=into).warnings


def test_a_job_can_accept_it():
    assert not run(FAULTS["checkpoint"], accept=[Acceptance(reason="ModelNotLoaded")]).warnings


def test_it_is_found_under_noise():
    with pytest.raises(fedjob.JobFailed, match="other weights than the global model"):
        run(FAULTS["checkpoint"], privacy=privacy(), examples=dict.fromkeys("ab", 10))


def test_a_linear_model_that_is_zeroed_in_each_round_fails_the_job():
    def script():
        model = torch.nn.Linear(2, 1)
        while fedjob.receive(into=model):
            change(model, torch.zeros_like)
            model(torch.tensor([1.0, 2.0])).backward()
            torch.optim.SGD(model.parameters(), lr=0.1).step()
            fedjob.send(fedjob.FLModel(params=model.state_dict(), metrics={}))

    with pytest.raises(fedjob.JobFailed, match="same values as in the previous round"):
        testing.run(FedAvg(rounds=2), torch.nn.Linear(2, 1).state_dict(), {"a": testing.Script(script)})


def test_a_student_may_start_afresh_beside_its_teacher():
    def script():
        teacher = new_model()
        while fedjob.receive(into=teacher):
            student = new_model(1)
            train(student, ord(fedjob.get_site_name()))
            fedjob.send(fedjob.FLModel(params=student.state_dict(), metrics={}))

    sites = dict.fromkeys("ab", testing.Script(script))
    assert not testing.run(FedAvg(rounds=3), new_model().state_dict(), sites).warnings


@pytest.mark.parametrize("into", [True, False])
def test_a_model_that_is_built_anew_in_each_round_fails_the_job(into):
    def script():
        model = new_model(20 + into)
        while received := fedjob.receive(into=model if into else None):
            model.load_state_dict(received.params)
            model = new_model(100 * received.current_round + ord(fedjob.get_site_name()) + 30 * into)
            train(model)
            fedjob.send(fedjob.FLModel(params=model.state_dict(), metrics={}))

    with pytest.raises(fedjob.JobFailed, match="training started from unrelated weights"):
        testing.run(FedAvg(rounds=2), new_model().state_dict(), dict.fromkeys("ab", testing.Script(script)))


def test_a_new_model_in_each_round_may_load_the_global_one():
    def script():
        while received := fedjob.receive():
            train(new_model(1))  # a personal model
            model = new_model(2)
            model.load_state_dict(received.params)
            train(model, ord(fedjob.get_site_name()))
            fedjob.send(fedjob.FLModel(params=model.state_dict(), metrics={}))

    sites = dict.fromkeys("ab", testing.Script(script))
    assert not testing.run(FedAvg(rounds=3), new_model().state_dict(), sites).warnings
