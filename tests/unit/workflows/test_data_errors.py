"""Another unit, other codes and markers for missing values fail a job. Another population does not."""

import numpy as np
import pytest

from fedjob import JobFailed
from fedjob.api.v1alpha1.defects import Acceptance
from fedjob.tabular import own_comparison
from fedjob.tabular.placeholders import has_certain_marker
from harness.statistics_jobs import run


def draw_adults(seed, rows=400):
    random = np.random.default_rng(seed)
    return {
        "age": random.normal(58 + 2 * seed, 14, rows).round(),
        "weight": random.lognormal(4.33 + 0.02 * seed, 0.2, rows),
        "height": random.normal(170 + seed, 9, rows),
        "temperature": random.normal(37 + 0.1 * seed, 0.6, rows),
        "creatinine": random.lognormal(0.05 * seed, 0.35, rows),
        "cost": random.lognormal(6 + 0.2 * seed, 1.5, rows),
        "male": 1.0 * (random.random(rows) < 0.93),
    }


def replace_some(code, step):
    return lambda values: np.where(np.arange(len(values)) % step, values, code)


def describe(tables, **more):
    options = {"features": [{"name": name} for name in tables["a"]]}
    return run(options, tables, masks=False, **more)


ADULTS = {site: draw_adults(seed) for seed, site in enumerate("abc")}
MISTAKES = {
    "pounds": ("weight", lambda x: x * 2.205),
    "grams": ("weight", lambda x: x * 1000),
    "inches": ("height", lambda x: x / 2.54),
    "meters": ("height", lambda x: x / 100),
    "fahrenheit": ("temperature", lambda x: x * 1.8 + 32),
    "micromoles": ("creatinine", lambda x: x * 88.4),
    "months": ("age", lambda x: x * 12),
    "another currency": ("cost", lambda x: x * 150),
    "z-scores": ("height", lambda x: (x - x.mean()) / x.std()),
    "9 for unknown": ("male", replace_some(9, 20)),
    "1 and 2": ("male", lambda x: x + 1),
    "-999": ("cost", replace_some(-999, 20)),
    "a few -999": ("age", replace_some(-999, 50)),
    "999": ("age", replace_some(999, 30)),
    "0": ("weight", replace_some(0, 10)),
    "only 0": ("height", replace_some(0, 1)),
}


@pytest.mark.parametrize("mistake", MISTAKES)
def test_a_mistake_fails_the_job_unless_it_is_accepted(mistake):
    column, spoil = MISTAKES[mistake]
    tables = ADULTS | {"c": ADULTS["c"] | {column: spoil(ADULTS["c"][column])}}
    with pytest.raises(JobFailed, match=rf"\[{{reason: SitesDiffer, site: c, column: {column}}}\]"):
        describe(tables)
    result = describe(tables, accept=[Acceptance(reason="SitesDiffer", site="c", column=column)])
    assert [each.column for each in result.history[0].details.comparison.differences if each.distorts] == [column]


def test_masks_hide_which_site_has_a_marker_but_not_that_one_does():
    options = {"features": [{"name": "age"}, {"name": "cost"}]}
    assert not run(options, ADULTS).warnings
    tables = ADULTS | {"c": ADULTS["c"] | {"cost": replace_some(-999, 20)(ADULTS["c"]["cost"])}}
    with pytest.raises(JobFailed, match=r"at 1 site\..*\[{reason: SitesDiffer, column: cost}\]"):
        run(options, tables)


def compare_at_each_site(tables):
    """Return the columns to which some site objects, given only the pooled moments."""
    names = list(tables["a"])
    columns = [np.concatenate([table[name] for table in tables.values()]) for name in names]
    pooled = [(len(values), values.mean(), len(values) * values.var()) for values in columns]
    own = [[table[name] for name in names] for table in tables.values()]
    markers = sum(np.array([has_certain_marker(values, 10) for values in each]) for each in own)
    votes = sum(own_comparison.vote(each, pooled, 10) for each in own)
    return [defect.names[0] for defect in own_comparison.describe_verdicts(names, markers, votes)]


@pytest.mark.parametrize("mistake", [each for each in MISTAKES if each != "another currency"])
def test_a_site_finds_its_mistake_from_the_pooled_moments(mistake):
    column, spoil = MISTAKES[mistake]
    assert compare_at_each_site(ADULTS | {"c": ADULTS["c"] | {column: spoil(ADULTS["c"][column])}}) == [column]


def test_another_unit_fails_a_masked_job_even_if_a_few_missing_values_hide_the_count():
    weights = replace_some(np.nan, 100)(ADULTS["c"]["weight"])
    with pytest.raises(JobFailed, match=r"\[{reason: SitesDiffer, column: weight}\]"):
        run(
            {"features": [{"name": "age"}, {"name": "weight"}]},
            ADULTS | {"c": ADULTS["c"] | {"weight": weights * 2.205}},
        )


def test_a_dose_of_9_is_no_marker():
    assert not describe({"a": {"dose": np.repeat([0, 1, 3, 9], 20)}}).warnings


