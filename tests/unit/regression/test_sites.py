"""Sites that do not belong together are named, and terms of the script mean the same at every site."""

import numpy as np
import pandas as pd
import pytest

import fedjob
from harness.masking import MASKS
from harness.regression import assert_pooled, describe_model, fail, hospitals, patients, run, table_of

pytestmark = pytest.mark.integration
SPLINE = "bs(age, knots=[60], lower_bound=0, upper_bound=120)"
SMOKING = "C(smoking, levels=['never', 'former', 'current'])"
OF_SCRIPT = describe_model("Logistic", predictors=[], scriptTerms=True)


@pytest.mark.parametrize(
    ("family", "change", "column"),
    [
        ("Cox", {"age": lambda t: 12 * t.age}, "age"),
        ("Linear", {"y": lambda t: t.y / 7.5}, "y"),
        ("Poisson", {"years": lambda t: 365 * t.years}, "years"),
        ("Logistic", {"y": lambda t: ~t.y}, "y"),
        ("Linear", {"smoking": "never"}, "smoking = never"),
    ],
)
def test_a_site_with_an_error_is_named(family, change, column):
    tables = {site: patients(family, seed, 500) for seed, site in enumerate("abc")}
    result = run({**tables, "c": tables["c"].assign(**change)}, describe_model(family))
    comparison = result.history[0].details.comparison
    assert (comparison.differences[0].column, comparison.differences[0].sites) == (column, ("c",))
    assert result.warnings[0].reason == "SitesDiffer"
    assert column in comparison.columns
    assert f"Caution: {comparison.differences[0].message}" in table_of(result.history).note


@pytest.mark.parametrize(("family", "column"), [("Cox", "y"), ("Linear", "old")])
def test_reversed_codes_with_equal_shares_are_found_by_their_associations(family, column):
    tables = {site: patients(family, 7 * seed) for seed, site in enumerate("abc")}
    tables = {site: t.assign(**{column: (t.age + 4 * t.years > 71) ^ (site == "c")}) for site, t in tables.items()}
    predictors = [{"name": name} for name in ("age", column) if name != "y"]
    [warning] = run(tables, describe_model(family, predictors=predictors)).warnings
    assert warning.message.startswith(f"{column!r} appears to be reversed at c,")


def test_sites_with_the_same_rows_are_named():
    tables, options = hospitals("Linear"), describe_model("Linear")
    [warning] = run({**tables, "c": tables["a"][::-1]}, options).warnings
    assert warning.message.startswith("a, c have the same rows")
    masked = run(dict.fromkeys("abc", tables["a"]), options, privacy=MASKS)
    assert masked.warnings[0].message.startswith("a, b, c have the same rows")
    assert "not compared" in masked.history[0].details.comparison.skipped


def expand(formula, **context):
    from formulaic import model_matrix

    return lambda rows: model_matrix(formula, rows, context=context)


def test_splines_and_interactions_are_those_of_the_pooled_rows():
    tables = hospitals("Logistic")
    terms = expand(f"{SPLINE} + years * {SMOKING}")
    result = run({**tables, "a": tables["a"].set_axis([7] * 100)}, OF_SCRIPT, terms=terms)
    rows = pd.concat(tables.values(), ignore_index=True).dropna()
    matrix = pd.DataFrame(terms(rows)).drop(columns="Intercept")
    options = describe_model("Logistic", predictors=[{"name": name} for name in matrix])
    assert_pooled(table_of(result.history), {"all": matrix.assign(y=rows.y)}, options)
    assert result.warnings == ()


@pytest.mark.parametrize(
    ("formula", "said"),
    [
        ("bs(age, df=5)", "state all knots"),
        ("bs(age, knots=[60])", "state all knots"),
        ("I(age - age.mean())", "depend on other rows"),
        ("smoking", "depend on other rows"),
        ("C(smoking, levels=['never', 'former'])", "not among its levels"),
        ("I(age > 70)", "rows without 'age' a value"),
        ("0 + age", "always has an intercept"),
        ("y ~ age", "must return one data frame"),
        ("SECRET", "raised FactorEvaluationError"),
    ],
)
def test_terms_that_depend_on_a_sites_rows_are_refused(formula, said):
    message = fail({"a": patients("Logistic")}, OF_SCRIPT, terms=expand(formula))
    assert said in message
    assert "SECRET" not in message


@pytest.mark.parametrize(("privacy", "where"), [({}, "c"), ({"privacy": MASKS}, "some sites")])
def test_knots_that_differ_between_sites_fail_the_job(privacy, where):
    def terms(rows):
        knots = np.array([60 + (fedjob.get_site_name() == "c")])
        return expand(SPLINE.replace("[60]", "knots"), knots=knots)(rows)

    assert f"other knots or levels at {where}," in fail(hospitals("Logistic"), OF_SCRIPT, terms=terms, **privacy)
