"""Tables from which a job would compute a wrong result: repeated patients, and values that depend on the outcome."""

import numpy as np
import pandas as pd
import pyarrow as pa
import pytest

import fedjob
from fedjob import testing
from fedjob.api import Statistics
from fedjob.api.v1alpha1.defects import Acceptance
from fedjob.errors import JobFailed
from fedjob.tabular.repeated_rows import find_repeated_rows
from harness.regression import describe_model, fail, hospitals, run


def draw_cohort(rows, seed=0):
    random = np.random.default_rng(seed)
    return pd.DataFrame(
        {
            "age": random.integers(30, 90, rows),
            "sex": random.choice(["f", "m"], rows),
            "bmi": random.normal(27, 4, rows).round(1),
            "days": random.integers(1, 1800, rows),
            "died": random.random(rows) < 0.4,
        }
    )


def join_to_visits(table):
    return table.loc[table.index.repeat(np.random.default_rng(1).integers(1, 5, len(table)))]


def add_ids(table):
    return table.assign(id=[f"P{number}" for number in range(len(table))])


@pytest.mark.parametrize(
    "table",
    [
        join_to_visits(draw_cohort(40)),
        join_to_visits(draw_cohort(480)),
        join_to_visits(add_ids(draw_cohort(20_000))).sample(frac=1, random_state=0),
        pd.concat([table := add_ids(draw_cohort(5000)), table[:200]]),
        pa.table(join_to_visits(draw_cohort(480)).to_dict("list")),
        join_to_visits(draw_cohort(480).assign(empty=None)).to_dict("list"),
    ],
)
def test_repeated_patients_are_found(table):
    assert [each.reason for each in find_repeated_rows(table)] == ["RepeatedRows"]


@pytest.mark.parametrize("further", ["visit", "image", "shorter"])
def test_another_column_does_not_hide_repeated_patients(further):
    table = join_to_visits(add_ids(draw_cohort(1500))).to_dict("list")
    used = ["age", "days", "died"]
    rows = len(table["age"])
    table[further] = {"visit": np.arange(rows), "image": np.zeros((rows, 2)), "shorter": []}[further]
    assert [each.reason for each in find_repeated_rows(table, used)] == ["RepeatedRows"]


def test_patients_with_their_own_ids_may_agree_in_all_columns_of_the_job():
    random = np.random.default_rng(0)
    height, weight = random.normal((170, 78), (9, 14), (1000, 2)).round().T
    table = add_ids(pd.DataFrame({"height": height, "weight": weight, "bmi": weight / height**2}))
    assert find_repeated_rows(table, ["height", "weight", "bmi"]) == []
    assert find_repeated_rows(table, ["height", "weight"]) == []


def draw_natural_tables(rows, seed):
    table = draw_cohort(rows, seed)
    random = np.random.default_rng(seed)
    rare = random.random(rows) < 0.05
    area = random.integers(rows // 3, size=rows)
    is_ill = random.random(rows) < 0.3
    yield from (table[names] for names in (table.columns, ["age"], ["age", "sex", "died"], ["days", "sex", "died"]))
    yield {"days": table.days, "square": table.days**2, "years": table.days // 365, "outcome": rare}
    yield {"days": table.days, "female": table.sex == "f", "male": table.sex == "m"}
    yield {"area": area, "income": area * 7919 % 1000, "density": area * 104729 % 500, "outcome": table.died}
    yield {"cost": is_ill * random.exponential(900, rows), "visits": is_ill * table.days, "sex": table.sex}
    yield table.assign(bmi=table.bmi.where(is_ill), days=table.days.where(is_ill))
    yield add_ids(table[: rows // 3]).sample(rows, replace=True, random_state=seed).assign(bmi=table.bmi.to_numpy())


@pytest.mark.parametrize("rows", [30, 300, 3000, pytest.param(100_000, marks=pytest.mark.nightly)])
def test_rows_that_are_equal_by_chance_are_no_defect(rows):
    for seed in range(3):
        assert [at for at, table in enumerate(draw_natural_tables(rows, seed)) if find_repeated_rows(table)] == []


def test_a_job_fails_on_repeated_patients_unless_it_accepts_them():
    tables = hospitals("Cox")
    tables["b"] = join_to_visits(tables["b"])
    assert fail(tables, describe_model("Cox")).startswith("RepeatedRows: b: ")
    assert run(tables, describe_model("Cox"), accept=[Acceptance(reason="RepeatedRows", site="b")])

    scripts = {site: testing.Script(lambda own=own: fedjob.send_statistics(own)) for site, own in tables.items()}
    with pytest.raises(JobFailed, match="rows that repeat"):
        testing.run(Statistics(rounds=1, options={"features": [{"name": "age"}]}), None, scripts)


@pytest.mark.parametrize(
    ("family", "column", "is_kept"),
    [("Cox", "months", True), ("Cox", "months", False), ("Cox", "y", True), ("Logistic", "y", True), ("Logistic", "age", True)],
)  # fmt: skip
def test_a_column_with_values_for_only_one_outcome_fails_the_job(family, column, is_kept):
    tables = hospitals(family)
    own = tables["b"]
    own[column] = own[column].astype(float).where(own["y"] == is_kept)
    said = fail(tables, describe_model(family))
    assert said.startswith("MissingByOutcome: b: ")
    assert repr(column) in said


def test_survivors_without_a_follow_up_time_fail_the_job_also_if_it_is_0_or_a_few_have_one():
    for placeholder, step in (0, 10**6), (np.nan, 12):
        tables = hospitals("Cox")
        own = tables["b"]
        own["months"] = own["months"].astype(float).where((own["y"] == 1) | (own.index % step == 1), placeholder)
        assert fail(tables, describe_model("Cox")).startswith("MissingByOutcome: b: ")


def test_counts_that_are_missing_instead_of_0_fail_the_job():
    tables = hospitals("Poisson")
    tables["b"]["y"] = np.random.default_rng(0).poisson(0.8, len(tables["b"]))
    tables["b"]["y"] = tables["b"]["y"].where(tables["b"]["y"] > 0)
    assert fail(tables, describe_model("Poisson")).startswith("MissingByOutcome: b: ")


def test_whole_numbers_as_weights_need_a_choice_of_standard_errors():
    tables = {site: own.assign(n=own.index % 3 + 1) for site, own in hospitals("Logistic").items()}
    assert "set standardErrors to Model if they count" in fail(tables, describe_model("Logistic", weights="n"))
    assert run(tables, describe_model("Logistic", weights="n", standardErrors="Model"))


def test_values_that_are_often_missing_at_random_are_no_defect():
    tables = hospitals("Cox")
    for column, step in ("y", 3), ("months", 5):
        tables["c"][column] = tables["c"][column].astype(float).mask(tables["c"].index % step == 0)
    assert run(tables, describe_model("Cox"))
