"""Boosted trees on sites that differ: their own metrics, defects, and sites that arrive after the first tree."""

import itertools
import logging

import numpy as np
import pandas as pd
import pytest
from sklearn import datasets, metrics

import fedjob
from fedjob.api import Acceptance
from fedjob.errors import PeerFailed
from fedjob.tabular.boosted_trees.site.trainer import BoostingSite
from fedjob.tabular.boosted_trees.tasks import Sites
from fedjob.testing import Crash, Faults
from harness.boosting import OBJECTIVES, calm, run
from harness.masking import MASKS

FINE = {"bins": 64}
ACCEPT = [Acceptance(reason="SitesDiffer")]


def patients(seed, rows=500, objective="Binary", ages=(18, 90)):
    """Return a site's arguments of `train_trees`."""
    random = np.random.default_rng(seed)
    age, creatinine = random.integers(*ages, rows), random.lognormal(0, 0.35, rows).round(2)
    risk = (age - 54) / 15 + 3 * np.log(creatinine) + random.logistic(size=rows)
    labels = {"Binary": risk > 0, "MultiClass": np.digitize(risk, [-1, 1]), "Regression": 100 + 8 * risk}[objective]
    features = pd.DataFrame({"age": age, "creatinine": creatinine})
    return {"features": features[100:], "labels": labels[100:], "validation": (features[:100], labels[:100])}


def hospitals(objective="Binary"):
    return {site: patients(seed, objective=objective) for seed, site in enumerate("abc")}


def changed(own, **columns):
    return {"features": own["features"].assign(**columns), "labels": own["labels"]}


def differences(result):
    found = (record.details.comparison for record in result.history)
    return [(each.column, each.kind, each.sites) for one in found if one for each in one.differences]


def distortions(result):
    found = (record.details.comparison for record in result.history)
    return [(each.column, each.sites) for one in found if one for each in one.differences if each.distorts]


@pytest.mark.sample(1)
@pytest.mark.parametrize("objective", OBJECTIVES)
def test_each_site_has_its_own_metrics_and_similar_sites_no_warning(objective):
    sites = hospitals(objective)
    result, returned = run(sites, OBJECTIVES[objective])
    assert not result.warnings
    for site, own in sites.items():
        features, labels = own["validation"]
        predicted = returned["a"].predict(features)
        loss = metrics.mean_squared_error if objective == "Regression" else metrics.log_loss
        expected = {"loss": loss(labels, predicted)}
        expected |= {"auc": metrics.roc_auc_score(labels, predicted)} if objective == "Binary" else {}
        found = result.history[-1].sites[site].metrics
        assert {name: found[name] for name in expected} == pytest.approx(expected, rel=1e-6)


@pytest.mark.integration
def test_a_site_that_withholds_its_metrics_has_none_but_the_others_do(monkeypatch):
    def init(site, config, *more, real=BoostingSite.__init__):
        real(site, config.model_copy(update={"withhold_metrics": config.site == "b"}), *more)

    expected, _ = run(hospitals())
    monkeypatch.setattr(BoostingSite, "__init__", init)
    result, _ = run(hospitals(), workflow={"quorum": 3})
    assert result.file == expected.file
    for record, usual in zip(result.history, expected.history, strict=True):
        assert (record.metrics, record.sites["b"].metrics) == ({}, {})
        assert record.sites["a"].metrics == usual.sites["a"].metrics


@pytest.mark.integration
def test_another_unit_is_named_without_any_figure_even_if_the_server_restarts():
    sites = hospitals()
    sites["b"] = changed(sites["b"], creatinine=lambda own: own.creatinine * 88.4)
    with pytest.raises(fedjob.JobFailed, match=r"'creatinine' .* at b, .*site: b, column: creatinine"):
        run(sites)
    accept = [Acceptance(reason="SitesDiffer", site="b", column="creatinine")]
    result, steps = calm(sites, accept=accept)
    assert (result.warnings, differences(result)) == ((), [("creatinine", "Larger", ("b",))])
    again, _ = run(sites, faults=Faults(kill_before=frozenset(steps.values())), accept=accept)
    assert (again.warnings, differences(again)) == (result.warnings, differences(result))


@pytest.mark.sample(1)
@pytest.mark.parametrize("objective", OBJECTIVES)
def test_an_unknown_unit_is_found_by_the_labels(objective):
    sites = hospitals(objective)
    sites["b"] = changed(sites["b"], creatinine=lambda own: own.creatinine * 5.5)
    result, _ = run(sites, OBJECTIVES[objective] | FINE, rounds=1, accept=ACCEPT)
    assert distortions(result) == [("creatinine", ("b",))]


