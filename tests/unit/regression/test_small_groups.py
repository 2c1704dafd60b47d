"""A threshold counts the patients who contribute to an estimate, as statistics does."""

import numpy as np
import pandas as pd
import pytest

from fedjob.errors import JobFailed
from fedjob.tabular.statistics.summaries import moments
from harness.masking import MASKS
from harness.regression import describe_model, fail, hospitals, patients, run

FAMILIES = ["Linear", "Logistic", "Poisson", "Cox"]
PREDICTORS = [{"name": "age"}, {"name": "drug", "categories": ["no", "yes"]}]


def draw_job(random, family, **needed):
    """Return the options and the privacy of a job."""
    is_pooled = random.random() < 0.5 and "siteEffects" not in needed
    optional = {"offset": "shift", "weights": "w", "standardErrors": "Robust"}
    if family != "Cox" and not is_pooled:
        optional["siteEffects"] = True
    options = {name: value for name, value in optional.items() if random.random() < 0.5}
    options["thresholds"] = "Pooled" if is_pooled else "PerSite"
    privacy = {"privacy": MASKS} if is_pooled or random.random() < 0.5 else {}
    return describe_model(family, predictors=PREDICTORS, **options | needed), privacy


def draw_rows(random, family):
    """Return the complete rows of four sites."""
    rows = patients(family, random.integers(1000), 400).dropna().reset_index(drop=True).astype({"y": float})
    return rows.assign(site=random.choice(list("abcd"), len(rows)), drug=random.choice(["no", "yes"], len(rows)))


def divide(rows):
    return dict(list(rows.groupby("site")))


def plant_only_outcome(rows, options):
    """Give all treated patients but one the same outcome, and return the others."""
    patient, *others = rows.index[rows.drug == "yes"]
    usual, own = {"Linear": (120.1, 137), "Poisson": (0, 17)}.get(options["family"], (0, 1))
    rows.loc[others, "y"] = usual
    rows.loc[patient, ["y", "months"]] = own, 1
    if options["family"] == "Linear" and "offset" in options:
        rows["y"] += rows["shift"]
    return others


def plant_only_change(rows, _options):
    rows["shift"] = rows.y
    rows.loc[0, "y"] += 5


def plant_only_offset(rows, _options):
    rows["shift"] = 0.5 * (rows.index == 0)


def plant_only_weight(rows, _options):
    rows["w"] = 1 + (rows.index == 0)


def fill_with_light_rows(rows, options):
    others = plant_only_outcome(rows, options)[:8]
    rows.loc[others, "y"] += 1
    rows.loc[others, "w"] = [0, 1e-7] * 4


def fill_with_omitted_site(rows, options):
    plant_only_outcome(rows, options)
    rows["y"] = 1 - rows.y
    rows.loc[rows.site == rows.site[rows.site != rows.site[rows.drug == "yes"].iloc[0]].iloc[0], "y"] = 0


def fill_with_treated_site(rows, options):
    """Add events at a site that has no untreated patients to compare them with."""
    before = rows.y.copy()
    plant_only_outcome(rows, options)
    is_elsewhere = rows.site == rows.site[rows.site != rows.site[rows.drug == "yes"].iloc[0]].iloc[0]
    rows.loc[is_elsewhere, "y"] = before
    rows.loc[is_elsewhere, "drug"] = "yes"


def fill_with_late_events(rows, options):
    """Add events at times when no untreated patient is at risk."""
    others = plant_only_outcome(rows, options)[:12]
    rows.loc[others, "y"] = 1
    rows.loc[others, "months"] = rows.months.max() + 1 + np.arange(12)


PLANTS = [  # with the families and the options that each needs
    (plant_only_outcome, ["Linear", "Poisson"], {}),
    (plant_only_outcome, FAMILIES, {}),
    (plant_only_change, ["Linear"], {"offset": "shift"}),
    (plant_only_offset, FAMILIES, {"offset": "shift"}),
    (plant_only_weight, FAMILIES, {"weights": "w", "standardErrors": "Robust"}),
    (fill_with_light_rows, FAMILIES, {"weights": "w", "standardErrors": "Robust"}),
    (fill_with_omitted_site, ["Logistic"], {"siteEffects": True}),
    (fill_with_treated_site, ["Linear", "Logistic", "Poisson"], {"siteEffects": True}),
    (fill_with_treated_site, ["Cox"], {}),
    (fill_with_late_events, ["Cox"], {}),
]


def list_seeds(quick, total):
    return [*range(quick), *(pytest.param(seed, marks=pytest.mark.nightly) for seed in range(quick, total))]


def draw_case(seed):
    random = np.random.default_rng(seed)
    plant, families, needed = PLANTS[seed % len(PLANTS)]
    family = str(random.choice(families))
    return plant, draw_rows(random, family), *draw_job(random, family, **needed)


@pytest.mark.sample(8)
@pytest.mark.security
@pytest.mark.parametrize("seed", list_seeds(20, 200))
def test_law_no_fit_is_published_that_reveals_a_patient(seed):
    plant, rows, options, privacy = draw_case(seed)
    plant(rows, options)
    assert "could disclose them" in fail(divide(rows), options, **privacy)


