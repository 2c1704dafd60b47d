"""Models that cannot be estimated, and sums that a site does not send."""

import itertools
import json
from unittest import mock

import pytest

from fedjob.tabular.sums.cohort import Cohort
from fedjob.testing import Crash, Faults
from harness.regression import PREDICTORS, SMOKING, assert_pooled, describe_model, fail, hospitals, run, table_of


def with_column(family, column):
    tables = {site: table.assign(extra=column) for site, table in hospitals(family).items()}
    return tables, describe_model(family, predictors=[*PREDICTORS, {"name": "extra"}])


@pytest.mark.parametrize(
    ("family", "column", "said"),
    [
        ("Linear", lambda t: t["year"] - t["age"], "Collinearity: extra is a linear combination of age, year,"),
        ("Logistic", 0.1, "Collinearity: extra is the same in all rows"),
        ("Logistic", 0, "Collinearity: extra is the same in all rows"),
        ("Logistic", lambda t: t["y"], "Separation: the outcome of some rows is predicted perfectly by extra,"),
        ("Logistic", lambda t: t["y"] & (t.index < 30), "Separation: the outcome of some rows is predicted perfectly by extra,"),
        ("Cox", lambda t: len(t) / 7, "Collinearity: extra is the same in all rows at risk of each site"),
        ("Cox", lambda t: ~t["y"], "Separation: the outcome of some rows is predicted perfectly by extra,"),
        ("Poisson", lambda t: (t["y"] == 0) & (t.index > 30), "Separation: the outcome of some rows is predicted perfectly by extra,"),
    ],
)  # fmt: skip
def test_a_term_without_an_estimate_is_named(family, column, said):
    assert fail(*with_column(family, column)).startswith(said)


def test_a_reference_without_rows_is_a_possible_cause():
    predictor = {**SMOKING, "categories": ["unknown", *SMOKING["categories"]]}
    assert "reference category that has rows" in fail(
        hospitals("Linear"), describe_model("Linear", predictors=[predictor])
    )


@pytest.mark.parametrize("family", ["Logistic", "Cox"])
def test_no_events_give_no_result(family):
    assert "y is 0 in all rows" in fail({"b": hospitals(family)["b"].assign(y=False)}, describe_model(family))


def test_too_few_iterations_give_no_result():
    assert fail(hospitals("Logistic"), describe_model("Logistic", maxIterations=3)).startswith("NotConverged")


@pytest.mark.security
@pytest.mark.parametrize(
    ("change", "said"),
    [
        (lambda t: t[:18], "fewer than 15 complete rows for 5 coefficients"),
        (lambda t: t.assign(smoking=["current"] * 98 + ["never"] * 2), "'smoking' sets fewer than 3 rows apart"),
        (lambda t: t.assign(y=t.index == 50), "'y' sets fewer than 3 rows apart"),
        (lambda t: t.assign(smoking="SECRET"), "'smoking' has values that are not among its categories"),
        (lambda t: t.assign(age=None), "'age' has no values"),
        (lambda t: t.assign(age="SECRET"), "'age' is not numeric"),
        (lambda t: t.assign(y=t["y"] + 1), "other values than 0 and 1"),
        (lambda t: t.drop(columns="year"), "no column 'year'"),
    ],
)
@pytest.mark.usefixtures("_majority_quorum")
def test_a_site_declines_and_the_others_are_fitted(change, said):
    tables, options = hospitals("Logistic"), describe_model("Logistic")
    result = run({**tables, "a": change(tables.pop("a"))}, options)
    [warning] = result.warnings
    assert said in warning.message
    assert "SECRET" not in warning.message
    assert "drop" not in warning.message
    assert_pooled(table_of(result.history), tables, options)


@pytest.mark.security
def test_a_site_declines_if_its_exposure_singles_out_a_row():
    table = hospitals("Poisson")["a"].assign(years=1.0)
    table.loc[50, "years"] = 0.5
    assert "'years' sets fewer than 3 rows apart" in fail({"a": table}, describe_model("Poisson"))


@pytest.mark.usefixtures("_majority_quorum")
def test_codes_that_are_equal_as_numbers_are_not_merged():
    codes = ["250.1", "250.10"]
    tables = {site: t.assign(icd=(codes * len(t))[: len(t)]) for site, t in hospitals("Linear").items()}
    options = describe_model("Linear", predictors=[{"name": "icd", "categories": codes}])
    as_numbers = tables.pop("a").astype({"icd": float})
    result = run({"a": as_numbers, **tables}, options)
    assert "'icd' has numbers that match several categories" in result.warnings[0].message
    assert_pooled(table_of(result.history), tables, options)


def test_a_required_site_that_declines_fails_the_job():
    tables = hospitals("Linear")
    said = fail({**tables, "a": tables["a"][:9]}, describe_model("Linear", predictors=[SMOKING]), required=["a"])
    assert "fewer than 9 complete rows" in said


def test_rows_that_change_during_the_fit_give_no_result():
    tables, options = hospitals("Logistic"), describe_model("Logistic")
    faults = Faults(crashes={run(tables, options).calls // 2: Crash("b")})
    starts = itertools.count(10)
    assert fail({**tables, "b": lambda: tables["b"][next(starts) :]}, options, faults=faults).startswith("DataChanged")


@pytest.mark.security
@pytest.mark.parametrize(
    ("change", "said"),
    [
        ({"own_effects": ("b",)}, "the sums of single sites"),
        ({"iteration": 51}, "more iterations"),
        ({"centres": (0.0,)}, "another model"),
        ({"subject": "Residuals"}, "no robust standard errors"),
        ({"subject": "Leverage"}, "no pooled thresholds"),
    ],
)
def test_a_site_answers_only_what_its_own_job_asks(change, said):
    def add_up(cohort, request, count, real=Cohort.add_up, **more):
        return real(cohort, json.dumps(json.loads(request) | change).encode(), count, **more)

    with mock.patch.object(Cohort, "add_up", add_up):
        assert said in fail(hospitals("Linear"), describe_model("Linear"))
