"""Sites that do not belong together fail the job, and terms of the script mean the same at every site."""

import numpy as np
import pandas as pd
import pytest
import yaml

import fedjob
from fedjob.api import Acceptance
from fedjob.errors import ConfigError
from fedjob.tabular.regression.server.algorithm import render_pooled_results
from harness.masking import MASKS
from harness.regression import assert_pooled, describe_model, fail, hospitals, patients, run, table_of

pytestmark = pytest.mark.integration
SPLINE = "bs(age, knots=[60], lower_bound=0, upper_bound=120)"
SMOKING = "C(smoking, levels=['never', 'former', 'current'])"
OF_SCRIPT = describe_model("Logistic", predictors=[], scriptTerms=True)


def study(family, rows=(500, 500, 500)):
    return {site: patients(family, seed, count) for seed, (site, count) in enumerate(zip("abcd", rows, strict=False))}


def swap_smoking(table):
    return table.smoking.replace({"never": "current", "current": "never"})


@pytest.mark.parametrize(
    ("family", "change", "column"),
    [
        ("Cox", {"age": lambda t: 12 * t.age}, "age"),
        ("Logistic", {"age": lambda t: t.age / 7}, "age"),
        ("Logistic", {"age": lambda t: t.age + 1900}, "age"),
        ("Logistic", {"age": lambda t: t.age.mask(t.index % 9 == 0, -999)}, "age"),
        ("Linear", {"age": lambda t: t.age.mask(t.index % 3 == 0, 0)}, "age"),
        ("Linear", {"age": 0}, "age"),
        ("Linear", {"y": lambda t: t.y / 7.5}, "y"),
        ("Poisson", {"years": lambda t: 365 * t.years}, "years"),
        ("Poisson", {"years": lambda t: 52 * t.years}, "years"),
        ("Logistic", {"y": lambda t: ~t.y}, "y"),
    ],
)
def test_a_site_whose_units_or_codes_distort_an_estimate_fails_the_job_until_it_is_accepted(family, change, column):
    tables, options = study(family), describe_model(family)
    tables["c"] = tables["c"].assign(**change)
    said = fail(tables, options)
    assert said.startswith(f"SitesDiffer: {column!r}")
    entries = yaml.safe_load(said.partition("add to spec: accept: ")[2])
    result = run(tables, options, accept=[Acceptance(**entry) for entry in entries])
    [difference] = [each for each in result.history[0].details.comparison.differences if each.distorts]
    assert (difference.sites, result.warnings) == (("c",), ())
    assert f"Caution: {difference.message}" in table_of(result.history).note


@pytest.mark.parametrize("family", ["Logistic", "Cox"])
@pytest.mark.parametrize("rows", [(500, 500), (5000, 300), (300, 5000), (200, 200, 20_000)], ids=str)
def test_another_unit_is_found_without_a_majority_and_at_the_largest_site(family, rows):
    tables = study(family, rows)
    last = max(tables)
    tables[last] = tables[last].assign(age=lambda t: 7 * t.age)
    assert fail(tables, describe_model(family)).startswith("SitesDiffer: 'age'")


def test_swapped_categories_fail_the_job():
    tables = study("Linear", [1500] * 3)
    tables = {site: t[(t.smoking != "current") | (t.index % 6 == 0)] for site, t in tables.items()}
    tables["c"] = tables["c"].assign(smoking=swap_smoking)
    assert "site: c, column: smoking}" in fail(tables, describe_model("Linear"))


@pytest.mark.parametrize("rows", [300, 30_000])
@pytest.mark.parametrize(("slope", "level"), [(1, 0), (1, 2), (0, 2), (3, 0), (-1, 1)])
def test_a_childrens_hospital_completes_even_if_its_effects_differ(rows, slope, level):
    random = np.random.default_rng(rows)
    tables = {}
    for site in "abc":
        age = random.uniform(1, 16, rows) if site == "c" else random.normal(65, 10, rows)
        risk = 0.04 * (slope * (age - 8) - 57) + level if site == "c" else 0.04 * (age - 65)
        tables[site] = pd.DataFrame({"age": age, "y": risk + random.logistic(size=rows) > 0})
    result = run(tables, describe_model("Logistic", predictors=[{"name": "age"}]))
    assert {each.sites for each in result.history[0].details.comparison.differences} == {("c",)}
    assert result.warnings == ()
    assert "Caution" not in result.history[0].details.estimates.note


@pytest.mark.parametrize(
    ("family", "change"),
    [
        ("Linear", {"smoking": "never", "y": lambda t: t.y + 20}),
        ("Logistic", {"y": False}),
        ("Cox", {"age": lambda t: t.age + 273.15}),
        ("Linear", {"age": lambda t: 12 * t.age, "y": lambda t: t.y + 8 * 11 * t.age / 15}),
        ("Poisson", {"years": lambda t: 12 * t.years, "y": lambda t: 12 * t.y}),
    ],
    ids=["only non-smokers", "no events", "an origin that the strata absorb", "real values", "a long follow-up"],
)
def test_a_gross_difference_that_distorts_nothing_completes(family, change):
    tables = study(family)
    result = run({**tables, "c": tables["c"].assign(**change)}, describe_model(family))
    assert result.history[0].details.comparison.differences
    assert result.warnings == ()


