"""Classes, labels, subgroups, a regression and scores of single cases are pooled as one binary score is."""

from functools import cache, partial

import numpy as np
import pytest
from sklearn import metrics

import fedjob
from fedjob import FLModel, testing
from fedjob.api import FedAvg, OperatingPoint, Privacy, StopWhen
from fedjob.errors import JobFailed
from fedjob.results.report.score_tables import format_threshold
from harness import scored_study as study
from harness.masking import MASKS
from harness.sampling import rotate_steps
from harness.scored_study import find_row

MODEL = {"w": np.zeros(1)}
PLAIN = Privacy()
PRIVACIES = pytest.mark.parametrize("privacy", [PLAIN, MASKS], ids=["plain", "masks"])
NINETY = OperatingPoint(sensitivity=0.9)
ALL = study.join(map(study.draw, "abc"))


def run(main, sites="abc", workflow=FedAvg(rounds=0), **more):
    external = [site for site in sites if site in "xy"]
    return testing.run(workflow, MODEL, dict.fromkeys(sites, testing.Script(main)), evaluate_only=external, **more)


def scoring(add):
    """Return a script that calls `add` with its site and the received weight."""

    def main():
        fedjob.init(MODEL)
        while (received := fedjob.receive()) is not None:
            add(fedjob.get_site_name(), float(received.params["w"][0]))
            fedjob.send(FLModel(params={"w": received.params["w"] + fedjob.is_train()}, metrics={}))

    return main


def test_the_average_of_equal_structures_has_their_students_interval():
    scores = np.repeat([[0.6], [0.8], [0.9]], 2, axis=1)
    result = run(scoring(lambda *_: fedjob.add_case_scores("dice", scores)), sites="a")
    lows = [row.figures["mean"].low for row in result.history[0].details.scores]
    assert lows == pytest.approx([0.7667 - 4.3027 * 0.0882] * 3, abs=1e-3)


@cache
def run_study(privacy):
    return run(study.main, "abcxy", privacy=privacy, operating_point=None)


@pytest.mark.integration
@PRIVACIES
def test_every_score_is_that_of_the_rows_together(privacy):
    result = run_study(privacy)
    [final] = result.history
    assert not result.warnings
    study.assert_pooled(final.metrics, ALL)
    confusion = metrics.confusion_matrix(ALL.classes, ALL.of_classes.argmax(axis=1))
    np.testing.assert_array_equal(find_row(final.details.scores, "MultiClass", "type").confusion, confusion)
    assert find_row(final.details.scores, "Cases").rows == len(ALL.dice)
    last = find_row(final.details.scores, "Cases", column=study.STRUCTURES[-1])
    assert last.rows == np.isfinite(ALL.dice[:, -1]).sum()
    assert last.figures["sd"].value == pytest.approx(np.nanstd(ALL.dice[:, -1], ddof=1), rel=1e-12)
    for external in result.external:
        study.assert_pooled(external.metrics, study.draw(external.site))
        assert external.examples == study.SIZES[external.site]


@pytest.mark.integration
def test_masks_change_no_figure_and_hide_those_of_each_site():
    plain, masked = (run_study(privacy).history[0] for privacy in (PLAIN, MASKS))
    assert masked.details == plain.details
    assert not any(site.scores or site.metrics for site in masked.sites.values())
    study.assert_pooled(plain.sites["c"].metrics, study.draw("c"))


@pytest.mark.integration
def test_a_site_that_lacks_a_class_has_no_metric_of_the_same_name_as_the_average_of_all():
    site = run_study(PLAIN).history[0].sites["b"]
    assert {"dice", "auc", "type/auc", "dice_organ103"}.isdisjoint(site.metrics)
    assert {"dice_organ0", "auc_finding_0", "r2", "type/accuracy"} <= site.metrics.keys()
    assert find_row(site.scores, "Cases").note == "The averages are over 103 of 104, without organ103."


@pytest.mark.integration
def test_several_external_sites_are_pooled_too():
    [pooled] = run_study(PLAIN).external_pooled
    study.assert_pooled(pooled.metrics, study.join(map(study.draw, "xy")))


@pytest.mark.nightly
@PRIVACIES
@pytest.mark.parametrize("steps", [slice(-3, -2), slice(None)])
@pytest.mark.timeout(900)
def test_a_kill_of_the_server_changes_no_figure(privacy, steps):
    job = partial(run, study.main, "abcx", FedAvg(rounds=1, options={"evaluate": True}), operating_point=NINETY)
    calm = job(privacy=privacy)
    for step in rotate_steps(range(calm.calls)[steps]):
        result = job(privacy=privacy, faults=testing.Faults(kill_before=frozenset([step])))
        assert [each.details for each in result.history] == [each.details for each in calm.history], step
        assert result.external == calm.external


def draw_one_label(site, weight=0.0):
    rows = study.draw(site)
    return rows.labels[:, 0], rows.of_labels[:, 0] ** (1 + weight), rows.is_female