@pytest.mark.sample(1)
@pytest.mark.parametrize("objective", OBJECTIVES)
def test_children_a_marker_and_a_unit_that_the_labels_ignore_do_no_harm(objective):
    sites = hospitals(objective) | {"children": patients(9, objective=objective, ages=(1, 17))}
    sites = {site: changed(own, height=lambda rows: 160 + rows.index % 21) for site, own in sites.items()}
    sites["a"] = changed(sites["a"], height=lambda own: own.height / 100)
    sites["b"] = changed(sites["b"], creatinine=lambda own: own.creatinine.mask(own.index % 5 == 0, -999))
    result, _ = run(sites, OBJECTIVES[objective] | FINE, rounds=1)
    assert {column for column, *_ in differences(result)} >= {"height", "creatinine"}
    assert result.warnings == ()


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    ("options", "rows"),
    [({}, 300), ({}, 5000), ({"classWeights": [1, 20]}, 300), (OBJECTIVES["MultiClass"], 400)],
    ids=["small site", "largest site", "class weights", "three classes"],
)
def test_reversed_labels_are_named_without_validation_rows(options, rows):
    objective = options.get("objective", "Binary")
    own = patients(9, rows, objective)
    reversed_labels = {"features": own["features"], "labels": own["labels"].max() - own["labels"].astype(int)}
    result, _ = run(hospitals(objective) | {"c": reversed_labels}, options, rounds=1, accept=ACCEPT)
    assert distortions(result) == [("label", ("c",))]


@pytest.mark.nightly
@pytest.mark.parametrize("starts", [(332, 387), (294, 331, 368, 405)], ids=["three sites", "five sites"])
def test_reversed_labels_of_the_only_large_site_are_not_blamed_on_the_others(starts):
    x, target = datasets.load_diabetes(return_X_y=True)
    first, *others = np.split(np.random.RandomState(0).permutation(len(x)), starts)
    sites = {f"s{at}": {"features": x[rows], "labels": target[rows] > 140} for at, rows in enumerate(others)}
    sites["large"] = {"features": x[first], "labels": target[first] <= 140}
    assert differences(run(sites, FINE, rounds=1, accept=ACCEPT)[0]) == [("label", "Reversed", ("large",))]


@pytest.mark.sample(2)
@pytest.mark.parametrize("seed", range(10))
def test_sites_with_a_third_each_of_the_only_feature_raise_no_alarm(seed):
    random = np.random.default_rng(seed)
    x = np.sort(random.normal(size=1000))
    y = x + random.normal(size=len(x)) > 0
    thirds = zip("abc", np.array_split(x[:, None], 3), np.array_split(y, 3), strict=True)
    sites = {site: {"features": features, "labels": labels} for site, features, labels in thirds}
    assert not differences(run(sites, {"bins": 256}, rounds=1)[0])


def test_labels_that_follow_tenfold_values_show_that_they_are_real():
    sites = hospitals()
    tenfold = changed(sites["c"], creatinine=lambda t: 10 * t.creatinine)
    with pytest.raises(fedjob.JobFailed, match="site: c, column: creatinine"):
        run({**sites, "c": tenfold}, FINE, rounds=1)
    sicker = tenfold["labels"] | (np.arange(len(tenfold["labels"])) % 4 > 0)
    result, _ = run({**sites, "c": {**tenfold, "labels": sicker}}, FINE, rounds=1)
    assert differences(result) == [("creatinine", "Larger", ("c",))]


def test_labels_in_another_unit_are_named():
    sites = hospitals("Regression")
    sites["a"] = sites["a"] | {"labels": sites["a"]["labels"] / 18}
    assert distortions(run(sites, OBJECTIVES["Regression"], rounds=1, accept=ACCEPT)[0]) == [("label", ("a",))]


@pytest.mark.integration
def test_with_secure_aggregation_the_job_says_that_it_compares_nothing(caplog):
    sites = hospitals()
    sites["b"] = sites["b"] | changed(sites["b"], age=-999)
    with caplog.at_level(logging.INFO):
        result, _ = run(sites, privacy=MASKS)
    assert not result.warnings
    assert "secure aggregation" in (note := result.history[0].details.comparison.skipped)
    assert note in caplog.messages
    assert not any(site.metrics for record in result.history for site in record.sites.values())


@pytest.mark.sample(1)
@pytest.mark.parametrize("split", [{"method": "dirichlet", "alpha": 0.1}, {"method": "label", "classes": 1}])
def test_label_skew_raises_no_alarm(split):
    x, y = datasets.load_iris(return_X_y=True)
    x, y = np.tile(x, (4, 1)), np.tile(y, 4)
    parts = {site: fedjob.partition(y, site=site, sites=list("abc"), **split) for site in "abc"}
    sites = {site: {"features": x[rows], "labels": y[rows]} for site, rows in parts.items()}
    assert not differences(run(sites, OBJECTIVES["MultiClass"], rounds=1)[0])


@pytest.fixture
def arriving_late(monkeypatch):
    """A function that returns the result of a job whose site d, with these arguments, misses the first round."""

    def answer(site, task, real=BoostingSite.answer):
        if (site.config.site, task.round) == ("d", 0):
            raise PeerFailed("d", "Declined", "not ready")
        return real(site, task)

    monkeypatch.setattr(BoostingSite, "answer", answer)
    return lambda own, **more: run(hospitals() | {"d": own}, FINE, rounds=3, **more)[0]


