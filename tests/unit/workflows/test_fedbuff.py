"""Laws of FedBuff."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import numpy as np
import pytest
from pydantic import ValidationError

from fedjob import FLModel, JobFailed, testing
from fedjob.api import Exchange, FedAvg, FedAvgOptions
from fedjob.api.v1alpha1.workflow import broken_round_rules
from fedjob.api.v1alpha1.workflows.fedbuff import FedBuff, FedBuffOptions
from fedjob.workflows.sampling import sample

Network = Callable[..., testing.Result]
START = {"w": np.arange(5, dtype=np.float32), "constant": np.array([-np.inf, -0.0]), "steps": np.int64(0)}
TARGETS = {"a": -3.0, "b": 1.0, "c": 8.0}
SPEEDS = testing.Faults(slow={"a": 10.0, "b": 23.0, "c": 57.0})


def towards(target: float) -> testing.Client:
    def train(model: FLModel) -> FLModel:
        w = model.params["w"]
        params = {**model.params, "w": w + np.float32(0.3) * (target - w), "steps": np.int64(model.params["steps"] + 1)}
        return FLModel(params=params, metrics={"first": float(w[0])}, meta={"num_examples": abs(target)})

    return train


def declines(_: FLModel) -> FLModel:
    raise testing.Decline("no data")


THREE = {site: towards(target) for site, target in TARGETS.items()}


def fedbuff(rounds: int, k: int, **options: Any) -> FedBuff:
    return FedBuff(rounds=rounds, quorum=k, options=FedBuffOptions(**options))


def staleness(result: testing.Result) -> list[dict[str, int]]:
    return [dict(record.details.staleness) for record in result.history]


def reasons(result: testing.Result) -> list[tuple[int, str, str]]:
    return [(record.round, each.site, each.reason) for record in result.history for each in record.missing]


def by_the_paper(result: testing.Result, rate: float = 1.0, exponent: float = 0.5) -> Any:
    """Compute the final model from the history's arrivals alone."""
    w = [np.arange(5.0)]
    for t, buffer in enumerate(staleness(result)):
        steps = [(1 + tau) ** -exponent * 0.3 * (TARGETS[site] - w[t - tau]) for site, tau in buffer.items()]
        w.append(w[t] + rate * sum(steps) / len(buffer))
    return pytest.approx(w[-1], abs=1e-5)


@pytest.mark.sample(2)
@pytest.mark.parametrize("exchange", [Exchange(), Exchange(params="Diff", dtype="F16")], ids=["weights", "differences"])
def test_law_a_buffer_of_all_sites_is_uniform_fedavg_bit_for_bit(network: Network, exchange: Exchange) -> None:
    uniform = testing.run(FedAvg(rounds=3, options=FedAvgOptions(weighting="Uniform")), START, THREE, exchange=exchange)
    assert network(fedbuff(3, 3), START, THREE, exchange=exchange).file == uniform.file


def test_law_a_buffer_of_one_applies_each_update_as_it_arrives() -> None:
    """Site a returns after 10, 20, … seconds, b after 23 and 46, c after 57."""
    result = testing.run(fedbuff(8, 1), START, THREE, faults=SPEEDS)
    assert staleness(result) == [{"a": 0}, {"a": 0}, {"b": 2}, {"a": 1}, {"a": 0}, {"b": 2}, {"a": 1}, {"c": 7}]
    assert result.params["w"] == by_the_paper(result)


@pytest.mark.parametrize("exchange", [Exchange(), Exchange(params="Diff")], ids=["weights", "differences"])
def test_law_the_sum_of_discounted_updates_is_divided_by_the_size_of_the_buffer(exchange: Exchange) -> None:
    workflow = fedbuff(6, 2, learning_rate=0.75, staleness_exponent=1.0)
    result = testing.run(workflow, START, THREE, faults=SPEEDS, exchange=exchange)
    assert result.params["w"] == by_the_paper(result, 0.75, 1.0)
    assert (staleness(result)[2], result.history[2].details.weights) == ({"a": 0, "c": 2}, {"a": 0.375, "c": 0.125})


