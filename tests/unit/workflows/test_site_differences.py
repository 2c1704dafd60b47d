"""Planted faults are named with their site, and real differences between sites raise no alarm."""

import json

import numpy as np
import pandas as pd
import pytest
from hypothesis import given
from hypothesis import strategies as st
from sklearn import datasets

import fedjob
from fedjob import JobFailed, api, testing
from fedjob.tabular.boosted_trees import cuts
from fedjob.tabular.boosted_trees.server import differences as boosting_differences
from fedjob.tabular.statistics import summaries
from fedjob.tabular.statistics.site import Summarizer
from fedjob.telemetry.records import to_json
from fedjob.workflows import difference_rules, site_differences
from fedjob.workflows.profiles import Profile, from_counts, with_histogram
from harness.statistics_jobs import SITES_MAY_DIFFER

# A site's values, from a generator, their number, and how unusual the site's patients are, in standard deviations.
COLUMNS = {
    "age": lambda r, n, z: r.normal(60 + 5 * z, 12 * r.lognormal(0, 0.15), n).round(),
    "cholesterol": lambda r, n, z: r.lognormal(5.4 + 0.05 * z, 0.2, n).round(),
    "weight": lambda r, n, z: r.lognormal(4.35 + 0.05 * z, 0.2, n).round(1),
    "creatinine": lambda r, n, z: r.lognormal(0.15 * z, 0.35, n).round(2),
    "crp": lambda r, n, z: r.lognormal(2 + 0.3 * z, 1.1, n).round(1),
    "days": lambda r, n, z: np.ceil(r.exponential(400 * np.exp(0.25 * z), n)),
    "percent": lambda r, n, z: 100 * r.beta(4 * np.exp(0.2 * z), 4, n),
    "smoker": lambda r, n, z: 1.0 * (r.random(n) < 1 / (1 + np.exp(1 - 0.4 * z))),
    "died": lambda r, n, _: 1.0 * (r.random(n) < 0.2),
    "rare": lambda r, n, z: 1.0 * (r.random(n) < 0.01 * np.exp(z)),
    "cost": lambda r, n, z: r.lognormal(6 + 0.3 * z, 2, n),
    "claims": lambda r, n, z: (r.random(n) < 0.05 * np.exp(0.5 * z)) * r.lognormal(5, 1, n),
    "visits": lambda r, n, z: 1.0 * r.poisson(2 * np.exp(0.3 * z), n),
    "change": lambda r, n, z: r.standard_t(3, n) + 0.4 * z,
}


def every(step, code):
    return lambda values: np.where(np.arange(len(values)) % step, values, code)


FAULTS = {
    "mmol/L for mg/dL": ("cholesterol", lambda x: x / 38.67, "Smaller"),
    "umol/L for mg/dL": ("creatinine", lambda x: x * 88.4, "Larger"),
    "months for days": ("days", lambda x: x / 30.4, "Smaller"),
    "pounds for kg": ("weight", lambda x: x * 2.205, "Larger"),
    "fraction for percent": ("percent", lambda x: x / 100, "Smaller"),
    "an offset": ("age", lambda x: x + 1900, "Shifted"),
    "labels 1 and 2": ("smoker", lambda x: x + 1, "Codes"),
    "reversed labels": ("died", lambda x: 1 - x, "Reversed"),
    "-999": ("age", every(20, -999), "Placeholder"),
    "-999 in a skewed column": ("crp", every(20, -999), "Placeholder"),
    "0 for missing": ("cholesterol", every(5, 0), "Placeholder"),
    "constant": ("age", every(1, 60), "Constant"),
    "constant code": ("smoker", every(1, 0), "Constant"),
    "no values": ("age", every(1, np.nan), "Missing"),
}


def draw(column, sizes, seed=0):
    random = np.random.default_rng(seed)
    return {f"s{at}": COLUMNS[column](random, int(size), random.normal()) for at, size in enumerate(sizes)}


def statistics(tables, rounds=2, accept=SITES_MAY_DIFFER):
    """Return the result of federated statistics. tables: by site."""
    features = [{"name": name} for name in next(iter(tables.values()))]
    job = api.Statistics.model_validate({"rounds": rounds, "options": {"features": features}})
    clients = {site: Summarizer(job.model_dump(by_alias=True), own) for site, own in tables.items()}
    return testing.run(job, {}, clients, accept=accept)


