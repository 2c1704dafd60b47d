"""What holds for every workflow that refines FedAvg."""

from __future__ import annotations

from typing import Any

import ml_dtypes
import numpy as np
import pytest
from numpy.testing import assert_allclose

from fedjob import FLModel, JobFailed, LocalProtocolError, testing
from fedjob.api import Exchange
from fedjob.testing import Faults, run
from fedjob.workflows.updates import task_kinds
from harness.quadratics import START, Site, error, pushing, sites, workflow

WEIGHTED = ["FedProx", "Ditto", "FedOpt", "FedAvgM", "FedNova"]
MEANS = [*WEIGHTED, "SCAFFOLD", "FedDyn"]
BY_DISTANCE = ["Krum", "RFA", "CenteredClipping", "NormClipping"]
ALL = [*MEANS, "Median", "TrimmedMean", *BY_DISTANCE]
FOR_THREE_SITES = {"Krum": {"attackers": 0}, "RFA": {"iterations": 3}}


def small(name: str, rounds: int, **options: Any) -> Any:
    return workflow(name, rounds, **FOR_THREE_SITES.get(name, {}), **options)


def scripts(clients: dict[str, Site], **constants: Any) -> dict[str, testing.Client]:
    """Return scripts that suit Ditto too. constants: tensors that they send, times their number of examples."""

    def script(site: Site) -> testing.Client:
        def train(received: FLModel) -> FLModel:
            received.personal.apply(START, START, 0.1)
            sent = site(received)
            sent.params |= {key: value * site.examples for key, value in constants.items()}
            return sent

        return train

    return {name: script(site) for name, site in clients.items()}


@pytest.mark.sample(6)
@pytest.mark.parametrize("name", ALL)
def test_law_a_killed_server_and_any_order_of_arrival_give_the_same_bytes(name: str, crash_points) -> None:
    job, start = small(name, 2), {"w": START["w"].astype(np.float32)}
    undisturbed = run(job, start, scripts(sites()))
    for k in crash_points(range(0, undisturbed.calls, 1 if name == "SCAFFOLD" else 4)):  # all make the same calls
        killed = run(job, start, scripts(sites()), faults=Faults(k, frozenset({k})))
        assert (killed.file, killed.trained) == (undisturbed.file, undisturbed.trained), k


@pytest.mark.parametrize("name", ALL)
def test_it_samples_as_fedavg_does_and_ends_with_the_evaluation(name: str) -> None:
    ours, plain = (run(small(each, 2, sampled=3, evaluate=True), START, scripts(sites(5))) for each in (name, "FedAvg"))
    assert (ours.rounds, ours.trained) == (3, plain.trained)


def test_a_round_may_close_at_its_quorum() -> None:
    job = workflow("Median", 1).model_copy(update={"quorum": 2, "close": "Quorum"})
    assert len(run(job, START, sites(4)).history[0].contributors) == 2


@pytest.mark.parametrize("name", ALL)
def test_differences_give_the_model_that_weights_give(name: str) -> None:
    full, diff = (run(small(name, 2), START, scripts(sites()), exchange=Exchange(params=p)) for p in ("Full", "Diff"))
    assert error(diff, full.params["w"]) < 1e-12


@pytest.mark.sample(8)
@pytest.mark.filterwarnings("error::RuntimeWarning")
@pytest.mark.parametrize("params", ["Full", "Diff"])
@pytest.mark.parametrize("name", ALL)
def test_masks_and_integers_pass_a_model_in_bfloat16(name: str, params: Any) -> None:
    mask = np.float32([0, -np.inf, np.nan])
    start = {"w": START["w"].astype(ml_dtypes.bfloat16), "mask": mask, "n": np.int64(0), "scale": np.float32(2)}
    result = run(small(name, 2), start, scripts(sites(), n=np.int64(7)), exchange=Exchange(params=params))
    np.testing.assert_array_equal(result.params["mask"], mask)
    assert (result.params["n"], result.params["scale"]) == (7 if name in MEANS else 14, 2)
    assert result.params["w"].dtype == ml_dtypes.bfloat16
    assert error(result, run(small(name, 2), START, scripts(sites())).params["w"]) < 0.05


@pytest.mark.parametrize(
    ("name", "options"),
    [
        *((n, {}) for n in MEANS),
        *((n, {"weighting": "Uniform"}) for n in WEIGHTED),
        ("SCAFFOLD", {"serverLearningRate": 2}),
    ],
)
def test_buffers_are_averaged_with_the_weights_that_the_history_has(name: str, options: dict[str, Any]) -> None:
    p = np.array([1, 2, 3] if name in WEIGHTED and not options else [2, 2, 2]) / 6
    clients = scripts(sites(), running_var=np.full(1, 0.01))
    result = run(small(name, 1, **options), {**START, "running_var": np.ones(1)}, clients)
    assert_allclose(result.params["running_var"], p @ [0.01, 0.02, 0.03])
    assert result.history[0].details.weights == pytest.approx(dict(zip(clients, p, strict=True)))


@pytest.mark.parametrize("name", ALL)
def test_drift_is_recorded_where_it_is_free_or_asked_for(name: str) -> None:
    clients = sites()
    drift = run(small(name, 1), START, scripts(clients)).history[0].details.drift
    if name not in BY_DISTANCE:
        assert not drift
        drift = run(small(name, 1, drift=True), START, scripts(clients)).history[0].details.drift
    assert drift == pytest.approx({key: np.linalg.norm(s.seen[0][2] - START["w"]) for key, s in clients.items()})


@pytest.mark.parametrize("name", ["FedProx", "SCAFFOLD", "FedNova", "FedDyn"])
def test_a_script_without_the_correction_gets_an_error(name: str) -> None:
    with pytest.raises(LocalProtocolError, match=rf"{name} saw no training step: call received\.correction\.attach"):
        run(workflow(name, 1), START, pushing(1))


def test_optimizer_params_are_refused_and_not_dropped() -> None:
    with pytest.raises(JobFailed, match="does not average optimizer_params; omit them"):
        run(workflow("FedOpt", 1), START, {"a": lambda _: FLModel(params=START, optimizer_params=START)})


def test_an_update_has_params_and_what_the_workflow_needs_reported() -> None:
    train, evaluate = task_kinds("steps").values()
    assert (train.name, train.returns, train.reports, evaluate.name) == ("Train", ("params",), ("steps",), "Evaluate")


def test_a_final_evaluation_without_results_does_not_fail_the_job() -> None:
    faults = Faults(silent=dict.fromkeys(("s0", "s1"), frozenset({1})))
    training, evaluation = run(workflow("FedAvg", 1, evaluate=True), START, pushing(1, 2), faults=faults).history
    assert training.details.weights == pytest.approx({"s0": 1 / 3, "s1": 2 / 3})
    assert not evaluation.contributors
