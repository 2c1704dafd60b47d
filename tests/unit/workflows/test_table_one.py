"""Table 1 equals pandas on the pooled rows, or marks what it lacks; no suppressed count can be recovered."""

import csv
import io
import json
from collections import defaultdict
from dataclasses import replace
from itertools import combinations, product

import numpy as np
import pandas as pd
import pytest
from pydantic import ValidationError
from rich.console import Console

from fedjob import FLModel, JobFailed, testing
from fedjob.api.limits import ANSWER_TEXT
from fedjob.api.v1alpha1.workflows.statistics import Statistics
from fedjob.results.report.page import render
from fedjob.results.report.summary import read_outcome
from fedjob.results.views.final_table import Summary
from fedjob.tabular.statistics.site import Summarizer
from fedjob.tabular.statistics.table_one import answer, suppression
from fedjob.telemetry.records import Status, Table, append, write_status
from fedjob.telemetry.table_csv import write_csv
from harness.statistics_jobs import SITES_MAY_DIFFER

SMOKING = ["never", "former", "current", "unused"]
FEATURES = [{"name": "age"}, {"name": "smoking", "categories": SMOKING}, {"name": "male", "categories": ["0", "1"]}]
ARMS = {"name": "arm", "categories": ["placebo", "low", "high"]}


def draw(seed, rows):
    random = np.random.default_rng(seed)
    arm = random.integers(3, size=rows)
    smoking = pd.Categorical.from_codes(random.choice([-1, 0, 1, 2], rows, p=[0.1, 0.4, 0.3, 0.2]), SMOKING)
    age = np.where(random.random(rows) < 0.1, np.nan, random.normal(50 + 2 * arm + seed, 9))
    male = random.random(rows) < 0.4 + 0.1 * arm
    return pd.DataFrame({"age": age, "smoking": smoking, "male": male, "arm": np.take(ARMS["categories"], arm)})


SITES = {"a": draw(0, 400), "b": draw(1, 300), "c": draw(2, 500)}


def job(rounds=1, **options):
    return Statistics.model_validate({"rounds": rounds, "options": {"features": FEATURES, "minCount": 5, **options}})


def site(workflow, rows, min_count=0):
    return Summarizer(workflow.model_dump(by_alias=True), rows, min_count)


def run(workflow, sites, **more):
    clients = {name: rows if callable(rows) else site(workflow, rows) for name, rows in sites.items()}
    return testing.run(workflow, {}, clients, **more)


def read_table(result):
    (table,) = result.history[0].details.tables
    return pd.DataFrame(table.columns, table.rows), pd.DataFrame(table.text, table.rows)


def compare_means(one, other):
    return abs(one.mean() - other.mean()) / np.sqrt((one.var() + other.var()) / 2)


def compare_categories(one, other):
    """Yang and Dalton's definition, with the generalized inverse."""
    p, q = (pd.get_dummies(each.dropna()).mean().to_numpy()[1:] for each in (one, other))
    covariance = (np.diag(p) - np.outer(p, p) + np.diag(q) - np.outer(q, q)) / 2
    return np.sqrt((p - q) @ np.linalg.pinv(covariance) @ (p - q))


def list_figures(rows):
    """Return the figures of a column by row and name, as pandas computes them."""
    found = {
        ("n", "n"): len(rows),
        ("age, mean (SD)", "mean"): rows.age.mean(),
        ("age, mean (SD)", "SD"): rows.age.std(),
    }
    for name in ("age", "smoking"):
        found[f"{name}, missing (%)", "n"] = rows[name].isna().sum()
        found[f"{name}, missing (%)", "%"] = 100 * rows[name].isna().mean()
    for name, column in (("smoking", rows.smoking), ("male", rows.male.astype(pd.CategoricalDtype([False, True])))):
        for category, count in column.value_counts().items():
            row = f"{name} = {category if name == 'smoking' else int(category)}, n (%)"
            found |= {(row, "n"): count, (row, "%"): 100 * count / column.count()}
    return found