def add_one_label(site, weight):
    y, p, is_female = draw_one_label(site, weight)
    fedjob.add_scores(y[is_female], p[is_female], name="female")
    fedjob.add_scores(y, p)
    fedjob.add_scores(is_female, 1 - p, name="sex")


def assert_counted(row, y, p, threshold):
    assert row.threshold == threshold
    np.testing.assert_array_equal(row.confusion, metrics.confusion_matrix(y, p >= threshold))


@PRIVACIES
def test_subgroups_sites_and_the_external_site_are_scored_at_the_pooled_threshold(privacy):
    result = run(scoring(add_one_label), "abcx", privacy=privacy, operating_point=NINETY)
    [final] = result.history
    y, p, is_female = ALL.labels[:, 0], ALL.of_labels[:, 0], ALL.is_female
    threshold = find_row(final.details.scores, "Binary").threshold
    _, recall, thresholds = metrics.roc_curve(y, p, drop_intermediate=False)
    assert threshold == pytest.approx(thresholds[recall >= 0.9][0], abs=2e-4)
    assert 0.9 <= final.metrics["recall"] < 0.903

    assert_counted(find_row(final.details.scores, "Binary"), y, p, threshold)
    assert_counted(find_row(final.details.scores, "Binary", "female"), y[is_female], p[is_female], threshold)
    assert_counted(find_row(result.external[0].scores, "Binary"), *draw_one_label("x")[:2], threshold)
    assert 0.9 <= final.metrics["sex/recall"] < 0.903, "another outcome has its own threshold"
    if privacy is PLAIN:
        y, p, _ = draw_one_label("b")
        assert_counted(find_row(final.sites["b"].scores, "Binary"), y, p, threshold)
        assert final.sites["b"].metrics["recall"] == metrics.recall_score(y, p >= threshold)
    assert bool(find_row(result.external[0].scores, "Binary").curves) == (privacy is PLAIN)


def test_the_best_model_is_validated_at_its_own_threshold():
    stop = StopWhen(metric="brier", goal="Minimize", patience_rounds=2)
    workflow = FedAvg(rounds=9, stop_when=stop, options={"evaluate": True})
    result = run(scoring(add_one_label), "ax", workflow, operating_point=OperatingPoint(specificity=0.8))
    weights = {"final": result.params["w"][0], "best": result.best["w"][0]}
    assert weights["final"] > weights["best"]
    for external in result.external:
        weight = weights[external.model]
        threshold = find_row(result.history[int(weight)].details.scores, "Binary").threshold
        y, p, _ = draw_one_label("a", weight)
        assert 0.8 <= np.mean(p[~y] < threshold) < 0.805
        assert_counted(find_row(external.scores, "Binary"), *draw_one_label("x", weight)[:2], threshold)


@pytest.mark.parametrize("point", [NINETY, OperatingPoint(threshold=0.25)])
def test_a_threshold_that_only_external_rows_could_choose_says_so(point):
    result = run(scoring(add_one_label), "xy", operating_point=point)
    rows = [find_row(each.scores, "Binary") for each in (*result.external, *result.external_pooled)]
    assert len({row.threshold for row in rows}) == 1
    assert all(("chosen on the external rows" in row.note) == (point is NINETY) for row in rows)


@PRIVACIES
def test_columns_are_matched_by_name_and_empty_lists_fit_any(privacy):
    def add(site, _):
        rows, order = study.draw(site), slice(None, None, -1 if site == "c" else 1)
        names = np.array(study.CLASSES)
        labels, probabilities = ([], []) if site == "a" else (names[rows.classes], rows.of_classes[:, order])
        fedjob.add_scores(labels, probabilities, classes=names[order])

    result = run(scoring(add), privacy=privacy)
    rows = study.join(map(study.draw, "bc"))
    assert not result.warnings
    found = find_row(result.history[0].details.scores, "MultiClass").confusion
    np.testing.assert_array_equal(found, metrics.confusion_matrix(rows.classes, rows.of_classes.argmax(axis=1)))


@PRIVACIES
def test_a_site_with_other_columns_costs_only_that_outcome(privacy):
    def add(site, _):
        fedjob.add_predictions([1, 2], [1, 3])
        fedjob.add_case_scores("dice", np.ones((4, 2 if site == "b" else 3)))

    result = run(scoring(add), privacy=privacy)
    assert result.history[0].metrics.keys() == {"mae", "rmse", "r2"}
    [warning] = result.warnings
    assert "dice has other columns at a than at b; pass the same columns" in warning.message


@pytest.mark.security
@PRIVACIES
def test_a_subgroup_of_one_site_is_pooled_only_without_masks(privacy):
    def add(site, _):
        fedjob.add_predictions([1, 2], [1, 3])
        if site == "a":
            fedjob.add_predictions([1], [5], name="children")

    result = run(scoring(add), privacy=privacy)
    assert result.history[0].metrics.get("children/mae") == (4 if privacy is PLAIN else None)
    assert [("b, c did not add" in warning.message) for warning in result.warnings] == [True] * (privacy is MASKS)