@pytest.mark.parametrize("sites", ["a", "abc"])
def test_a_marker_that_all_sites_share_fails_the_job(sites):
    with pytest.raises(JobFailed, match="has the value -999"):
        describe({site: {"age": replace_some(-999, 20)(ADULTS[site]["age"])} for site in sites})


RANDOM = np.random.default_rng(0)
POPULATIONS = {
    "children": {"age": RANDOM.uniform(1, 17, 400), "weight": RANDOM.normal(35, 7, 400)},
    "newborns": {"age": np.zeros(400), "weight": RANDOM.normal(3.3, 0.6, 400), "height": RANDOM.normal(50, 3, 400)},
    "toddlers": {"age": RANDOM.normal(5, 1.2, 400), "weight": RANDOM.normal(18, 3, 400)},
    "students": {"age": RANDOM.normal(24, 5, 400)},
    "all ages": {"age": RANDOM.uniform(0, 95, 400).round()},
    "dialysis": {"creatinine": RANDOM.lognormal(2, 0.35, 400)},
    "women": {"male": np.zeros(400)},
    "mostly women": {"male": 1.0 * (RANDOM.random(400) < 0.07)},
    "expensive": {"cost": RANDOM.lognormal(8.5, 1.5, 400)},
    "free": {"cost": np.zeros(400)},
}


@pytest.mark.parametrize("population", POPULATIONS)
def test_another_population_neither_fails_nor_warns(population):
    tables = ADULTS | {"c": ADULTS["c"] | POPULATIONS[population]}
    assert not describe(tables, rounds=2).warnings
    assert not compare_at_each_site(tables)


@pytest.mark.parametrize("factor", [18, 30, 39])
def test_the_sales_of_a_large_city_are_not_taken_for_a_duration_or_a_laboratory_value(factor):
    random = np.random.default_rng(factor)
    sizes = {"a": 1, "b": 1, "c": factor}
    tables = {site: {"sales": size * random.lognormal(5.3, 0.3, 200)} for site, size in sizes.items()}
    assert not describe(tables).warnings
    assert not compare_at_each_site(tables)


def test_a_column_with_its_own_range_at_most_sites_has_no_usual_unit():
    random = np.random.default_rng(0)
    millions = {"a": 14, "b": 5, "c": 112, "d": 9.5, "e": 0.3}
    tables = {site: {"population": size * random.lognormal(0, 0.15, 60)} for site, size in millions.items()}
    result = describe(tables)
    assert [(each.kind, each.distorts) for each in result.history[0].details.comparison.differences] == [
        ("Scattered", False)
    ]
    assert not compare_at_each_site(tables)


def test_a_site_does_not_take_a_mixture_of_unlike_sites_for_another_unit():
    random = np.random.default_rng(0)
    ranges = {"a": (1, 180), "b": (1, 230), "c": (5000, 5300), "d": (5000, 5150), "e": (300, 470)}
    assert not compare_at_each_site({site: {"number": random.uniform(*own, 50)} for site, own in ranges.items()})


def test_a_site_does_not_take_a_rare_0_that_all_sites_have_for_a_marker():
    random = np.random.default_rng(0)
    years = {site: random.integers(8, 16, 2000) + shift for shift, site in enumerate("abc")}
    assert not compare_at_each_site({site: {"schooling": replace_some(0, 150)(own)} for site, own in years.items()})


def test_the_sites_votes_tell_a_0_for_missing_values_from_one_that_all_have():
    def spoil(**steps):
        weights = {site: draw_adults(seed)["weight"] for seed, site in enumerate("abcd")}
        spoiled = {site: replace_some(0, step)(weights[site]) for site, step in steps.items()}
        return {site: {"weight": own} for site, own in (weights | spoiled).items()}

    assert compare_at_each_site(spoil(c=4, d=1)) == ["weight"]
    assert not compare_at_each_site(spoil(a=10, b=10, c=4, d=1))
    assert not compare_at_each_site(spoil(a=100, c=4))


def describe_constants(*values):
    tables = {site: {"x": [value] * 60} for site, value in zip("abcd", values, strict=False)}
    return describe(tables)


@pytest.mark.parametrize("values", [(1, 1, 1000), (1, 1, 255), (-1024, -1024, 0), (1, 1, 0.1), (0.8, 1, 900), (1, 1e3)])
def test_a_constant_in_another_unit_or_code_fails_the_job(values):
    with pytest.raises(JobFailed, match="is a constant in another unit or code"):
        describe_constants(*values)


@pytest.mark.parametrize(
    "values", [(1995, 1996, 2020), (1.5, 1.5, 3), (120, 450, 1800), (1, 2, 3), (0, 0, 50), (0, 2, 4)]
)
def test_other_constants_complete_without_an_all_clear(values):
    result = describe_constants(*values)
    assert not result.warnings
    assert not compare_at_each_site(
        {site: {"x": np.full(60, value)} for site, value in zip("abc", values, strict=True)}
    )
    assert "Not compared in units and codes: 'x'" in result.history[0].details.comparison.gaps
