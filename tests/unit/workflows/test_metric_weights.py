"""An unchanged model keeps its score: 0.7 over all evaluated rows, and 0.86 by training examples."""

import numpy as np
import pytest

import fedjob
from fedjob import testing
from fedjob.api import FedAvg, Privacy

START = {"w": np.zeros(2, np.float32)}
ROWS = {"num_evaluated": 100}


def site(examples, accuracy, in_rounds, at_end, name="accuracy"):
    def answer(model):
        w = model.params["w"]
        if fedjob.is_evaluate():
            return fedjob.FLModel(metrics={"accuracy": accuracy}, meta=at_end)
        meta = {"num_examples": examples + 50 * model.current_round, **in_rounds}
        return fedjob.FLModel(params={"w": w + 1}, metrics={name: accuracy}, meta=meta)

    return answer


def run(large, small=None, max_examples=None, **options):
    sites = {"large": site(900, 0.9, *large), "small": site(100, 0.5, *(small or large))}
    return testing.run(FedAvg(rounds=2, max_examples=max_examples, options={"evaluate": True}), START, sites, **options)


def scores(result):
    return [round(record.metrics["accuracy"], 6) for record in result.history]


@pytest.mark.parametrize(
    ("large", "small", "expected", "warns"),
    [
        ((ROWS, ROWS), None, 0.7, False),
        ((ROWS, {"num_examples": 0, **ROWS}), None, 0.7, False),
        ((ROWS, {}), None, 0.7, False),
        ((ROWS, {"num_examples": 900}), (ROWS, {"num_examples": 100}), 0.7, False),
        (({"num_evaluated": {"accuracy": np.int64(100)}}, {}), None, 0.7, False),
        ((ROWS, ROWS), ({"num_evaluated": 0},) * 2, 0.9, False),
        (({}, {}), None, 0.86, False),
        (({}, {"num_examples": 226}), ({}, {"num_examples": 25}), 0.86, False),
        (({}, {"num_examples": 100}), None, 0.86, True),
        ((ROWS, ROWS), ({}, {}), 0.86, True),
        (({"num_evaluated": "100"}, {}), None, 0.86, True),
        (({"num_evaluated": -1}, {}), ({"num_evaluated": 10**400}, {}), 0.86, True),
    ],
)
def test_every_round_has_the_same_weights(large, small, expected, warns):
    result = run(large, small)
    assert scores(result) == [expected] * 3
    assert [each.reason for each in result.warnings] == ["ScoresIncomplete"] * warns


def test_a_metric_of_the_final_evaluation_alone_is_weighted_by_its_examples():
    result = run(({}, {"num_examples": 100}, "training_accuracy"))
    assert result.history[-1].metrics == pytest.approx({"accuracy": 0.7})
    assert not result.warnings


@pytest.mark.parametrize(("in_rounds", "expected"), [(ROWS, 0.7), ({}, 0.86)])
def test_the_weights_survive_a_restart_of_the_server(crash_points, in_rounds, expected):
    for step in crash_points(range(run((in_rounds, {})).calls)):
        result = run((in_rounds, {}), faults=testing.Faults(kill_before=frozenset({step})))
        assert scores(result) == [expected] * 3


def test_a_metric_that_the_counts_omit_is_named():
    def answer(model):
        meta = {"num_evaluated": {"accuracy": 5, "los": 5}}
        return fedjob.FLModel(params={"w": model.params["w"] + 1}, metrics={"accuracy": 1, "loss": 0}, meta=meta)

    [warning] = testing.run(FedAvg(rounds=2), START, {"a": answer, "b": answer}).warnings
    assert warning.message.startswith("loss is weighted by training examples")


def test_max_examples_bounds_the_weight_of_a_site():
    result = run(({"num_evaluated": 1000}, {}), ({"num_evaluated": 10**9}, {}), max_examples=1000)
    assert scores(result) == [0.7] * 3


def test_the_number_of_rows_stays_at_the_site_under_differential_privacy():
    privacy = Privacy(differential={"unit": "Site", "epsilon": 8, "delta": 1e-5, "clip": 1}, metrics="Send")
    result = run((ROWS, ROWS), privacy=privacy, examples={"large": 450, "small": 50})
    assert scores(result) == [0.86] * 3
    assert all(100 not in part.evaluated.values() for record in result.history for part in record.sites.values())


@pytest.mark.parametrize(("at_end", "warns"), [({}, True), (ROWS, False)])
def test_a_site_that_was_never_sampled_needs_a_count_in_the_evaluation(at_end, warns):
    sites = {"large": site(900, 0.9, at_end, at_end), "small": site(100, 0.5, at_end, at_end)}
    result = testing.run(FedAvg(rounds=1, clients_per_round=1, options={"evaluate": True}), START, sites)
    assert [each.reason for each in result.warnings] == ["ScoresIncomplete"] * warns


@pytest.mark.parametrize("fallback", [{}, {"NUM_STEPS_CURRENT_ROUND": 3}])
def test_a_mean_of_metrics_never_mixes_examples_with_fallbacks(crash_points, fallback):
    def scoring(accuracy, meta):
        return lambda model: fedjob.FLModel(
            params={"w": model.params["w"] + 1}, metrics={"accuracy": accuracy}, meta=meta
        )

    workflow = FedAvg(rounds=1, options={"evaluate": True, "weighting": "Uniform"})
    sites = {"a": scoring(0.9, {"num_examples": 900}), "b": scoring(0.5, fallback)}
    for step in crash_points(range(testing.run(workflow, START, sites).calls)):
        result = testing.run(workflow, START, sites, faults=testing.Faults(kill_before=frozenset({step})))
        assert scores(result) == [0.7] * 2
