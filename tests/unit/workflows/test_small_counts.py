"""No small count, of a category or of missing values, follows from what a Statistics job publishes."""

import numpy as np
import pandas as pd
import pytest
from scipy.optimize import linprog

from fedjob.telemetry.records import to_json
from harness.statistics_jobs import assert_equals_pandas, read_table, run

MIN_COUNT = 10
CODES = ["0", "1", "2"]
OVERALL = {"features": [{"name": "x"}, {"name": "stage", "categories": CODES}]}
BY_ARM = {**OVERALL, "groupBy": {"name": "arm", "categories": CODES}}


def draw(random, rows):
    """Return rows in which any group, category or number of missing values may be small."""
    arm = random.choice(3, rows, p=random.dirichlet([2] * 3))
    stage = random.choice([0, 1, 2, np.nan], rows, p=random.dirichlet([2, 2, 1, 0.3]))
    is_missing = random.random(rows) < random.choice([0, 0.02, 0.05, 0.3, 0.95, 1], 3)[arm]
    return pd.DataFrame({"x": np.where(is_missing, np.nan, random.random(rows)), "stage": stage, "arm": arm})


def list_known_sums(result, name):
    """Yield the groups and states of each sum of cells that an output gives exactly. State 3 is "missing"."""
    numbers, text = read_table(result)
    states = {"n": [0, 1, 2, 3], f"{name}, mean (SD)": [0, 1, 2], f"{name}, missing (%)": [3]}
    states |= {f"{name} = {code}, n (%)": [int(code)] for code in CODES}
    for column in text.columns.drop("SMD", errors="ignore"):
        groups = [0, 1, 2] if column == "Overall" else [int(column[-1])]
        for row in states.keys() & set(text.index):
            if pd.notna(numbers.loc[row, f"{column}: n"]):
                yield groups, states[row]
            if numbers.loc[row, f"{column}: %"] > 0 and "≥" not in text.loc[row, column]:
                yield groups, [0, 1, 2]


@pytest.mark.integration
@pytest.mark.security
@pytest.mark.sample(4)
@pytest.mark.parametrize("seed", range(150))
def test_under_masks_no_linear_program_bounds_a_count_below_the_threshold(seed):
    random = np.random.default_rng(seed)
    rows = draw(random, random.choice([25, 120, 400, 900]))
    options = BY_ARM if seed % 5 else OVERALL
    result = run(options, {site: rows[at::3] for at, site in enumerate("abc")}, rounds=2)
    assert_equals_pandas(*read_table(result), options, rows)

    for name, states in {"x": 3 * rows.x.isna(), "stage": rows.stage.fillna(3).astype(int)}.items():
        cells = np.bincount(4 * rows.arm + states, minlength=12)
        known = list_known_sums(result, name)
        sums = np.array([np.outer(np.isin(range(3), g), np.isin(range(4), s)).ravel() for g, s in known], int)
        for cell in np.eye(12)[(cells > 0) & (cells < MIN_COUNT)]:
            assert -linprog(-cell, A_eq=sums, b_eq=sums @ cells).fun > MIN_COUNT - 0.5

    (x,) = result.history[-1].details.statistics
    binned = sum(x.histogram.counts) + x.histogram.below + x.histogram.above
    for count in (x.overall.count if x.overall else 0, binned, binned + x.histogram.suppressed):
        assert not 0 < min(count, len(rows) - count) < MIN_COUNT


def list_counts(result):
    """Return all published counts and percentages, and the texts that may have some."""
    found = [each.message for each in result.warnings]
    for record in result.history:
        for feature in record.details.statistics:
            found += [feature.missing_at_least, *(each.count for each in (feature.overall, *feature.sites.values()))]
            if h := feature.histogram:
                found += [h.counts, h.below, h.above, h.suppressed]
        for table in record.details.tables:
            found += [table.note, pd.DataFrame(table.columns).filter(regex=": [n%]").to_csv()]
    return found


@pytest.mark.integration
@pytest.mark.security
@pytest.mark.sample(6)
@pytest.mark.parametrize("masks", [False, True])
@pytest.mark.parametrize("shape", ["no table", "overall", "by arm"])
@pytest.mark.parametrize("seed", range(8))
def test_no_published_count_depends_on_a_small_number_of_missing_values(seed, shape, masks):
    random = np.random.default_rng(seed)
    x = {"name": "x", "low": 0.0, "high": 1.0}
    options = {**(BY_ARM if shape == "by arm" else {}), "bins": 2}
    options["features"] = [x, {"name": "id"} if shape == "no table" else OVERALL["features"][1]]
    sites = {
        site: pd.DataFrame({"x": random.random(n), "stage": random.choice(3, n), "arm": random.choice(3, n)})
        for site, n in zip("abc", random.integers(300, 400, 3), strict=True)
    }
    sites = {site: rows.astype(float).assign(id=rows.x) for site, rows in sites.items()}

    def publish(missing):
        rows = sites["a"].copy()
        rows.loc[rows.query(f"arm == {seed % 3} and stage == 2 and x > 0.5").index[:missing], ["x", "stage"]] = np.nan
        if shape == "by arm":
            rows = pd.concat([rows, rows[:missing].assign(arm=np.nan)])
        result = run(options, {**sites, "a": rows}, masks=masks, rounds=2)
        pooled = pd.concat([rows, sites["b"], sites["c"]]).dropna(subset="arm")
        overall = result.history[-1].details.statistics[0].overall
        assert (overall.mean, overall.variance) == pytest.approx((pooled.x.mean(), pooled.x.var()), rel=1e-12)
        assert to_json(overall)["countIsBound"]
        if shape != "no table":
            assert_equals_pandas(*read_table(result), options, pooled)
        return list_counts(result)

    assert publish(1) == publish(random.integers(2, MIN_COUNT))


def test_the_server_applies_a_scripts_higher_threshold_to_missing_values():
    result = run(
        {"features": [{"name": "x"}], "tableOne": True},
        {"a": {"x": [*range(85), *[None] * 15]}},
        masks=False,
        min_count=20,
    )
    assert read_table(result)[1].Overall["x, missing (%)"] == "suppressed"
    assert result.history[0].details.statistics[0].overall.count == 80


@pytest.mark.parametrize("masks", [False, True])
def test_a_mean_is_withheld_if_it_leaves_room_for_only_one_missing_value(masks):
    values = [*range(MIN_COUNT + 1), None]
    sites = {site: {"x": values[at::3]} for at, site in enumerate("abc")} if masks else {"a": {"x": values}}
    result = run({"features": [{"name": "x"}], "tableOne": True}, sites, masks=masks)
    assert read_table(result)[1].Overall.tolist() == ["12", "suppressed"]
    assert result.history[0].details.statistics[0].overall is None