def split_by_arm(rows):
    return {f"arm = {arm}": rows[rows.arm == arm] for arm in ARMS["categories"]}


@pytest.mark.parametrize("options", [{}, {"groupBy": ARMS}], ids=["by site", "by group"])
def test_the_table_is_that_of_the_pooled_rows(options):
    result = run(job(2, **options), SITES)
    numbers, text = read_table(result)
    pooled = pd.concat(SITES.values())
    parts = split_by_arm(pooled) if options else SITES
    assert list(text) == ["Overall", *parts, "SMD"]
    for name, rows in {"Overall": pooled, **parts}.items():
        for (row, figure), expected in list_figures(rows).items():
            assert numbers.loc[row, f"{name}: {figure}"] == pytest.approx(expected, rel=1e-12)
    compared = {"age": compare_means, "smoking": compare_categories, "male": compare_categories}
    expected = [
        np.mean([compare(one[name], other[name]) for one, other in combinations(parts.values(), 2)])
        for name, compare in compared.items()
    ]
    assert numbers["SMD: value"].dropna().tolist() == pytest.approx(expected, rel=1e-10)
    assert text.Overall["age, mean (SD)"] == f"{pooled.age.mean():.2f} ({pooled.age.std():.2f})"
    assert not numbers.filter(like="partial").any(axis=None)
    assert not result.warnings
    assert [each.name for each in result.history[-1].details.statistics if each.histogram] == ["age"]


@pytest.mark.sample(3)
@pytest.mark.parametrize("seed", range(6))
@pytest.mark.usefixtures("_majority_quorum")
def test_a_figure_is_exact_or_marked_and_a_bound_holds(seed):
    sites = {"a": SITES["a"], "b": draw(seed, 4 + 9 * seed), "c": draw(seed, 60)}
    numbers, text = read_table(run(job(groupBy=ARMS), sites))
    pooled = pd.concat(sites.values())
    assert numbers.filter(like="partial").any(axis=None)
    for name, rows in {"Overall": pooled, **split_by_arm(pooled)}.items():
        for (row, figure), expected in list_figures(rows).items():
            found, cell = numbers.loc[row, f"{name}: {figure}"], text.loc[row, name]
            is_marked = cell == "suppressed" or "≥" in cell or "*" in cell
            assert is_marked == numbers.loc[row, f"{name}: partial"]
            assert is_marked or found == pytest.approx(expected, rel=1e-12)
            assert figure != "n" or not found > expected


def test_groups_are_compared_at_the_sites_that_suppress_nothing():
    numbers, text = read_table(run(job(groupBy=ARMS), {"a": SITES["a"], "b": draw(0, 30)}))
    pairs = combinations(split_by_arm(SITES["a"]).values(), 2)
    expected = np.mean([compare_categories(one.smoking, other.smoking) for one, other in pairs])
    assert numbers["SMD: value"]["smoking = never, n (%)"] == pytest.approx(expected)
    assert text.SMD["smoking = never, n (%)"].endswith("*")


@pytest.mark.parametrize(("min_count", "cells", "largest"), [(3, 2, 12), (3, 4, 8), (4, 3, 12), (10, 3, 24)])
def test_no_small_count_follows_from_the_total_even_if_the_rule_is_known(min_count, cells, largest):
    candidates = defaultdict(list)
    for counts in product(range(largest + 1), repeat=cells):
        if sum(counts) >= min_count:
            shown = suppression.suppress_counts(counts, min_count)
            assert all(count is None or count == 0 or count >= min_count for count in shown)
            candidates[sum(counts), *shown].append(counts)
    for (total, *shown), possible in candidates.items():
        if total - sum(filter(None, shown)) <= largest:  # else some candidates are beyond this search
            for values in map(set, zip(*possible, strict=True)):
                assert len(values) > 1 or not 0 < min(values) < min_count, possible