def test_law_each_version_takes_k_updates_and_each_update_counts_once() -> None:
    result = testing.run(FedBuff(rounds=9), START, THREE, faults=SPEEDS)  # K is a majority
    used = {(site, t - tau) for t, buffer in enumerate(staleness(result)) for site, tau in buffer.items()}
    assert (result.rounds, len(used), len(result.trained.keys() - used)) == (9, 18, 1)
    assert [record.contributors for record in result.history] == [tuple(buffer) for buffer in staleness(result)]


def test_law_no_update_is_staler_than_allowed() -> None:
    result = testing.run(fedbuff(6, 1, max_staleness=2), START, THREE, faults=SPEEDS)
    assert max(tau for buffer in staleness(result) for tau in buffer.values()) == 2
    assert reasons(result) == [(2, "c", "TooStale"), (5, "c", "TooStale")]


def test_law_a_server_killed_before_any_step_ends_with_the_same_bytes_and_no_site_trains_twice(crash_points) -> None:
    workflow = fedbuff(3, 2, evaluate=True)
    undisturbed = testing.run(workflow, START, THREE, faults=SPEEDS)
    for k in crash_points(range(undisturbed.calls)):
        killed = testing.run(workflow, START, THREE, faults=replace(SPEEDS, kill_before=frozenset({k, k + 7})))
        assert (killed.file, killed.trained) == (undisturbed.file, undisturbed.trained), k
        assert staleness(killed) == staleness(undisturbed), k


def test_law_with_kills_and_any_arrivals_the_history_explains_the_model(crash_points) -> None:
    workflow, clients = fedbuff(5, 1, max_staleness=2), {**THREE, "d": declines}
    for k in crash_points(range(0, 40, 2)):
        result = testing.run(workflow, START, clients, faults=testing.Faults(k, frozenset({k, k + 5})))
        assert result.params["w"] == by_the_paper(result), k
        assert set(result.trained.values()) == {1}, k


def test_law_tensors_that_no_gradient_trains_are_only_averaged() -> None:
    result = testing.run(fedbuff(2, 3, learning_rate=9.0, buffers=("w",)), START, THREE)
    assert result.file == testing.run(fedbuff(2, 3), START, THREE).file


def test_a_step_beyond_the_dtype_fails_the_job() -> None:
    with pytest.raises(JobFailed, match="OutOfRange"):
        testing.run(fedbuff(1, 1, learning_rate=1e40), START, THREE)


def test_only_so_many_sites_train_at_once_chosen_by_the_seed() -> None:
    result = testing.run(FedBuff(rounds=6, clients_per_round=1, seed=5), START, THREE)
    assert list(result.trained) == [(*sample("abc", 1, 5, t), t) for t in range(6)]


def test_a_site_that_declines_is_replaced_within_the_round() -> None:
    result = testing.run(FedBuff(rounds=4, clients_per_round=1), START, {"a": declines, "b": declines, "c": THREE["c"]})
    assert staleness(result) == [{"c": 0}] * 4
    assert {reason for *_, reason in reasons(result)} == {"Declined"}


def test_a_buffer_that_cannot_fill_fails_the_job_by_name() -> None:
    with pytest.raises(JobFailed, match=r"round 1: 3 results needed, 2 can arrive \(c: Declined: no data\)"):
        testing.run(fedbuff(2, 3), START, {**THREE, "c": declines})


def test_a_site_that_misses_its_deadline_gets_a_newer_model() -> None:
    faults = testing.Faults(slow={"a": 10.0, "b": 3.0}, silent={"b": frozenset({0})})
    workflow = FedBuff(rounds=4, quorum=1, round_timeout_seconds=25)
    result = testing.run(workflow, START, {site: THREE[site] for site in "ab"}, faults=faults)
    assert (reasons(result), staleness(result)[3]) == ([(2, "b", "DeadlineExceeded")], {"b": 0})


def test_sites_in_flight_evaluate_the_final_model() -> None:
    result = testing.run(fedbuff(2, 1, evaluate=True), START, THREE, faults=SPEEDS)
    scores = {site: part.metrics["first"] for site, part in result.history[-1].sites.items()}
    assert scores == dict.fromkeys("abc", result.params["w"][0])


def test_what_an_asynchronous_round_cannot_honour_is_refused() -> None:
    with pytest.raises(ValidationError, match="keeps late updates"):
        FedBuff(rounds=1, close="Quorum")
    assert [rule.path for rule in broken_round_rules(FedBuff(rounds=1), 3, required=1)] == [("type",)]
