"""No fit rests on a few rows, whichever combination of columns isolates them."""

import numpy as np
import pandas as pd
import pytest

from fedjob import JobFailed
from fedjob.api import FailurePolicy
from fedjob.api.v1alpha1.workflows.regression import RegressionOptions
from fedjob.tabular.regression.leverage import SiteRows, check_site
from fedjob.tabular.regression.site.cells import count_cells
from fedjob.tabular.regression.site.reading import read_design
from fedjob.tabular.sums.member import Member
from harness.masking import MASKS
from harness.regression import SMOKING, assert_pooled, describe_model, fail, hospitals, patients, run, table_of

POOLED = {"thresholds": "Pooled"}


def draw_ordinary(random, rows, columns):
    """Return normal, binary and log-normal columns in turn."""
    kinds = (
        lambda: random.normal(60, 10, rows).round(),
        lambda: random.permutation(rows) < max(3, rows * random.uniform(0.2, 0.5)),
        lambda: random.lognormal(0, 1, rows).round(2),
    )
    return np.array([kinds[at % 3]() for at in range(columns)], float)


def plant(random, rows, columns, isolated):
    """Return columns of which none looks unusual, but of which a combination is 0 except in a few rows."""
    x = draw_ordinary(random, rows, columns)
    x = (x - x.mean(axis=1, keepdims=True)) / x.std(axis=1, keepdims=True)
    hidden = random.normal(size=columns) @ x + random.choice([0, 1e-5]) * random.normal(size=rows)
    hidden[random.choice(rows, isolated, replace=False)] += random.choice([1, 1, -0.3, 5], isolated)
    origins, units = random.normal(0, 20, (columns + 1, 1)), 10 ** random.uniform(-3, 3, (columns + 1, 1))
    return random.permutation((np.vstack([x, hidden]) + origins) * units)


def is_refused(x, min_count=3):
    rows = SiteRows(x, np.ones(x.shape[1]), min_count, has_own_intercept=True)
    return bool(check_site(rows, list(map(str, range(len(x))))))


@pytest.mark.security
@pytest.mark.parametrize("designs", [40, pytest.param(2000, marks=pytest.mark.nightly)])
def test_law_isolated_rows_are_always_found(designs):
    for seed in range(designs):
        random = np.random.default_rng(seed)
        min_count = random.choice([3, 3, 5, 10])
        x = plant(random, random.integers(100, 1000), random.integers(1, 9), random.integers(1, min_count))
        assert is_refused(x, min_count), seed


@pytest.mark.security
@pytest.mark.parametrize("row", [0, 20_000, -1])
def test_every_row_of_a_large_site_is_checked(row):
    x = draw_ordinary(np.random.default_rng(0), 40_001, 3)
    x = np.vstack([x, x.sum(axis=0)])
    rows = SiteRows(x, np.ones(x.shape[1]), 3, has_own_intercept=True)
    for each in (rows, rows.with_blas()):
        np.testing.assert_allclose(each.multiply([]), np.cov(x) * 40_000, rtol=1e-9)
    assert not is_refused(x)
    x[-1, row] += 1
    assert is_refused(x)


@pytest.mark.security
@pytest.mark.integration
@pytest.mark.sample(3)
@pytest.mark.parametrize("seed", range(48))
def test_law_a_fit_with_isolated_rows_is_always_refused(seed):
    random = np.random.default_rng(seed)
    family, is_pooled = ("Linear", "Logistic", "Poisson", "Cox")[seed % 4], seed % 3 > 0
    x = pd.DataFrame(plant(random, 150, random.integers(1, 5), random.integers(1, 3)).T).add_prefix("x")
    rows = patients(family, seed).join(x)
    options = describe_model(family, predictors=[{"name": name} for name in x], **(POOLED if is_pooled else {}))
    said = fail({site: rows[at::3] for at, site in enumerate("abc")}, options, privacy=MASKS)
    assert said.startswith("TooFewRows" if is_pooled else "Quorum")
    assert "can set fewer than 3 rows apart" in said


