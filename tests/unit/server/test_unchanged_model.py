"""A job in which no update ever changes the model fails, but idle sites and a warm-up are no defect."""

import numpy as np
import pytest
import torch

import fedjob
from fedjob import FLModel, testing
from fedjob.api import Acceptance, Alone, Cyclic, Exchange, FedAvg, FedOpt, Gossip, Median, Privacy, Swarm

START = {"table": np.linspace(1, 2, 1000, dtype=np.float32), "bias": np.array([0.1, 0.7])}
MASKS = Privacy.model_validate({"secureAggregation": "Masks"})
JOBS = {
    "full": (FedAvg, {}),
    "narrow": (FedAvg, {"exchange": Exchange(dtype="BF16")}),
    "narrow difference": (FedAvg, {"exchange": Exchange(params="Diff", dtype="BF16")}),
    "masks": (FedAvg, {"exchange": Exchange(params="Diff"), "privacy": MASKS}),
    "server optimizer": (FedOpt, {}),
    "median": (Median, {}),
    "cyclic": (Cyclic, {}),
    "swarm": (Swarm, {}),
    "gossip": (Gossip, {}),
    "alone": (Alone, {}),
}


def changing(*rounds, examples=3):
    """Return a site that changes a single number in some rounds."""

    def train(received):
        if received.current_round in rounds:
            received.params["table"][3] += 0.25
        return FLModel(params=received.params, metrics={"loss": 1}, meta={"num_examples": examples})

    return train


IDLE = {"a": changing(), "b": changing(examples=7), "c": changing(examples=11)}


@pytest.mark.parametrize("name", JOBS)
def test_a_job_without_any_change_fails(name):
    workflow, options = JOBS[name]
    with pytest.raises(fedjob.JobFailed, match="after 2 rounds, the model still has its initial weights") as failure:
        testing.run(workflow(rounds=2), START, IDLE, **options)
    assert failure.value.reason == "ModelUnchanged"


@pytest.mark.sample(4)
@pytest.mark.parametrize("rounds", [(0,), (2,)], ids=["converged", "warm-up"])
@pytest.mark.parametrize("name", ["full", "masks", "swarm", "gossip", "alone"])
def test_one_change_at_one_site_is_enough(name, rounds):
    workflow, options = JOBS[name]
    assert not testing.run(workflow(rounds=3), START, IDLE | {"b": changing(*rounds)}, **options).warnings


def test_a_restart_of_the_server_does_not_hide_it():
    with pytest.raises(fedjob.JobFailed, match="initial weights"):
        testing.run(FedAvg(rounds=3), START, IDLE, faults=testing.Faults(kill_before=frozenset({20, 40})))


def test_a_job_can_accept_it():
    assert testing.run(FedAvg(rounds=1), START, IDLE, accept=[Acceptance(reason="ModelUnchanged")]).rounds == 1


def test_batch_statistics_are_no_training():
    def script():
        model = torch.nn.Sequential(torch.nn.Linear(2, 2), torch.nn.BatchNorm1d(2))
        fedjob.init(model.state_dict())
        while fedjob.receive(into=model):
            model(torch.eye(2)).exp().sum().backward()  # and no step
            fedjob.send(FLModel(params=model.state_dict(), metrics={}))

    with pytest.raises(fedjob.JobFailed, match="initial weights"):
        testing.run(FedAvg(rounds=2), None, {"a": testing.Script(script)})


def test_a_counter_of_steps_is_no_training():
    def count(received):
        return FLModel(params={**received.params, "step": np.array(received.params["step"] + 1)})

    with pytest.raises(fedjob.JobFailed, match="initial weights"):
        testing.run(FedAvg(rounds=2), {**START, "step": np.array(0)}, {"a": count})