def from_summaries(columns):
    """Return the differences that the summaries of federated statistics show."""
    pooled = np.concatenate(list(columns.values()))
    edges, profiles = np.nanmean(pooled) + np.nanstd(pooled) * np.linspace(-3, 3, 17), {}
    for site, column in columns.items():
        values = column[~np.isnan(column)]
        profiles[site] = Profile(len(values), missing=len(column) - len(values))
        if summaries.moments(values, 10)[0]:
            moments = Profile(len(values), values.mean(), values.std(ddof=1))
            profiles[site] = with_histogram(moments, edges, summaries.histogram(values, edges, 10))
    return site_differences.compare("x", profiles)


def from_intervals(columns):
    """Return the differences that the counts of boosted trees show, beside a column without missing values."""
    keys = [[cuts.sorted_keys(np.float32(each)) for each in (own, np.ones(len(own)))] for own in columns.values()]

    def count(level, prefixes):
        return np.array(
            [
                np.concatenate([cuts.counts(each, level, of) for each, of in zip(own, prefixes, strict=True)])
                for own in keys
            ]
        )

    profiles = boosting_differences.profiles_of(cuts.find_intervals(count, 2, 256), list(columns))
    return boosting_differences.in_features(boosting_differences.by_feature(["x", "ones"], profiles), {})


SOURCES = pytest.mark.parametrize("find", [from_summaries, from_intervals])


@SOURCES
@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize(
    ("sizes", "odd"),
    [((300, 900, 900), ("s0",)), ((5000, 300, 400), ("s0",)), ((400, 700, 300, 2000, 500), ("s1", "s3"))],
    ids=["the smallest site", "the largest site", "two of five"],
)
def test_a_planted_fault_is_named_with_its_sites(find, fault, sizes, odd):
    column, spoil, kind = FAULTS[fault]
    columns = {site: spoil(own) if site in odd else own for site, own in draw(column, sizes).items()}
    assert [(each.kind, each.sites) for each in find(columns)] == [(kind, odd)]


@SOURCES
@pytest.mark.parametrize("fault", [name for name in FAULTS if name != "reversed labels"])
def test_of_two_sites_both_are_named(find, fault):
    column, spoil, _ = FAULTS[fault]
    columns = draw(column, (500, 400))
    (found,) = find(columns | {"s0": spoil(columns["s0"])})
    assert "at s0" in found.message
    assert "at s1" in found.message


@pytest.mark.integration
@pytest.mark.rotate(3)
@pytest.mark.sample(1)
@SOURCES
@pytest.mark.parametrize("seeds", [5, pytest.param(200, marks=[pytest.mark.nightly, pytest.mark.timeout(600)])])
@pytest.mark.parametrize(("fewest", "most", "tolerated"), [(10, 40, 0.01), (30, 3000, 0.003)])
def test_sites_with_other_patients_raise_hardly_any_alarm(find, seeds, fewest, most, tolerated):
    alarms = []
    for seed in range(seeds):
        sizes = np.exp(np.random.default_rng(seed).uniform(np.log(fewest), np.log(most), (2, 3, 5, 10, 20)[seed % 5]))
        alarms += [bool(find(draw(column, sizes, seed))) for column in COLUMNS]
    assert np.mean(alarms) <= tolerated


@SOURCES
def test_banks_that_divide_their_customers_by_credit_limit_raise_no_alarm(find):
    random = np.random.default_rng(0)
    limits = np.sort(np.ceil(random.gamma(1.7, 10, 20_000))) * 10_000
    for column in (limits, limits * random.lognormal(-4, 1.5, len(limits))):
        assert not find(dict(zip("abcd", np.split(column, [8000, 14_000, 18_000]), strict=True)))


def test_the_moments_of_the_credit_example_raise_no_alarm():
    limit = [(50_821, 24_884), (158_671, 33_555), (276_840, 43_152), (441_867, 69_897)]
    paid = [(2762, 11_014), (5242, 12_471), (8380, 26_274), (15_676, 53_188)]
    for moments in (limit, paid):
        profiles = {bank: Profile(5000, *own) for bank, own in zip("abcd", moments, strict=True)}
        assert not site_differences.compare("x", profiles)


def test_moments_may_be_integers():
    (found,) = site_differences.compare("x", {"a": Profile(90, 0, 0), "b": Profile(300, 246, 52)})
    assert (found.kind, found.sites) == ("Constant", ("a",))


def test_a_tiny_site_does_not_hide_a_fault():
    columns = draw("weight", (500, 500, 500, 10))
    assert [each.sites for each in from_summaries(columns | {"s0": columns["s0"] * 2.205})] == [("s0",)]


