"""Every metric that a script sends counts, and one that the job names must be sent."""

import numpy as np
import pytest

import fedjob
from fedjob import testing
from fedjob.api import Acceptance, CrossSiteEvaluation, FedAvg, StopWhen
from fedjob.api.limits import ANSWER_METRICS
from fedjob.errors import JobFailed
from fedjob.model import values
from fedjob.training.repeated_metrics import choose_suffix

START = {"w": np.zeros(2, np.float32)}
NAMES = [f"validation/{kind}/structure_{number}" for kind in "abcde" for number in range(104)]


def site(score, rounds=None):
    """Return a site that reports `score(round)`, and notes in `rounds` which ones it trains."""

    def answer(model):
        metrics = score(model.current_round)
        if fedjob.is_evaluate():
            return fedjob.FLModel(metrics=metrics)
        if rounds is not None:
            rounds.append(model.current_round)
        meta = {"num_examples": 10, "num_evaluated": dict.fromkeys(metrics, 5)}
        return fedjob.FLModel(params={"w": model.params["w"] + 1}, metrics=metrics, meta=meta)

    return answer


def stopping_on(metric, rounds):
    return FedAvg(rounds=rounds, stop_when=StopWhen(metric=metric, goal="Maximize", value=2))


def test_five_metrics_of_104_structures_all_count_and_the_named_one_is_shown_first():
    sites = {
        "a": site(lambda _: dict.fromkeys([*NAMES, "mean"], 0.9)),
        "b": site(lambda _: dict.fromkeys([*NAMES[20:], "mean"], 0.5)),
    }
    result = testing.run(stopping_on("mean", 2), START, sites)
    metrics = result.history[0].metrics
    assert metrics == pytest.approx({**dict.fromkeys([*NAMES, "mean"], 0.7), **dict.fromkeys(NAMES[:20], 0.9)})
    assert next(iter(metrics)) == "mean"
    assert not result.warnings


def test_a_cross_site_evaluation_keeps_every_metric():
    def script():
        model = {"w": np.zeros(2, np.float32)}
        fedjob.init(model)
        while fedjob.is_running():
            fedjob.receive(into=model)
            model["w"] += fedjob.is_train()
            params = None if fedjob.is_evaluate() else model
            fedjob.send(fedjob.FLModel(params=params, metrics=dict.fromkeys(NAMES, 0.5)))

    result = testing.run(CrossSiteEvaluation(rounds=1), None, {name: testing.Script(script) for name in "ab"})
    assert {len(cell.metrics) for cell in result.history[-1].details.matrix} == {len(NAMES)}


def test_too_many_or_equal_names_are_an_error_in_the_script():
    with pytest.raises(ValueError, match="metrics has 2,049 names, expected at most 2,048"):
        values.scores(dict.fromkeys(range(ANSWER_METRICS.value + 1), 0))
    with pytest.raises(ValueError, match="two names that both read '1'"):
        values.scores({1: 0.5, "1": 0.7})


@pytest.mark.parametrize(
    ("metric", "sent", "failing_round"),
    [
        ("acuracy", ["accuracy", "loss"], 1),
        ("Accuracy", ["accuracy"], 1),
        ("dice", ["mean_dice"], 1),
        ("acc", ["eval_accuracy"], 1),
        ("val_accuracy", ["validation/acc"], 1),
        ("auc", ["accuracy"], 8),
        ("auc", [], 8),
    ],
)
def test_a_named_metric_that_does_not_come_fails_the_job_at_once_if_it_is_misspelled(metric, sent, failing_round):
    rounds = []
    with pytest.raises(JobFailed, match=f"MetricNotReported: spec.workflow.stopWhen names {metric}"):
        testing.run(stopping_on(metric, 8), START, {"a": site(lambda _: dict.fromkeys(sent, 0.5), rounds)})
    assert len(rounds) == failing_round


@pytest.mark.parametrize("sent", [{"accuracy": 0.5}, {"auc": float("nan")}])
def test_a_short_job_without_a_value_of_the_metric_fails_at_its_end_unless_it_accepts_that(sent):
    sites = {"a": site(lambda _: sent)}
    with pytest.raises(JobFailed, match="MetricNotReported"):
        testing.run(stopping_on("auc", 2), START, sites)
    result = testing.run(stopping_on("auc", 2), START, sites, accept=[Acceptance(reason="MetricNotReported")])
    assert (result.best, list(result.warnings)) == (None, [])


@pytest.mark.parametrize(
    ("metric", "always"),
    [
        ("val_accuracy", "accuracy"),
        ("accuracy", "train_accuracy"),
        ("accuracy", "batch_accuracy"),
        ("test_accuracy", "best_accuracy"),
        ("top1_accuracy", "top5_accuracy"),
        ("dice", "dice_loss"),
        ("dice", "dice_1"),
    ],
)
def test_a_script_may_validate_only_every_tenth_round(metric, always):
    def score(number):
        return {always: 0.5, metric: 0.5} if number % 10 == 9 else {always: 0.5}

    result = testing.run(stopping_on(metric, 12), START, {"a": site(score)})
    assert result.best["w"][0] == 9
    assert not result.warnings


def test_the_site_with_the_named_metric_may_miss_the_first_round():
    sites = {"a": site(lambda _: {"val_accuracy": 0.5}), "b": site(lambda _: {"accuracy": 0.5})}
    workflow = stopping_on("accuracy", 2).model_copy(update={"quorum": 1})
    result = testing.run(workflow, START, sites, faults=testing.Faults(silent={"b": frozenset({0})}))
    assert result.best["w"][0] == 1


@pytest.mark.parametrize(
    ("known", "suffix"),
    [({}, ""), ({"loss": 1, "f1": 0}, ""), ({"loss": 2, "f1": 0}, "_2"), ({"loss": 2, "loss_2": 3}, "_3")],
)
def test_a_further_evaluation_replaces_no_value(known, suffix):
    assert choose_suffix(known, {"loss": 1, "f1": 0}) == suffix