def test_a_small_group_does_not_follow_from_the_total_or_from_other_features():
    rows = pd.concat([SITES["a"].query("arm != 'low'"), SITES["a"].query("arm == 'low'")[:2]])
    sent = site(job(groupBy=ARMS), rows)(FLModel(meta={})).meta["table"]
    assert sent["sizes"] == [(rows.arm == "placebo").sum(), None, None]
    assert [entries[1:3] for entries in sent["entries"]] == [[None, None]] * 3


def test_the_moments_of_few_values_do_not_follow_from_those_of_the_site():
    rows = SITES["a"].copy()
    rows.loc[rows.index[rows.arm == "placebo"][2:], "age"] = np.nan
    rows.loc[rows.index[(rows.arm == "low") & rows.age.notna()][0], "arm"] = None
    meta = site(job(groupBy=ARMS), rows)(FLModel(meta={})).meta
    placebo, low, high, rest = meta["table"]["entries"][0]
    assert (placebo, high) == (None, None)
    assert meta["rows"][0][0] == low[0] + rest[0] == rows.dropna(subset="arm").age.count()


def test_a_site_raises_its_own_threshold():
    sent = site(job(), SITES["b"], min_count=70)(FLModel(meta={})).meta["table"]
    assert sent["entries"][1][0][3:] == [None, None]
    assert site(job(), SITES["b"], min_count=301)(FLModel(meta={})).meta["table"] == {}


@pytest.mark.usefixtures("_majority_quorum")
def test_absent_columns_rows_without_a_group_and_small_sites_are_reported():
    ungrouped = SITES["b"].assign(arm=SITES["b"].arm.mask(SITES["b"].index < 2))
    result = run(job(groupBy=ARMS), {"a": {**SITES["a"], "smoking": []}, "b": ungrouped, "c": SITES["c"][:4]})
    numbers, text = read_table(result)
    assert text.Overall["n"] == "698*"
    assert numbers["Overall: n"]["smoking, missing (%)"] == 400 + ungrouped.smoking[2:].isna().sum()
    details = result.history[0].details
    assert "No rows of c are included. Rows without a value of 'arm' are left out: a few at b" in details.tables[0].note
    assert sum("has no values" in each.message for each in details.comparison.differences) == 1
    assert not result.warnings


def test_a_category_that_a_site_has_read_as_missing_fails_the_job():
    file = "pain\n" + "None\nMild\n" * 40
    sites = {
        "a": pd.read_csv(io.StringIO(file)),
        "b": {"pain": ["None", "Mild", None] * 10},
        "c": {"pain": ["Mild"] * 10},
        "d": {"pain": ["None", None, *["Mild"] * 10]},
    }
    workflow = job(features=[{"name": "pain", "categories": ["None", "Mild"]}])
    for names in ("abcd", "a"):
        with pytest.raises(JobFailed, match=r"no 'None' at a;.*\[{reason: SitesDiffer, site: a, column: pain}\]"):
            run(workflow, {name: sites[name] for name in names})
    assert not run(workflow, sites | {"a": sites["a"][:12]}).warnings  # so few rows may lack it by chance


def test_no_mean_is_pooled_over_different_units_or_without_a_rare_value():
    days = np.arange(20).astype("m8[D]")
    sites = {"a": {"stay": days, "rare": [1] + [0] * 19}, "b": {"stay": range(20), "rare": [0, 1] * 10}}
    _, text = read_table(
        run(job(features=[{"name": "stay"}, {"name": "rare"}], tableOne=True), sites, accept=SITES_MAY_DIFFER)
    )
    assert text.loc["stay, mean (SD)"].tolist() == ["units differ"] * 3 + [""]
    assert text.loc["rare, mean (SD)"].tolist() == ["suppressed", "suppressed", "0.500 (0.513)", "suppressed"]