MOMENTS = st.tuples(
    st.sampled_from([0, 3, 10, 500, 2**53]),
    st.floats(-1e18, 1e18) | st.sampled_from([0.0, 0.3, 1.0, 1.3]),
    st.floats(0, 1e18) | st.sampled_from([0.0, 0.21**0.5, np.nan]),
    st.sampled_from([0, 500]),
)
CELLS = st.lists(
    st.tuples(
        st.floats(width=32, allow_nan=False, allow_infinity=False) | st.integers(0, 3),
        st.integers(0, 10**6),
        st.booleans(),
    ),
    min_size=1,
    max_size=4,
)
PROFILES = MOMENTS.map(lambda own: Profile(*own)) | CELLS.map(
    lambda cells: from_counts(*np.transpose(cells)[:2], exact=[cell[2] for cell in cells])
)


@given(st.lists(st.dictionaries(st.sampled_from("abcde"), PROFILES), max_size=3))
def test_law_no_figures_of_a_site_make_the_comparison_fail(columns):
    for each in site_differences.compare_table({str(at): own for at, own in enumerate(columns)}):
        assert set(each.sites) <= columns[int(each.column)].keys()


def test_a_column_that_is_constant_elsewhere_and_has_the_same_mean_shows_no_marker():
    empty = dict.fromkeys("abc", Profile(0, 0.0, 0.0, 0))
    column = {**empty, "d": Profile(3, 1.0, 1.0, 500), "e": Profile(10, 1.0, 0.0, 0)}
    assert "missing values" not in str(list(site_differences.compare_table({"0": column})))


def hospitals():
    return {
        site: pd.DataFrame({name: draw(name, (400, 600, 500))[site] for name in COLUMNS}) for site in ("s0", "s1", "s2")
    }


@pytest.mark.parametrize("rounds", [1, 2])
def test_statistics_fail_with_site_and_column(rounds):
    tables = hospitals()
    assert not statistics(tables, rounds, accept=()).warnings
    own = tables["s1"]
    tables["s1"] = own.assign(
        age=every(20, -999)(own.age), cholesterol=own.cholesterol / 38.67, weight=np.nan, died=own.died + 1
    )
    result = statistics(tables, rounds)
    found = result.history[-1].details.comparison.differences
    assert [(each.column, each.kind, each.sites) for each in found] == [
        ("age", "Placeholder", ("s1",)),
        ("cholesterol", "Smaller", ("s1",)),
        ("weight", "Missing", ("s1",)),
        ("died", "Codes", ("s1",)),
    ]
    assert [each.distorts for each in found] == [True, True, False, True]
    assert found[1].message == "'cholesterol' has another unit at s1, unlike at the other sites"
    assert not result.warnings
    with pytest.raises(JobFailed, match=r"'age' has the value -999.*{reason: SitesDiffer, site: s1, column: died}"):
        statistics(tables, rounds, accept=())


def named_by_statistics(columns, rounds=2):
    result = statistics({site: {"x": own} for site, own in columns.items()}, rounds)
    return [(each.kind, each.sites) for each in result.history[-1].details.comparison.differences]


@pytest.mark.parametrize(("rows", "step", "rounds"), [(400, 20, 2), (3000, 20, 2), (300, 3, 2), (300, 3, 1)])
def test_a_negative_code_is_named_in_a_column_whose_long_tail_is_as_wide(rows, step, rounds):
    random = np.random.default_rng(0)
    columns = {site: random.gamma(0.3, 370, rows).round() for site in "abc"}
    assert not named_by_statistics(columns, rounds)
    columns["a"] = every(step, -999)(columns["a"])
    assert named_by_statistics(columns, rounds) == [("Placeholder", ("a",))]


def test_negative_values_that_small_sites_have_too_few_of_to_tell_raise_no_alarm():
    random = np.random.default_rng(0)
    sizes = {"big": 5000} | dict.fromkeys("abcdefghij", 40)
    assert not named_by_statistics({site: random.normal(1.2, 1, rows) for site, rows in sizes.items()})


@pytest.mark.parametrize("rounds", [1, 2])
def test_a_constant_near_the_mean_of_smaller_sites_is_named(rounds):
    bmi = datasets.load_diabetes(as_frame=True, scaled=False).frame.bmi.sample(frac=1, random_state=0)
    columns = {"a": np.full(331, 25.0), "b": bmi.iloc[331:386], "c": bmi.iloc[386:]}
    assert named_by_statistics(columns, rounds) == [("Constant", ("a",))]


@pytest.mark.parametrize(
    ("z", "sites", "where"),
    [
        ([-12, 4, 4], "a", "at a, unlike at the other sites"),
        ([-12, 4, 2, 2, 0], "a", "at a, unlike at the other sites"),
        ([12, -5, 2], "b", "at b, unlike at the other sites"),
        ([-12, 4], "ab", "at a, unlike at b"),
        ([-12, 5, 5, -2, 0], "abcd", "at a, d, unlike at b, c"),
    ],
)
def test_of_opposite_effects_the_minority_is_named_or_else_both_sides(z, sites, where):
    effects = {site: np.array([own]) for site, own in zip("abcde", z, strict=False)}
    (found,) = site_differences.compare_effects("x", effects)
    assert found.sites == tuple(sites)
    assert found.message == f"'x' is related to other columns in the opposite way {where}"


