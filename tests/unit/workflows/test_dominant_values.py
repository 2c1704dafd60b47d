"""Statistics publish no mean or variance that one patient determines, and agree with a regression on which these are."""

import numpy as np
import pandas as pd
import pytest

from fedjob import JobFailed
from fedjob.api.v1alpha1.workflows.statistics import StatisticsOptions
from fedjob.tabular.regression import leverage
from fedjob.tabular.statistics import summaries
from fedjob.tabular.statistics.masked import totals
from harness.statistics_jobs import assert_equals_pandas, read_table, run

PLAIN = {"features": [{"name": "cost"}]}
BY_ARM = {"features": [{"name": "cost", "median": True}], "groupBy": {"name": "arm", "categories": ["0", "1", "2"]}}
MEANS = "cost, mean (SD)"


def draw_sites():
    random = np.random.default_rng(0)
    sizes = {"a": 352, "b": 196, "c": 138}
    return {
        site: pd.DataFrame({"cost": random.normal(1000, 200, rows), "arm": np.arange(rows) % 3})
        for site, rows in sizes.items()
    }


def is_published_when_pooled(values):
    options = StatisticsOptions.model_validate(PLAIN)
    parts = np.array_split(values, 3)
    integers = sum(totals.encode_feature(options.features[0], [summaries.Column(each)]) for each in parts)
    powers = sum(map(totals.encode_powers, parts))
    (feature,) = totals.decode(np.append(0, integers), [powers[None]], options).features
    return feature.summarize([0], 3) is not None


@pytest.mark.parametrize("masks", [False, True])
def test_a_dominant_value_suppresses_mean_and_variance(masks):
    sites = draw_sites()
    sites["a"].loc[0, "cost"] = 4e6
    result = run({**PLAIN, "tableOne": True}, sites, masks=masks, rounds=2)
    (found,) = result.history[-1].details.statistics
    assert found.overall is None
    assert list(found.sites) == ([] if masks else ["b", "c"])
    assert {each.reason for each in found.left_out} == {"RareValues"}
    assert read_table(result)[1].Overall[MEANS] == "suppressed"
    assert not result.warnings
    if not masks:
        assert found.histogram.quantiles["0.5"] == pytest.approx(pd.concat(sites.values()).cost.median(), rel=0.01)


@pytest.mark.parametrize("masks", [False, True])
def test_a_value_that_dominates_only_its_group_does_not_follow_from_the_other_groups(masks):
    sites = draw_sites()
    for rows in sites.values():
        rows.loc[rows.arm == 1, "cost"] *= 1000
    sites["a"].loc[0, "cost"] = 4e6
    numbers, text = read_table(run(BY_ARM, sites, masks=masks))
    assert_equals_pandas(numbers, text, BY_ARM, pd.concat(sites.values()))
    # The value would dominate the first and the last group together, too.
    assert numbers.filter(like="partial").loc[MEANS].tolist() == [0, 1, 1, 1, 1]
    assert numbers.loc[MEANS, "Overall: mean"] == pytest.approx(pd.concat(sites.values()).cost.mean())


@pytest.mark.parametrize(("offset", "scale"), [(0, 1), (1e9, -1), (0, 1e-100), (0, 1e14)])
@pytest.mark.parametrize("rows", [12, 700])
@pytest.mark.parametrize(("wanted", "is_published"), [(0.5, True), (0.98, True), (0.99, False), (0.9999, False)])
def test_statistics_and_regression_have_the_same_bound(wanted, is_published, rows, offset, scale):
    others = np.random.default_rng(0).normal(size=rows - 1)
    others -= others.mean()
    distance = np.sqrt((1 / (1 - wanted) - rows / (rows - 1)) * (others @ others))  # gives the wanted leverage
    values = offset + scale * np.append(others, distance)
    assert leverage.is_safe(leverage.SiteRows(values[None], np.ones(rows), 3, has_own_intercept=True)) == is_published
    assert bool(summaries.moments(values, 3)[0]) == is_published
    assert is_published_when_pooled(values) == is_published


@pytest.mark.parametrize(("sigma", "most"), [(1, 0.005), (1.5, 0.03), (2, 0.08)])
@pytest.mark.parametrize("rows", [20, 100, 500])
def test_skewed_columns_stay_published(rows, sigma, most):
    columns = np.random.default_rng(0).lognormal(7, sigma, (2000, rows))
    rate = np.mean([not summaries.moments(values, 10)[0] for values in columns])
    print(f"σ = {sigma}, {rows} values: {rate:.1%} are suppressed")  # noqa: T201
    assert rate <= most


@pytest.mark.parametrize("masks", [False, True])
def test_a_site_that_lacks_the_check_is_rejected(masks, monkeypatch):
    monkeypatch.setattr(summaries, "CHECKS_DOMINANCE", "unknown")
    with pytest.raises(JobFailed, match=r"UnsupportedVersion.*at a, b.* before 0\.6"):
        run(PLAIN, draw_sites(), masks=masks)