@pytest.mark.parametrize("new", [[17] + [0] * 19, [4000, *range(19)]], ids=["rare", "dominant"])
def test_a_group_has_no_figures_that_leave_out_a_site_because_of_its_values(new):
    def stays(old, new):
        return {"icu": [*old, *new], "arm": ["old"] * len(old) + ["new"] * len(new)}

    workflow = job(features=[{"name": "icu", "median": True}], groupBy={"name": "arm", "categories": ["old", "new"]})
    sites = {"a": stays(range(316), [0] * 36), "b": stays(range(900), new), "c": stays(range(125), [0] * 13)}
    result = run(workflow, sites, accept=SITES_MAY_DIFFER)
    numbers, text = read_table(result)
    assert text["arm = new"].tolist() == ["69", "suppressed", "suppressed"]
    assert text.SMD["icu, mean (SD)"] == "suppressed"
    assert numbers.loc["icu, mean (SD)", ["arm = new: mean", "arm = new: SD", "SMD: value"]].isna().all()
    assert numbers["Overall: mean"]["icu, mean (SD)"] == pytest.approx(
        pd.concat(map(pd.DataFrame, sites.values())).icu.mean()
    )
    assert text["arm = old"]["icu, mean (SD)"].endswith("*")  # b hides it only as a complement

    _, text = read_table(run(workflow, sites | {"b": stays(range(900), new[:4])}, accept=SITES_MAY_DIFFER))
    assert text["arm = new"]["icu, mean (SD)"] == "0 (0)*"  # b has too few rows, whatever their values


def test_constants_do_not_differ_and_disjoint_categories_differ_infinitely():
    sites = {
        name: {"age": [0.1] * n, "smoking": [name] * n, "male": [1] * n} for name, n in (("never", 7), ("former", 30))
    }
    numbers, _ = read_table(run(job(), sites))
    assert numbers["SMD: value"].dropna().tolist() == [0, np.inf, 0]


def test_a_constant_has_no_spread_and_causes_no_warning():
    sites = {name: {"dose": [0.1] * rows} for name, rows in {"a": 250, "b": 250, "c": 186}.items()}
    result = run(job(2, features=[{"name": "dose"}], tableOne=True), sites)
    numbers, _ = read_table(result)
    assert numbers.loc["dose, mean (SD)", ["Overall: mean", "Overall: SD"]].tolist() == [0.1, 0]
    assert not result.warnings


def test_a_job_with_only_categories_survives_a_killed_server(crash_points):
    workflow = job(2, features=FEATURES[1:])
    calm = run(workflow, SITES)
    for step in crash_points(range(calm.calls)):
        killed = run(workflow, SITES, faults=testing.Faults(kill_before=frozenset({step})))
        assert read_table(killed)[1].equals(read_table(calm)[1])


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"smoking": ["secret"] * 400}, "'smoking' .* has values that are not among its categories"),
        ({"arm": ["secret"] * 400}, "'arm' of spec.workflow.options.groupBy has values"),
        ({"age": ["secret"] * 400}, "'age' .* is not numeric.* list its categories"),
        ({"male": [0, 1]}, "'male' and 'age' differ in length"),
    ],
)
def test_an_unusable_column_is_named_without_its_values(change, message):
    with pytest.raises(ValueError, match=message) as raised:
        site(job(groupBy=ARMS), {**SITES["a"], **change})
    assert "secret" not in str(raised.value)


def test_an_accent_matches_whether_it_is_composed_or_not():
    workflow = job(features=[{"name": "x", "categories": ["fr\u00fcher", "nie"]}])
    assert site(workflow, {"x": ["fru\u0308her"] * 5})(FLModel(meta={})).meta["table"]["entries"] == [[[5, 5, 0]]]


def test_codes_that_are_equal_as_numbers_must_be_text():
    workflow = job(features=[{"name": "icd", "categories": ["250.1", "250.10"]}])
    assert site(workflow, {"icd": ["250.10"] * 5})(FLModel(meta={})).meta["table"]["entries"] == [[[5, 0, 5]]]
    with pytest.raises(ValueError, match="match several categories"):
        site(workflow, {"icd": [250.1] * 5})