@pytest.mark.parametrize("seed", list_seeds(4, 100))
def test_law_the_same_fit_is_published_without_that_patient(seed):
    _, rows, options, privacy = draw_case(seed)
    result = run(divide(rows), options, **privacy)
    assert result.history[0].details.estimates.rows == len(rows)
    assert result.warnings == ()


@pytest.mark.sample(4)
@pytest.mark.security
@pytest.mark.parametrize("family", ["Linear", "Poisson"])
@pytest.mark.parametrize("unusual", [[], [17], [2, 17], [4, 4], [1, 2, 17], [9, 9, 9]], ids=str)
def test_a_category_is_small_if_statistics_withholds_its_mean(unusual, family):
    rows = draw_rows(np.random.default_rng(0), family)
    treated = rows.index[rows.drug == "yes"]
    rows.loc[treated, "y"] = [*unusual, *[3] * (len(treated) - len(unusual))]
    options = describe_model(family, predictors=PREDICTORS)
    count, *_ = moments(rows.y[treated].to_numpy(), min_count=3)
    if count:
        assert run(divide(rows), options).history[0].details.estimates.rows == len(rows)
    else:
        assert fail(divide(rows), options).startswith("TooFewRows: within the category 'drug=yes'")


THRESHOLDS = pytest.mark.parametrize("thresholds", ["PerSite", "Pooled"])


def explain_rejection(rows, family, thresholds, **more):
    """Return why a fit is not published, or ""."""
    options = describe_model(family, thresholds=thresholds, **more)
    try:
        run(divide(rows), options, **({"privacy": MASKS} if thresholds == "Pooled" else {}))
    except JobFailed as e:
        return f"{e.reason}: {e.message}"
    return ""


@pytest.mark.sample(10)
@pytest.mark.security
@THRESHOLDS
@pytest.mark.parametrize(("unusual", "untreated"), [(1, 0), (3, 0), (1, -2.5), (3, -2.5)])
@pytest.mark.parametrize(
    ("family", "usual", "own"),
    [("Linear", 0, 17), ("Linear", 120.1, 137), ("Poisson", 0, 2), ("Logistic", 1, 0), ("Cox", 0, 1)],
)
def test_the_outcomes_of_the_patients_with_a_dose_must_pass_the_rule(
    family, usual, own, unusual, untreated, thresholds
):
    """With one such patient, the coefficients and their variances give that patient's dose times outcome."""
    rows = draw_rows(np.random.default_rng(0), family).assign(dose=lambda t: (t.index % 5 == 0) * 10 * t.w)
    dosed = rows.index[rows.dose > 0]
    rows.loc[dosed, "y"] = usual
    rows.loc[dosed[:unusual], ["y", "months"]] = own, 1
    said = explain_rejection(rows.assign(dose=rows.dose + untreated), family, thresholds, predictors=[{"name": "dose"}])
    baseline = "its most frequent value" if untreated else "0"
    assert said.startswith(f"TooFewRows: where 'dose' is not {baseline}, 'y' sets") if unusual < 3 else not said


@pytest.mark.sample(6)
@pytest.mark.security
@THRESHOLDS
@pytest.mark.parametrize("unusual", [0, 1, 3])
@pytest.mark.parametrize(
    ("family", "option", "column"),
    [("Poisson", "exposure", "years"), ("Poisson", "offset", "shift"), ("Logistic", "weights", "w")],
)
def test_the_exposures_of_a_category_must_pass_the_rule(family, option, column, unusual, thresholds):
    """If one treated patient leaves a study early, the events and the rate of the treated give the day."""
    rows = draw_rows(np.random.default_rng(0), family)
    treated = rows.index[rows.drug == "yes"]
    rows.loc[treated[unusual:], column] = 1.1
    said = explain_rejection(rows, family, thresholds, predictors=PREDICTORS, **{"exposure": None, option: column})
    expected = f"TooFewRows: within the category 'drug=yes', {column!r} sets"
    assert said.startswith(expected) if unusual == 1 else not said


def test_cases_count_although_the_controls_have_far_higher_weights():
    rows = draw_rows(np.random.default_rng(0), "Logistic").assign(w=lambda t: np.where(t.y, 1, 500))
    result = run(divide(rows), describe_model("Logistic", predictors=PREDICTORS, weights="w", standardErrors="Robust"))
    assert result.history[0].details.estimates.rows == len(rows)


@pytest.mark.security
def test_events_without_another_patient_at_risk_do_not_count():
    rows = patients("Cox").dropna().assign(y=0)
    tables = {site: rows[at::3].copy() for at, site in enumerate("abc")}
    for table in tables.values():
        table.loc[table.index[0], ["y", "months"]] = 1, 1000
    tables["a"].loc[tables["a"].index[1], "y"] = 1
    options = describe_model("Cox", predictors=[{"name": "age"}], thresholds="Pooled")
    assert "fewer than 3 events with other rows at risk" in fail(tables, options, privacy=MASKS)


@pytest.mark.parametrize("category", ["never", "former", "current"])
def test_the_small_category_is_named_even_if_it_is_the_reference(category):
    rows = pd.concat(hospitals("Logistic").values(), ignore_index=True).dropna()
    members = rows.index[rows.smoking == category]
    rows.loc[members, "y"] = members == members[0]
    assert f"within the category 'smoking={category}', 'y' sets" in fail({"a": rows}, describe_model("Logistic"))