@pytest.mark.nightly
@pytest.mark.parametrize(("rows", "most"), [(3, 70), (5, 15), (10, 3), (20, 0)])
def test_ordinary_designs_are_rarely_refused(rows, most):
    """rows: for each coefficient. A design has 1 to 9 predictors and an outcome."""
    random = np.random.default_rng(0)
    refused = sum(is_refused(draw_ordinary(random, rows * size, size)) for size in random.integers(2, 11, 1000))
    print(f"{rows} rows for each coefficient: {refused} of 1000 designs are refused")  # noqa: T201
    assert refused <= most


@pytest.mark.parametrize("min_count", [3, 5, 10])
def test_a_group_as_large_as_the_threshold_is_allowed(min_count):
    x = draw_ordinary(np.random.default_rng(0), 200, 4)
    assert not is_refused(np.vstack([x, np.arange(200) < min_count]), min_count)
    assert is_refused(np.vstack([x, np.arange(200) < min_count - 1]), min_count)


def with_cell(rows):
    """Return a site at which so many dialysis patients are untreated."""
    table = patients("Linear").assign(treated=lambda t: t.index >= 75)
    table["dialysis"] = (table.index >= 75 - rows) & (table.index < 100)
    return {"a": table.assign(both=table.treated & table.dialysis)}


def model(*names, family="Linear", **more):
    return describe_model(family, predictors=[{"name": name} for name in names], **more)


@pytest.mark.security
@pytest.mark.parametrize(("rows", "more"), [(1, {}), (2, {}), (4, {"minCount": 5}), (4, {"minCategoryRows": 5})])
def test_the_columns_of_a_small_interaction_are_named(rows, more):
    said = fail(with_cell(rows), model("age", "treated", "dialysis", "both", **more))
    assert "a combination of 'dialysis', 'both' can set" in said


@pytest.mark.security
@pytest.mark.integration
@pytest.mark.sample(3)
@pytest.mark.parametrize("more", [{}, POOLED], ids=["per site", "pooled"])
@pytest.mark.parametrize("rows", [1, 12])
@pytest.mark.parametrize("kind", ["codes", "hinge", "events"])
def test_the_covariance_is_partly_withheld_if_it_describes_a_few_rows(kind, rows, more):
    table = with_cell(rows)["a"]
    if kind == "events":  # only the difference of the two terms is a dose, so no single variance reveals it
        table = table.assign(y=table.dialysis, x=table.age, treated=~table.treated * table.years + table.age)
    else:
        table = table.assign(x=table.dialysis * (2.5 if kind == "codes" else table.years) - 1)
    options = model("treated", "x", family="Poisson" if kind == "events" else "Linear", **more)
    result = run(
        {site: table[at::3] for at, site in enumerate("abc")} if more else {"a": table},
        options,
        **({"privacy": MASKS} if more else {}),
    )
    estimates = result.history[0].details.estimates
    assert np.isfinite(estimates.covariance).sum() == (3 if rows == 1 else 9)
    assert ("Only the covariances" in estimates.note) == (rows == 1)


@pytest.mark.security
@pytest.mark.parametrize(
    ("change", "options"),
    [
        ({"w": lambda t: np.where(t.index == 9, 1, 1e-9 * t.w)}, model("age", weights="w")),
        ({"w": lambda t: np.where(t.index < 8, 1e-9, t.w)}, model("rare", weights="w")),
        ({"y": lambda t: t.index >= 8, "months": range(150)}, model("rare", family="Cox")),
        ({"y": lambda t: t.year + (t.index == 9)}, model("year")),
        ({"age": lambda t: t.age.mask(t.index == 9, 9999)}, model("age")),
    ],
    ids=["a heavy row", "light rows", "early censoring", "an outcome", "an outlier"],
)
def test_a_row_can_be_isolated_in_other_ways(change, options):
    table = patients("Linear").assign(rare=lambda t: t.index < 9, **change)
    assert "can set fewer than 3 rows apart" in fail({"a": table}, options)