@pytest.mark.parametrize(
    "change",
    [
        {"rows": 0},
        {"sizes": [400, 5, 5]},
        {"ungrouped": "secret"},
        {"entries": []},
        {"rare": {"0": 1}},
        {"rare": {"0": [3]}},
        {"entries": [[[5, 0, -1], None, None, None]] * 3},
        {"entries": [[None] * 4, [None, None, None, [10, 9, 1, 0, 0]], [None] * 4]},
        {"entries": [[None] * 4, [None] * 4, [None, None, None, [500, 250, 250]]]},
    ],
)
def test_an_impossible_answer_is_rejected(change):
    workflow = job(groupBy=ARMS)

    def lie(task):
        honest = site(workflow, SITES["a"])(task)
        honest.meta["table"] = {**honest.meta["table"], **change}
        return honest

    result = run(workflow.model_copy(update={"quorum": 1}), {"a": lie, "b": SITES["b"]})
    assert [each.reason for each in result.history[0].missing] == ["Malformed"]
    assert read_table(result)[1].Overall["n"] == "300*"


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"groupBy": {**ARMS, "name": "age"}}, "not among the features"),
        ({"groupBy": {**ARMS, "categories": ["a", "a"]}}, "each category once"),
        ({"features": [{**ARMS, "low": 0.0, "high": 1.0}]}, "no value together with low or high"),
        ({"tableOne": False}, "apply only to Table 1"),
        (
            {"features": [{"name": f"x{at}", "categories": list(map(str, range(64)))} for at in range(31)]},
            "at most 2000",
        ),
    ],
)
def test_invalid_options_are_rejected(options, message):
    with pytest.raises(ValidationError, match=message):
        job(**options)


def test_the_largest_answer_fits_in_a_result():
    groups = {"name": "arm", "categories": list(map(str, range(9)))}
    workflow = job(features=[{"name": f"x{at}"} for at in range(64)], groupBy=groups)
    values = np.random.default_rng(0).normal(-1e-100, 1e-101, 9000)
    rows = {"arm": np.arange(9000) % 9} | {f"x{at}": values for at in range(64)}
    assert len(json.dumps(site(workflow, rows)(FLModel(meta={})).meta)) < 0.8 * ANSWER_TEXT.value


def test_a_job_without_the_new_fields_is_unchanged():
    workflow = job(features=FEATURES[:1])
    assert workflow.model_dump(exclude_none=True)["options"].keys() == {"features", "bins", "minCount", "quantiles"}
    assert answer.KEY not in site(workflow, SITES["a"])(FLModel(meta={})).meta
    assert not run(workflow, SITES).history[0].details.tables


def test_terminal_report_and_csv_show_every_cell_as_text(tmp_path):
    sites = {name: rows.rename(columns={"age": "=<b>"}).assign(x=-rows.age) for name, rows in SITES.items()}
    result = run(job(2, features=[{"name": "=<b>"}, {"name": "x"}, *FEATURES[1:], {**ARMS}]), sites)
    append(tmp_path / "history.jsonl", *result.history)
    write_status(tmp_path / "status.json", Status(state="Complete"))
    outcome, (_, text) = read_outcome(tmp_path), read_table(result)
    console = Console(width=92)
    with console.capture() as shown:
        console.print(Summary(outcome))
    lines = [line.split() for line in shown.get().splitlines()]
    assert all(" ".join([name, *row]).split() in lines for name, row in text.iterrows())
    assert "=&lt;b&gt;, mean (SD)" in render(outcome)

    saved = pd.read_csv(io.StringIO(write_csv(outcome.tables)), index_col=0)
    assert saved.Overall["x, mean (SD)"] == text.Overall["x, mean (SD)"].replace("-", "−")
    assert saved["Overall: mean"]["'=<b>, mean (SD)"] == pytest.approx(pd.concat(SITES.values()).age.mean())