def test_a_site_whose_only_clear_association_agrees_is_not_opposite():
    z_scores = {"a": [1.0, 3.7], "b": [-9.0, 0.4], "c": [-8.0, 0.2]}
    assert not site_differences.compare_effects("x", {site: np.array(own) for site, own in z_scores.items()})


def test_a_site_is_not_opposite_because_of_an_association_that_is_unclear_there():
    z_scores = {"a": [0.8, 3.9], "b": [-9.0, -0.9], "c": [-8.0, -0.8]}
    assert not site_differences.compare_effects("x", {site: np.array(own) for site, own in z_scores.items()})


def test_small_sites_reveal_an_opposite_one_together():
    effects = {site: np.array([z, z / 2]) for site, z in zip("abcde", (3.1, 3.5, -4.4, 3.7, 3.9), strict=True)}
    (found,) = site_differences.compare_effects("x", effects)
    assert found.sites == ("c",)


def test_sites_without_an_association_are_hardly_ever_opposite():
    draws = np.random.default_rng(0).normal(size=(200, 20, 4))
    assert not any(
        site_differences.compare_effects("x", dict(zip("abcdefghijklmnopqrst", z, strict=True))) for z in draws
    )


def test_sites_with_one_class_each_raise_no_alarm_but_another_unit_still_does():
    iris = datasets.load_iris(as_frame=True).frame
    tables = {
        f"s{at}": iris.iloc[fedjob.partition(iris.target, "label", classes=1, site=at, sites=3)] for at in range(3)
    }
    assert not statistics(tables).history[-1].details.comparison.differences
    tables["s1"] = tables["s1"].assign(**{"petal length (cm)": lambda own: own["petal length (cm)"] / 100})
    (found,) = statistics(tables).history[-1].details.comparison.differences
    assert (found.column, found.sites) == ("petal length (cm)", ("s1",))


@pytest.mark.usefixtures("_majority_quorum")
def test_a_site_below_its_minimum_count_is_not_compared():
    columns = draw("age", (400, 400, 9))
    result = statistics({site: {"x": own * (12 if site == "s2" else 1)} for site, own in columns.items()})
    details = result.history[-1].details
    assert [each.site for each in details.statistics[0].left_out] == ["s2"]
    assert not result.warnings
    assert not details.comparison.differences


def test_many_errors_of_a_site_need_one_acceptance():
    columns = draw("age", (100, 100, 100))
    tables = {site: {f"x{at}": own * (12 if site == "s2" else 1) for at in range(64)} for site, own in columns.items()}
    result = statistics(tables)
    assert len(result.history[-1].details.comparison.differences) == 64
    with pytest.raises(JobFailed, match=r"and 63 more.*\[{reason: SitesDiffer, site: s2}\]"):
        statistics(tables, accept=())
    json.dumps(to_json(result.history[-1]), allow_nan=False)


def test_categories_that_are_numbers_count_as_their_values_and_text_is_rejected():
    grades = pd.Categorical([2, 4, None, 4] * 10, categories=[8, 4, 2])
    (feature,) = statistics({"a": {"x": pd.Series(grades)}}, rounds=1).history[-1].details.statistics
    assert (feature.overall.count, feature.overall.mean) == (30, pytest.approx(10 / 3))
    with pytest.raises(ValueError, match=r"is not numeric; .*list its categories"):
        statistics({"a": {"x": pd.Series(grades.rename_categories(["low", "mid", "high"]))}})


@pytest.mark.parametrize(
    ("shares", "count", "reversed_at"),
    [
        ((0.2, 0.2, 0.8), 1000, [("c",)]),
        ((0.2, 0.2, 0.6), 1000, []),  # not the mirror image
        ((0.33, 0.33, 0.67), 1000, []),  # real sites differ as much
        ((0.27, 0.27, 0.73), 30, []),  # within chance
    ],
)
def test_two_codes_are_reversed_only_if_their_shares_mirror_the_usual_ones(shares, count, reversed_at):
    profiles = {
        site: Profile(count, share, (share * (1 - share)) ** 0.5) for site, share in zip("abc", shares, strict=True)
    }
    found = difference_rules.odd_sites(profiles)
    assert [tuple(sites) for kind, sites in found if kind == "Reversed"] == reversed_at