@pytest.mark.security
@PRIVACIES
def test_a_site_withholds_what_is_smaller_than_its_policy_allows(privacy, monkeypatch):
    def configure(*arguments, real=testing._site_config):
        config = real(*arguments)
        return config.model_copy(update={"min_count": 10 * (config.site in "bx")})

    def add(site, _):
        rows = study.draw(site)
        rows.labels[5:, 1] &= site not in "bx"
        rows.labels[:3, 1] = True
        fedjob.add_scores(rows.labels[:, :2], rows.of_labels[:, :2])

    monkeypatch.setattr(testing, "_site_config", configure)
    result = run(scoring(add), "abcx", privacy=privacy)
    _, common, rare = result.history[0].details.scores
    assert (common.rows, common.sites, common.withheld) == (2800, 3, 0)
    assert (rare.rows, rare.sites, rare.withheld) == ((0, 0, 1) if privacy.masks else (2300, 2, 1))
    assert [(row.rows, row.withheld) for row in result.external[0].scores[1:]] == [(600, 0), (0, 1)]
    assert not result.warnings


@pytest.mark.sample(1)
@PRIVACIES
def test_a_later_job_gives_the_same_counts_at_the_printed_thresholds(privacy):
    def add(site, _):
        rows = study.draw(site)
        fedjob.add_scores(rows.labels, rows.of_labels, classes=study.LABELS)

    _, *chosen = run(scoring(add), "abcx", operating_point=NINETY).external[0].scores
    listed = [{"name": row.column, "threshold": float(format_threshold(row.threshold))} for row in chosen]
    printed = OperatingPoint(thresholds=listed)
    _, *repeated = run(scoring(add), "abcx", privacy=privacy, operating_point=printed).external[0].scores
    assert [(row.threshold, row.confusion) for row in repeated] == [(row.threshold, row.confusion) for row in chosen]


def test_the_counts_are_exact_at_the_threshold_that_the_table_states():
    [final] = run(scoring(add_one_label), operating_point=OperatingPoint(threshold=0.21)).history
    row = find_row(final.details.scores, "Binary")
    assert 0.2098 < row.threshold <= 0.21
    assert_counted(row, ALL.labels[:, 0], ALL.of_labels[:, 0], row.threshold)


def test_a_metric_of_the_final_evaluation_alone_cannot_stop_a_job_unnoticed():
    stop = StopWhen(metric="auc", goal="Maximize", patience_rounds=1)
    script = scoring(lambda *at: fedjob.is_evaluate() and add_one_label(*at))
    result = run(script, workflow=FedAvg(rounds=2, stop_when=stop, options={"evaluate": True}))
    assert ["only the final evaluation has auc" in warning.message for warning in result.warnings] == [True]


def test_subgroups_without_their_whole_say_that_their_thresholds_differ():
    def add(site, _):
        y, p, is_female = draw_one_label(site)
        fedjob.add_scores(y[is_female], p[is_female], name="female")
        fedjob.add_scores(y[~is_female], p[~is_female], name="male")

    rows = run(scoring(add), operating_point=NINETY).history[0].details.scores
    assert ["chosen on these rows alone" in row.note for row in rows] == [True, True]


@PRIVACIES
@pytest.mark.parametrize(("step", "best"), [(1, 0), (-1, 2)], ids=["worse", "better"])
def test_a_pooled_final_score_is_not_compared_with_the_means_of_earlier_rounds(privacy, step, best):
    def main():
        fedjob.init(MODEL)
        age = study.draw(fedjob.get_site_name()).age
        while (received := fedjob.receive()) is not None:
            predicted = age + 5 + step * received.params["w"]
            if fedjob.is_evaluate():
                fedjob.add_predictions(age, predicted)
            scores = {"r2": metrics.r2_score(age, predicted)}
            fedjob.send(FLModel(params={"w": received.params["w"] + fedjob.is_train()}, metrics=scores))

    stop = StopWhen(metric="r2", goal="Maximize", patience_rounds=5)
    result = run(main, workflow=FedAvg(rounds=2, stop_when=stop, options={"evaluate": True}), privacy=privacy)
    assert result.history[-1].metrics["r2"] > result.history[0].metrics["r2"]
    assert result.best["w"] == pytest.approx([best], abs=1e-3)


@pytest.mark.parametrize("external", [[], ["a"]])
def test_a_job_of_0_rounds_fails_if_all_metrics_are_nan(external):
    with pytest.raises(JobFailed, match="NoScores"):
        testing.run(FedAvg(rounds=0), MODEL, {"a": lambda _: FLModel(metrics={"auc": np.nan})}, evaluate_only=external)


def test_a_job_of_0_rounds_names_a_site_that_has_trained():
    result = testing.run(
        FedAvg(rounds=0), MODEL, {"a": lambda _: FLModel(params={"w": np.ones(1)}, metrics={"loss": 0})}
    )
    assert ["a has changed the weights" in warning.message for warning in result.warnings] == [True]
