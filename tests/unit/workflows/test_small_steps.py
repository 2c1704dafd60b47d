"""A 16-bit model keeps a mean change of less than half a step, in every workflow that averages."""

import ml_dtypes
import numpy as np
import pytest
from pydantic import TypeAdapter

from fedjob import FLModel, testing
from fedjob.api import Acceptance, AnyWorkflow, CustomAggregator, Exchange, FedAvg, Privacy
from fedjob.jobfile import defaults

BF16 = ml_dtypes.bfloat16
ROUNDS = 3
START = 1.25
COUNT = 1500
AGGREGATOR = """from fedjob.workflows.aggregation import mean
def aggregate(model, updates, options):
    return mean(updates, "params")
"""


def step_of(dtype):
    return float(ml_dtypes.finfo(dtype).eps)


def make_model(dtype):
    weights = np.full(COUNT, START, dtype)
    return {"w": weights, "tied": weights, "frozen": np.array([0.1, -0.0, -np.inf, np.nan], dtype)}


def make_clients(step, dtype):
    """Return three sites, each of which moves its own third of the weights by `step`, and trains in `dtype`."""

    def make_client(site):
        def train(received):
            weights = received.params["w"].astype(dtype)
            weights[site::3] = (weights[site::3].astype(float) + step).astype(dtype)
            for rule in (received.personal, received.correction):
                rule.apply({"w": np.zeros(COUNT)}, {"w": np.zeros(COUNT)}, 0.5)
            params = {"w": weights, "tied": weights, "frozen": received.params["frozen"]}
            return FLModel(params=params, metrics={"loss": 1}, meta={"num_examples": 100 + site})

        return train

    return {name: make_client(site) for site, name in enumerate("abc")}


def count_steps(result, step):
    """Return the mean change of the weights, as a multiple of the exact one."""
    return (result.params["w"].astype(float).mean() - START) / (ROUNDS * step / 3)


def check(workflow, dtype=BF16, **options):
    model = make_model(dtype)
    result = testing.run(workflow, model, make_clients(step_of(dtype), dtype), **options)
    assert count_steps(result, step_of(dtype)) == pytest.approx(1, abs=0.1)
    assert result.params["w"].dtype == dtype
    assert result.params["tied"].tobytes() == result.params["w"].tobytes()
    assert result.params["frozen"].tobytes() == model["frozen"].tobytes()
    assert not result.warnings


@pytest.mark.parametrize("kind", ["FedAvg", "FedProx", "Ditto", "Swarm", "Gossip"])
def test_small_steps_add_up(kind):
    check(TypeAdapter(AnyWorkflow).validate_python({"type": kind, "rounds": ROUNDS}))


def test_small_steps_add_up_in_fedbuff():
    check(TypeAdapter(AnyWorkflow).validate_python({"type": "FedBuff", "rounds": ROUNDS, "quorum": 3}))


def test_small_steps_add_up_in_feddyn():
    def make_client(first_step):
        def train(received):
            received.correction.apply({"w": np.zeros(2, "f4")}, {"w": np.zeros(2, "f4")}, 0.5)
            steps = np.array([first_step if received.current_round == 0 else 0, 1], BF16)
            return FLModel(params={"w": received.params["w"] + steps})

        return train

    workflow = TypeAdapter(AnyWorkflow).validate_python({"type": "FedDyn", "rounds": 4})
    clients = {"a": make_client(2.0**-7), **dict.fromkeys("bcde", make_client(0))}
    result = testing.run(workflow, {"w": np.full(2, START, BF16)}, clients)
    assert result.params["w"][0] == START + 2.0**-7  # a fifth of a step in the mean, and in each round's correction


def test_small_steps_add_up_in_float16():
    check(FedAvg(rounds=ROUNDS), np.float16)


def test_small_steps_add_up_under_masks():
    check(FedAvg(rounds=ROUNDS), privacy=Privacy.model_validate({"secureAggregation": "Masks"}))


def test_small_steps_add_up_in_a_custom_aggregator(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "flow.py").write_text(AGGREGATOR)
    check(CustomAggregator(file="flow.py", rounds=ROUNDS))


@pytest.mark.parametrize("kind", ["FedAvg", "Swarm"])
@pytest.mark.parametrize(
    ("stored", "wire", "trained", "step"),
    [
        (np.float32, "BF16", np.float32, 2.0**-9),
        (BF16, "Keep", np.float32, 2.0**-9),
        (np.float32, "Keep", BF16, 2.0**-7),
    ],
    ids=["16 bits in transfer", "16 bits at the server", "16 bits in the script"],
)
def test_small_steps_add_up_between_dtypes(kind, stored, wire, trained, step):
    workflow = TypeAdapter(AnyWorkflow).validate_python({"type": kind, "rounds": ROUNDS})
    model = {"w": np.full(COUNT, START, stored), "tied": np.full(COUNT, START, stored), "frozen": np.ones(2, stored)}
    result = testing.run(workflow, model, make_clients(step, trained), exchange=Exchange(dtype=wire))
    assert count_steps(result, step) == pytest.approx(1, abs=0.15)
    assert not result.warnings


@pytest.mark.parametrize("kind", ["FedAvg", "Swarm"])
def test_a_job_with_the_former_default_rounds_to_nearest(kind, monkeypatch):
    monkeypatch.setattr(defaults, "CHANGED", ())
    workflow = TypeAdapter(AnyWorkflow).validate_python({"type": kind, "rounds": ROUNDS})
    accept = [Acceptance(reason="ModelUnchanged")]
    result = testing.run(workflow, make_model(BF16), make_clients(2.0**-7, BF16), accept=accept)
    assert count_steps(result, 2.0**-7) == 0


@pytest.mark.sample(1)
@pytest.mark.integration
@pytest.mark.parametrize("stored", [BF16, np.float32])
def test_a_killed_server_gives_the_same_bytes(stored):
    job = (FedAvg(rounds=ROUNDS), make_model(stored), make_clients(2.0**-7, BF16))
    whole = testing.run(*job)
    for call in range(whole.calls):
        assert testing.run(*job, faults=testing.Faults(kill_before=frozenset({call}))).file == whole.file