@pytest.mark.nightly
@pytest.mark.usefixtures("_majority_quorum")
def test_a_late_site_like_the_others_gets_no_warning(arriving_late):
    result = arriving_late(patients(9, 3000))
    assert ([len(record.contributors) for record in result.history], result.warnings) == ([3, 4, 4, 4], ())


@pytest.mark.integration
@pytest.mark.sample(1)
@pytest.mark.parametrize(
    "age",
    [lambda own: own.age % 18, lambda own: own.age.mask(own.index % 10 == 0, 120), lambda own: 50 + own.age / 100],
    ids=["all outside", "one value outside", "within one bin"],
)
@pytest.mark.usefixtures("_majority_quorum")
def test_a_late_site_whose_values_the_bins_cannot_tell_apart_fails_the_job(arriving_late, age):
    with pytest.raises(fedjob.JobFailed, match="the bins of 'age' were found without the rows of d,"):
        arriving_late(changed(patients(9), age=age))


@pytest.mark.integration
@pytest.mark.usefixtures("_majority_quorum")
def test_a_late_site_is_compared_with_the_earlier_ones(arriving_late):
    own = patients(9)
    own = {"features": own["features"].assign(creatinine=own["features"].creatinine * 88.4), "labels": ~own["labels"]}
    result = arriving_late(own, accept=[*ACCEPT, Acceptance(reason="BinsDoNotFit", column="creatinine")])
    assert distortions(result) == [("label", ("d",)), ("creatinine", ("d",))]


@pytest.mark.nightly
@pytest.mark.usefixtures("_majority_quorum")
def test_a_late_site_that_no_longer_counts_its_values_takes_part(arriving_late, monkeypatch):
    monkeypatch.setattr(BoostingSite, "_are_cuts_open", lambda *_: False)
    result = arriving_late(patients(9))
    assert result.history[-1].contributors == tuple("abcd")
    assert result.warnings == ()


@pytest.mark.nightly
def test_the_bins_are_found_again_if_the_only_site_restarts_with_other_rows():
    adults, starts = patients(0), itertools.count()
    children = changed(adults, age=lambda own: own.age % 18)
    step = calm({"a": adults}, options=FINE, rounds=3)[1][1]
    sites = {"a": lambda: children if next(starts) else adults}
    result, _ = run(sites, FINE, rounds=3, faults=Faults(crashes={step: Crash("a")}))
    assert result.params["cuts"].tolist() == run({"a": children}, FINE)[0].params["cuts"].tolist()


def test_categories_that_are_numbers_count_as_their_values_whatever_their_order():
    own = patients(0)
    categorical = changed(own, age=lambda frame: pd.Categorical(frame.age, categories=range(100, 0, -1)))
    result, returned = run({"a": categorical})
    assert result.file == run({"a": own})[0].file
    assert (returned["a"].predict(categorical["features"]) == returned["a"].predict(own["features"])).all()
    with pytest.raises(ValueError, match=r"'age' is not numeric; .*get_dummies"):
        returned["a"].predict(own["features"].assign(age=pd.Categorical(["old"] * 400)))


@pytest.mark.nightly
@pytest.mark.parametrize("objective", OBJECTIVES)
def test_sums_that_come_with_the_roll_call_save_two_requests_and_change_nothing(objective, monkeypatch):
    asked = []

    def answer(site, task, real=BoostingSite.answer):
        asked.append((site.config.site, task.round, task.kind))
        return real(site, task)

    def first_sums(site, task, request, real=BoostingSite._first_sums):
        return {} if site.config.site in earlier_release else real(site, task, request)

    monkeypatch.setattr(BoostingSite, "answer", answer)
    monkeypatch.setattr(BoostingSite, "_first_sums", first_sums)
    earlier_release = "abc"
    expected, _ = run(hospitals(objective), OBJECTIVES[objective], rounds=3)
    earlier_release = "b"
    asked.clear()
    result, _ = run(hospitals(objective), OBJECTIVES[objective], rounds=3)
    assert result.file == expected.file
    assert [record.metrics for record in result.history] == [record.metrics for record in expected.history]
    kinds = {site: [kind for *where, kind in asked if where == [site, 1]] for site in "ab"}
    assert kinds == {"a": ["Columns", "Histogram"], "b": ["Columns", "Loss", "Histogram", "Histogram"]}


@pytest.mark.integration
@pytest.mark.sample(1)
@pytest.mark.parametrize("error", [-20, 1], ids=["too fine to sum", "too coarse"])
def test_roots_in_other_units_than_the_round_needs_are_asked_for_again(error, monkeypatch):
    def call_roll(sites, model, *, final, exponents=(), real=Sites.call_roll):
        real(sites, model, final=final, exponents=[exponent + error for exponent in exponents])

    expected, _ = run(hospitals())
    monkeypatch.setattr(Sites, "call_roll", call_roll)
    assert run(hospitals())[0].file == expected.file


def test_sites_with_the_same_rows_are_named():
    result, _ = run({**hospitals(), "c": patients(0)}, OBJECTIVES["Binary"], accept=ACCEPT)
    assert differences(result) == [("all columns", "SameRows", ("a", "c"))]
    assert result.history[0].details.comparison.columns == ("age", "creatinine")