@pytest.mark.security
@pytest.mark.integration
@pytest.mark.sample(3)
@pytest.mark.parametrize("more", [{}, POOLED], ids=["per site", "pooled"])
@pytest.mark.parametrize("family", ["Logistic", "Poisson", "Linear"])
@pytest.mark.parametrize("cell", ["smoking == 'never'", "sex == 1", "sex == 2 and treated == 0", "sex + treated == 1"])
@pytest.mark.parametrize("rare", [0, 1], ids=["survivors", "deaths"])
def test_a_category_needs_enough_rows_of_each_outcome(rare, cell, family, more):
    rows = patients("Logistic", rows=600).dropna().assign(sex=lambda t: 1 + t.index % 2, treated=lambda t: t.year % 2)
    rows["both"] = (rows.sex == 2) * rows.treated
    members = rows.query(cell).index
    options = model("age", "sex", "treated", "both", family=family, **more)
    options["predictors"].append(SMOKING)

    def divide(count):
        table = rows.astype({"y": int})
        table.loc[members, "y"] = np.where(np.arange(len(members)) < count, rare, 1 - rare)
        return {site: table[at::3] for at, site in enumerate("abc")}

    assert fail(divide(2), options, privacy=MASKS).startswith("TooFewRows: within ")
    assert run(divide(12), options, privacy=MASKS).history[0].details.estimates.rows == len(rows)


def standardize(column):
    return ((column - column.mean()) / column.std()).astype("float32")


def cross(sex, treated):
    return {"sex": sex, "treated": treated, "both": sex * treated}


def contrast(levels, matrix):
    return {f"grade{at}": np.array(column)[levels] for at, column in enumerate(matrix)}


CODINGS = {  # of a site's table, with the cells that each model fits
    "signs": (lambda t: {"sex": 2 * t.sex - 1}, ["sex == 0", "sex == 1"]),
    "scaled": (lambda t: {"sex": 2.5 * t.sex + 7}, ["sex == 0", "sex == 1"]),
    "standardized": (lambda t: {"sex": standardize(t.sex)}, ["sex == 0", "sex == 1"]),
    "crossed signs": (lambda t: cross(2 * t.sex - 1, 2 * t.treated - 1), ["sex + treated == 0", "sex > treated"]),
    "crossed and centred": (lambda t: cross(t.sex - 0.3, t.treated - 0.5), ["sex + treated == 2", "sex < treated"]),
    "reversed dummies": (lambda t: contrast(t.grade, 1 - np.eye(4)[1:]), ["grade == 0", "grade == 2"]),
    "sum": (lambda t: contrast(t.grade, np.c_[np.eye(3), -np.ones(3)]), ["grade == 1", "grade == 3"]),
    "Helmert": (
        lambda t: contrast(t.grade, [[-1, 1, 0, 0], [-1, -1, 2, 0], [-1, -1, -1, 3]]),
        ["grade == 0", "grade == 2"],
    ),
    "polynomial": (
        lambda t: contrast(t.grade, [[-3, -1, 1, 3], [1, -1, -1, 1], [-1, 3, -3, 1]]),
        ["grade == 0", "grade == 2"],
    ),
}


def recode(coding, cell, events, family, **more):
    """Return sites' tables in which a cell has so many events, and the options of a model in this coding."""
    random = np.random.default_rng(0)
    rows = patients("Logistic", rows=600).dropna().astype({"y": int})
    for name, shares in {"sex": [0.7, 0.3], "treated": [0.5, 0.5], "grade": [0.2, 0.15, 0.25, 0.4]}.items():
        rows[name] = random.choice(len(shares), len(rows), p=shares)
    members = rows.query(cell).index
    rows.loc[members, "y"] = (np.arange(len(members)) < events).astype(int)
    tables = {site: rows[at::3].assign(**coding(rows[at::3])) for at, site in enumerate("abc")}
    return tables, model("age", *coding(rows), family=family, **more)


@pytest.mark.security
@pytest.mark.integration
@pytest.mark.sample(4)
@pytest.mark.parametrize("more", [{}, POOLED], ids=["per site", "pooled"])
@pytest.mark.parametrize("family", ["Logistic", "Cox"])
@pytest.mark.parametrize(("coding", "cell"), [(name, cell) for name, (_, cells) in CODINGS.items() for cell in cells])
def test_a_small_cell_is_found_in_any_coding(coding, cell, family, more):
    masks = {"privacy": MASKS} if more else {}
    said = fail(*recode(CODINGS[coding][0], cell, 2, family, **more), **masks)
    assert said.startswith("TooFewRows: within a category of")
    assert run(*recode(CODINGS[coding][0], cell, 3, family, **more), **masks).history[0].details.estimates


