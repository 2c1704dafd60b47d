"""A loop that does not load the global model fails the job, and one that does not answer its task gets a warning."""

import copy
import dataclasses
import pickle

import numpy as np
import pytest

import fedjob
from fedjob import testing
from fedjob.api import Acceptance, Cyclic, FedAvg, Swarm


def run(work, workflow=FedAvg(rounds=2, options={"evaluate": True}), wait=fedjob.is_running, **options):
    """Run a loop whose body begins with `work`, which may return the FLModel to send."""

    def main():
        model = {"w": np.zeros(2, np.float32)}
        fedjob.init(model)
        while wait():
            result = work(model)
            if not isinstance(result, fedjob.FLModel):
                result = fedjob.FLModel()
            model["w"] = model["w"] + 1
            result.params, result.metrics = model, {"loss": 1}
            fedjob.send(result)

    return testing.run(workflow, None, {"a": testing.Script(main), "b": testing.Script(main)}, **options)


def warnings_of(*args, **options):
    return [each.reason for each in run(*args, **options).warnings]


def load(model):
    return fedjob.receive(into=model)


CORRECT = {
    "into": load,
    "params": lambda model: model.update(fedjob.receive().params),
    "read, then asked again": lambda model: (model.update(fedjob.receive().params), fedjob.receive()),
    "asked, then loaded": lambda model: (fedjob.receive(), load(model)),
    "copied": lambda model: model.update(copy.copy(fedjob.receive()).params),
    "pickled": lambda model: model.update(pickle.loads(pickle.dumps(fedjob.receive())).params),
    "replaced": lambda model: model.update(dataclasses.replace(fedjob.receive()).params),
    "vars": lambda model: model.update(fedjob.FLModel(**vars(fedjob.receive())).params),
    "is_running in each batch": lambda model: (load(model), [fedjob.is_running() for _ in range(50)]),
    "receive in each batch": lambda model: (load(model), [fedjob.receive().current_round for _ in range(50)]),
    "both in each batch": lambda model: (load(model), [fedjob.is_running() and fedjob.receive() for _ in range(50)]),
    "own weights in the first round": lambda model: fedjob.receive().current_round and load(model),
    "three attempts": lambda model: [fedjob.is_running() and load(model) for _ in range(3)],
}
NOT_LOADED = {
    "no receive": lambda _: None,
    "only the round": lambda _: [fedjob.receive().current_round for _ in range(2)],
    "only printed": lambda _: str(fedjob.receive()),
    "params overwritten": lambda _: fedjob.receive(),
    "only for training": lambda model: fedjob.is_train() and load(model),
    "only in the first round": lambda model: fedjob.receive().current_round or load(model),
}


@pytest.mark.parametrize("name", CORRECT)
def test_a_correct_loop_gets_no_warning(name):
    assert warnings_of(CORRECT[name]) == []


@pytest.mark.parametrize("name", NOT_LOADED)
def test_a_result_without_the_global_model(name):
    with pytest.raises(fedjob.JobFailed, match="without loading the global model") as failure:
        run(NOT_LOADED[name])
    assert failure.value.reason == "ModelNotLoaded"


def test_a_job_of_one_round_need_not_load_the_model_and_shows_no_score_of_other_weights():
    result = run(lambda _: None, FedAvg(rounds=1, options={"evaluate": True}))
    assert not result.warnings
    assert result.params["w"].tolist() == [1, 1]
    assert [record.metrics for record in result.history] == [{}, {}]


def test_a_cycle_of_one_round_must_load_the_model_of_the_site_before():
    with pytest.raises(fedjob.JobFailed, match="without loading the global model"):
        run(lambda _: None, Cyclic(rounds=1))


def test_a_job_that_accepts_it_keeps_its_metrics():
    result = run(lambda _: None, accept=[Acceptance(reason="ModelNotLoaded")])
    assert [record.metrics for record in result.history] == [{"loss": 1}] * 3


@pytest.mark.integration
def test_a_model_that_comes_from_another_site():
    assert warnings_of(load, Swarm(rounds=2)) == []
    with pytest.raises(fedjob.JobFailed, match="without loading the global model"):
        run(lambda _: None, Swarm(rounds=2))


@pytest.mark.parametrize(
    ("work", "wait"),
    [
        (lambda model: [fedjob.is_running() and load(model) for _ in range(6)], fedjob.is_running),
        (lambda model: ([fedjob.is_running() for _ in range(25)], load(model)), fedjob.is_running),
        (lambda _: [fedjob.is_running() and fedjob.receive().params for _ in range(7)], fedjob.is_running),
        (lambda model: [load(model) for _ in range(25)], fedjob.receive),
    ],
)
def test_a_task_that_keeps_coming_back(work, wait):
    assert warnings_of(work, FedAvg(rounds=2), wait=wait) == ["TaskNotAnswered"]


@pytest.mark.parametrize("wait", [fedjob.is_running, fedjob.receive, lambda: fedjob.is_running() and fedjob.receive()])
def test_a_loop_that_only_trains_completes_without_a_final_score(wait):
    def main():
        while wait():
            if fedjob.is_train():
                fedjob.send(fedjob.FLModel(params={"w": fedjob.receive().params["w"] + 1}, metrics={"loss": 1}))

    result = testing.run(FedAvg(rounds=1, options={"evaluate": True}), {"w": np.zeros(1)}, {"a": testing.Script(main)})
    assert [(record.contributors, record.metrics) for record in result.history] == [(("a",), {"loss": 1}), (("a",), {})]
    assert not result.warnings