@pytest.mark.parametrize(
    ("cell", "saved"),
    [
        ("-1,469.5 (1.000)*", "−1,469.5 (1.000)*"),
        ("≈-2.0 [-3.1, -1.2e-05]", "≈−2.0 [−3.1, −1.2e-05]"),
        ("2020-01-31", "2020-01-31"),
        ("-1-1", "'-1-1"),
        ("-2+3", "'-2+3"),
        ("-1+cmd|' /C calc'!A0", "'-1+cmd|' /C calc'!A0"),
        ("-(1)", "'-(1)"),
    ],
)
def test_negative_figures_get_a_minus_sign_and_formulas_an_apostrophe(cell, saved):
    text = write_csv([Table("t", {"n": (1,)}, ("-1",), text={"Overall": (cell,)})])
    assert list(csv.reader(io.StringIO(text)))[1] == ["'-1", saved, "1.0"]


def test_a_spreadsheet_gets_no_formula_for_an_infinite_number():
    table = Table("t", {"x": [-np.inf, np.inf, np.nan]})
    _, *rows = csv.reader(io.StringIO(write_csv([replace(table, rows=("a", "b", "c"))])))
    assert rows == [["a", "'-inf"], ["b", "inf"], ["c", ""]]


def test_a_sites_quartiles_are_exact_and_the_pooled_ones_are_marked_estimates():
    numbers, text = read_table(run(job(features=[{"name": "age", "median": True}]), {**SITES, "d": draw(3, 6)}))
    row = "age, median [Q1, Q3]"
    found = numbers.loc[row].filter(regex="Q|median")
    assert found.filter(like="a:").tolist() == SITES["a"].age.quantile([0.25, 0.5, 0.75]).tolist()
    pooled = pd.concat(SITES.values()).age.quantile([0.25, 0.5, 0.75])
    assert found.filter(like="Overall").tolist() == pytest.approx(pooled.tolist(), abs=0.3)
    assert (text.Overall[row][0], text.Overall[row][-1], text.d[row]) == ("≈", "*", "suppressed")
    assert numbers.loc[row, ["Overall: partial", "a: partial"]].tolist() == [1, 0]


@pytest.mark.parametrize("is_group", [False, True])
def test_a_reversed_category_is_named_in_both_rounds(is_group):
    died = {"name": "died", "categories": ["0", "1"]}
    sites = {name: rows.assign(died=(rows.index % 6 == 0) ^ (name == "b")) for name, rows in SITES.items()}
    workflow = job(2, groupBy=died) if is_group else job(2, features=[died])
    for record in run(workflow, sites).history:
        [found] = record.details.comparison.differences
        assert (found.column, found.kind, found.sites) == ("died", "Reversed", ("b",))


def graded(*counts):
    return {"grade": np.repeat(range(len(counts)), counts)}


def compare_grades(categories, **sites):
    return run(
        job(features=[{"name": "grade", "categories": list(range(categories))}]), sites, accept=SITES_MAY_DIFFER
    ).history[0]


@pytest.mark.usefixtures("_majority_quorum")
def test_two_swapped_categories_of_three_are_named():
    record = compare_grades(3, a=graded(28, 222, 50), b=graded(205, 36, 60), c=graded(30, 230, 42), d=graded(4))
    [difference] = record.details.comparison.differences
    assert (difference.column, difference.sites) == ("grade: 0 and 1", ("b",))
    assert record.sites["d"].examples == 0  # unknown


def test_a_reversal_between_two_sites_gets_no_all_clear():
    assert "not ruled out in 'grade'" in compare_grades(2, a=graded(20, 189), b=graded(185, 24)).details.comparison.gaps


def test_equal_counts_at_many_sites_are_no_chance():
    rows = graded(300, 400, 229)
    assert not compare_grades(3, a=rows, b=rows).details.comparison.differences
    assert compare_grades(3, a=rows, b=rows, c=rows).details.comparison.differences[0].kind == "SameRows"
