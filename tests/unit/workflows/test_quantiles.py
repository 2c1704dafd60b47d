"""The quantiles of federated statistics are those of the pooled values, whatever the shape of a column."""

import numpy as np
import pytest

from fedjob import FLModel, api
from fedjob.tabular.statistics import summaries
from fedjob.tabular.statistics.site import Summarizer
from harness.statistics_jobs import read_table, run

# A site's values, from a generator, their number, and the site's location.
SHAPES = {
    "log-normal": lambda r, n, z: r.lognormal(4 + z, 2, n),
    "zero-inflated": lambda r, n, z: (r.random(n) < 0.65 + 0.1 * z) * r.lognormal(4, 1.5, n),
    "heavy-tailed": lambda r, n, z: r.pareto(0.8, n) * np.exp(z),
    "negative": lambda r, n, z: -r.lognormal(z, 2, n),
    "whole": lambda r, n, z: 1.0 * r.poisson(3 + z, n),
    "constant": lambda _, n, __: np.full(n, 0.1),
}
RANDOM = np.random.default_rng(0)
SITES = {
    site: {name: draw(RANDOM, rows, location) for name, draw in SHAPES.items()}
    for site, rows, location in (("a", 4000, 0), ("b", 900, 1), ("c", 70, -1))
}


def find_quantiles(tables, masks=False, median=None, **options):
    features = [{"name": name, "median": median} for name in tables["a"]]
    result = run({"features": features, **options}, tables, masks=masks, rounds=2)
    assert not result.warnings
    return result, {each.name: list(each.histogram.quantiles.values()) for each in result.history[1].details.statistics}


def pool(name):
    return np.concatenate([own[name] for own in SITES.values()])


@pytest.mark.parametrize(("masks", "error"), [(False, 0.05), (True, 1e-12)])
def test_quantiles_are_those_of_numpy(masks, error):
    levels = [0.05, 0.25, 0.5, 0.75, 0.95]
    _, found = find_quantiles(SITES, masks, quantiles=levels)
    for name in SHAPES:
        assert found[name] == pytest.approx(np.quantile(pool(name), levels), rel=error), name


@pytest.mark.parametrize("masks", [False, True])
def test_the_summary_has_the_quartiles_of_table_one(masks):
    result, found = find_quantiles(SITES, masks, median=True)
    numbers, _ = read_table(result)
    for name in SHAPES:
        row = numbers.loc[f"{name}, median [Q1, Q3]"]
        assert found[name] == row[["Overall: Q1", "Overall: median", "Overall: Q3"]].tolist()


@pytest.mark.security
@pytest.mark.parametrize("masks", [False, True])
def test_no_quantile_is_published_near_an_extreme(masks):
    tables = {site: {"x": own["log-normal"][:70]} for site, own in SITES.items()}
    _, found = find_quantiles(tables, masks, quantiles=[0.01, 0.5, 0.99])
    assert [value is None for value in found["x"]] == [True, False, True]


@pytest.mark.security
@pytest.mark.parametrize(
    ("values", "grid"),
    [(range(19), 0), (range(21), 3), (range(160), 7), (range(639), 15), (range(640), 17), (range(9999), 23)],
)
def test_a_site_keeps_its_own_threshold_in_its_grid(values, grid):
    assert len(send_grid(values, min_count=20)) == grid


@pytest.mark.security
def test_values_that_few_rows_have_stay_at_the_site():
    assert send_grid([0] * 12 + [*range(1, 10)]) == [0, 0, 0]
    assert not send_grid([0] * 5 + [*range(1, 10)])


def send_grid(values, min_count=0):
    workflow = api.Statistics.model_validate({"rounds": 2, "options": {"features": [{"name": "x"}]}})
    summarize = Summarizer(workflow.model_dump(by_alias=True), {"x": values}, min_count)
    (remarks,) = summarize(FLModel(meta={"ranges": [[0, 1]], summaries.WITH_GRIDS: True})).meta["remarks"]
    return remarks.get("grid", [])


def test_a_quantile_that_withheld_values_could_move_is_unknown():
    tables = {site: {"x": [0] * 20 + [*range(at, at + 9)]} for at, site in enumerate("abc", 1)}
    tables["d"] = {"x": [0] * 70 + [*range(1, 31)]}
    _, found = find_quantiles(tables)
    assert found["x"] == [0, 0, None]


def test_sites_that_send_only_histograms_give_bounds_instead_of_a_guess(monkeypatch):
    monkeypatch.setattr(summaries, "add_grid", lambda summarized, *_: summarized)
    result, found = find_quantiles({site: {"x": own["log-normal"]} for site, own in SITES.items()})
    low, high = result.history[1].details.statistics[0].histogram.quantile_bounds["0.5"]
    assert found["x"] == [None] * 3
    assert low <= np.median(pool("log-normal")) <= high


@pytest.mark.parametrize(
    ("rounds", "options", "stated"),
    [
        (2, {}, "3 to 23 quantiles of 1 column"),
        (2, {"thresholds": "Pooled"}, "counts that locate the quantiles of 1 column"),
        (2, {"quantiles": []}, ""),
        (1, {}, ""),
    ],
)
def test_an_approval_states_the_quantiles_that_leave(rounds, options, stated):
    workflow = api.Statistics.model_validate({"rounds": rounds, "options": {"features": [{"name": "x"}], **options}})
    disclosure = str(workflow.describe_disclosure())
    assert stated in disclosure
    assert ("quantiles" in disclosure) == bool(stated)