@pytest.mark.security
def test_a_site_cannot_turn_off_the_check_of_cells_by_answering_with_less(monkeypatch):
    report_present = Member.report_present
    monkeypatch.setattr(Member, "report_present", lambda *arguments, **_: report_present(*arguments))
    coding, cells = next(iter(CODINGS.values()))
    said = fail(*recode(coding, cells[0], 2, "Logistic"))
    assert said.startswith("UnsupportedVersion: the regression began at a, b, c")
    assert said.endswith("start a new job")


@pytest.mark.parametrize("cell", ["grade == 0", "grade > 1"])
def test_a_value_of_a_numeric_column_is_no_category(cell):
    assert run(*recode(lambda t: {"grade": t.grade}, cell, 2, "Logistic")).history[0].details.estimates


@pytest.mark.security
def test_a_site_counts_only_its_categories():
    options = RegressionOptions.model_validate(model("age", "treated", family="Logistic"))
    table = patients("Logistic").dropna().assign(treated=lambda t: 2 * (t.year % 2) - 1)
    cells = count_cells(read_design(table, None, options), np.array([60, 0.1, 0]))
    treated = table.y[table.treated == 1].sum()
    assert cells.counts[-1].tolist() == [table.y.sum(), 0, treated, table.y.sum(), treated, table.y.sum()]


@pytest.mark.nightly
@pytest.mark.parametrize("events", [3, 5, 10, 20])
def test_ordinary_outcomes_are_refused_only_for_a_small_cell(events):
    """events: for each coefficient, among five times as many rows."""
    random = np.random.default_rng(0)
    refused = 0
    for size in random.integers(2, 11, 300):
        table = pd.DataFrame(draw_ordinary(random, 5 * events * size, size - 1).T * 2.5 - 0.7).add_prefix("x")
        y = random.permutation(len(table)) < events * size
        try:
            run({"a": table.assign(y=y)}, model(*table, family="Logistic"))
        except JobFailed as e:
            if e.reason == "QuorumNotMet":  # the site's own check comes first
                continue
            is_refused = e.reason == "TooFewRows"
        else:
            is_refused = False
        assert is_refused == any(
            pd.crosstab(table[name], y).isin([1, 2]).any(axis=None) for name in table.columns[1::3]
        )
        refused += is_refused
    print(f"{events} events for each coefficient: {refused} of 300 fits are refused")  # noqa: T201


def test_a_few_incomplete_rows_are_not_counted():
    result = run({"a": patients("Linear")[2:]}, model("age"))
    assert "fewer than 3 more lack a value" in table_of(result.history).note


@pytest.mark.integration
@pytest.mark.parametrize("family", ["Logistic", "Cox"])
def test_pooled_thresholds_admit_the_smallest_sites(family):
    rows, options = patients(family), describe_model(family, **POOLED)
    tables = {"a": rows[:2], "b": rows[5:6], "c": rows[6:8], "d": rows[8:20], "e": rows[20:]}
    with pytest.raises(JobFailed, match=r"^QuorumNotMet: 1 of the 5 sites had no complete row"):
        run(tables, options, privacy=MASKS)
    result = run(tables, options, privacy=MASKS, failure_policy=FailurePolicy(default_quorum="Majority"))
    assert_pooled(table_of(result.history), tables, options)
    [warning] = result.warnings
    assert warning.message.startswith("1 of the 5 sites had no complete row")


@pytest.mark.security
@pytest.mark.integration
@pytest.mark.parametrize(
    ("family", "change", "said"),
    [
        ("Logistic", lambda t: t.assign(y=t.index == 120), "the column 'y' can set fewer than 3 rows apart"),
        ("Cox", lambda t: t.assign(y=t.index == 120), "fewer than 3 events"),
        ("Linear", lambda t: t[100:], "fewer than 3 sites"),
        ("Linear", lambda t: t[:8], "fewer than 15 complete rows"),
    ],
)
def test_pooled_thresholds_still_apply(family, change, said):
    tables = {site: change(table) for site, table in hospitals(family).items()}
    assert said in fail(tables, describe_model(family, **POOLED), privacy=MASKS)