@pytest.mark.parametrize(("family", "column"), [("Cox", "y"), ("Linear", "old")])
def test_reversed_codes_with_equal_shares_are_found_by_their_associations(family, column):
    tables = {site: patients(family, 7 * seed) for seed, site in enumerate("abc")}
    if column == "old":
        tables = {site: t.assign(y=t.y + 10 * (t.age + 4 * t.years > 71)) for site, t in tables.items()}
    tables = {site: t.assign(**{column: (t.age + 4 * t.years > 71) ^ (site == "c")}) for site, t in tables.items()}
    predictors = [{"name": name} for name in ("age", column) if name != "y"]
    said = fail(tables, describe_model(family, predictors=predictors))
    assert said.startswith(f"SitesDiffer: {column!r}")
    assert said.count("site: c") == said.count("site: ") == 1


def draw_renal_patients(family, seed, median):
    """Return a table whose risk follows the logarithm of creatinine, so that its slope is lower where it is high."""
    random = np.random.default_rng(seed)
    creatinine = random.lognormal(np.log(median), 0.3, 1500)
    risk = 1.1 * np.log(creatinine) - 1
    months = random.exponential(12 * np.exp(-risk))
    outcome = {"Linear": risk + random.normal(size=1500), "Logistic": risk + random.logistic(size=1500) > 0}
    return pd.DataFrame(
        {"creatinine": creatinine, "months": months.clip(max=12), "y": outcome.get(family, months < 12)}
    )


@pytest.mark.parametrize("family", ["Linear", "Logistic", "Cox"])
@pytest.mark.parametrize("factor", [7, 10])
def test_the_outcomes_tell_a_dialysis_center_from_another_unit(family, factor):
    options = describe_model(family, predictors=[{"name": "creatinine"}])
    tables = {site: draw_renal_patients(family, seed, 1) for seed, site in enumerate("abc")}
    assert run({**tables, "c": draw_renal_patients(family, 2, factor)}, options).warnings == ()
    tables["c"] = tables["c"].assign(creatinine=lambda t: factor * t.creatinine)
    assert "site: c, column: creatinine}" in fail(tables, options)


@pytest.mark.parametrize(("privacy", "entry"), [({}, "site: a, column: years}"), ({"privacy": MASKS}, "at 3 sites")])
def test_a_marker_that_all_sites_share_fails_the_job_unless_an_indicator_absorbs_it(privacy, entry):
    tables = {site: t.assign(unknown=t.index % 9 == 0) for site, t in hospitals("Linear").items()}
    tables = {site: t.assign(years=t.years.mask(t.unknown, -99)) for site, t in tables.items()}
    predictors = [{"name": "years"}, {"name": "unknown"}]
    assert entry in fail(tables, describe_model("Linear", predictors=predictors[:1]), **privacy)
    assert run(tables, describe_model("Linear", predictors=predictors), **privacy).warnings == ()


@pytest.mark.parametrize(("family", "column", "factor"), [("Cox", "age", 12), ("Poisson", "years", 365)])
def test_under_masks_a_site_finds_its_own_unit_and_stays_unnamed(family, column, factor):
    tables, options = study(family), describe_model(family)
    tables["c"][column] *= factor
    assert fail(tables, options, privacy=MASKS).endswith(f"[{{reason: SitesDiffer, column: {column}}}]")
    result = run(tables, options, privacy=MASKS, accept=[Acceptance(reason="SitesDiffer", column=column)])
    assert f"Caution: {column!r} has another unit" in table_of(result.history).note


def test_low_values_that_only_resemble_a_marker_complete():
    tables, options = study("Linear"), describe_model("Linear")
    tables["c"] = tables["c"].assign(age=lambda t: t.age.mask(t.index % 3 == 0, 1 + t.index % 4))
    assert run(tables, options).warnings == ()


def test_sites_with_the_same_rows_fail_the_job():
    tables, options = hospitals("Linear"), describe_model("Linear")
    assert "a, c have the same rows" in fail({**tables, "c": tables["a"][::-1]}, options)
    assert "a, b, c have the same rows" in fail(dict.fromkeys("abc", tables["a"]), options, privacy=MASKS)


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


def test_the_fit_of_the_one_site_that_remains_is_no_input_of_a_later_job():
    tables = hospitals("Linear", names="ab")
    tables["b"] = tables["b"].iloc[:6]
    result = run(tables, describe_model("Linear"), workflow={"quorum": 1})
    with pytest.raises(ConfigError, match="has the fit of a single site"):
        render_pooled_results(result.history, ["a", "b"])
