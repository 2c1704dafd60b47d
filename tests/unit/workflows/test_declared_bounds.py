"""A Statistics job fails if the sites' means differ by more than a feature's maxDifference or maxRatio."""

import numpy as np
import pytest
from pydantic import ValidationError

from fedjob import JobFailed
from fedjob.api.v1alpha1.defects import Acceptance
from fedjob.api.v1alpha1.workflows.statistics import Feature, StatisticsOptions
from harness.statistics_jobs import run


def around(mean, deviation=1.0, rows=20):
    """Return distinct values with exactly this mean and standard deviation."""
    values = np.linspace(-1, 1, rows)
    return mean + deviation * values / values.std(ddof=1)


def compare(bound, *columns, **more):
    options = {"features": [{"name": "x", **bound}, {"name": "age"}]}
    sites = {"abcd"[at]: {"x": values, "age": around(60 + at, 10)} for at, values in enumerate(columns)}
    return run(options, sites, masks=False, **more).history[0].details.comparison


@pytest.mark.parametrize(
    ("bound", "means", "message"),
    [
        (
            {"maxDifference": 500},
            (-990, -950, 30),
            r"'x' differs at c from that at other sites by more than 500 \(maxD",
        ),
        ({"maxDifference": 500}, (-990, 30), "'x' differs between a, b by"),
        ({"maxDifference": 500}, (-990, -950, 30, 40), "'x' differs between a, b, c, d by"),
        ({"maxRatio": 2}, (-30, -100, -110), r"at a from that at other sites by more than a factor of 2 \(maxRatio"),
        ({"maxRatio": 2}, (100, -100, 110), "at b from"),
        ({"maxRatio": 2}, (100, 0, 110), "at b from"),
    ],
)
def test_the_site_beyond_the_bound_is_named(bound, means, message):
    with pytest.raises(JobFailed, match=f"SitesDiffer.*{message}"):
        compare(bound, *map(around, means))


def test_three_standard_errors_are_put_down_to_chance():
    error = 10 * np.sqrt(2 / 20)
    assert not compare({"maxDifference": 5}, around(0, 10), around(4.9 + 3 * error, 10)).differences
    with pytest.raises(JobFailed, match="maxDifference"):
        compare({"maxDifference": 5}, around(0, 10), around(5.1 + 3 * error, 10))


def test_a_bound_replaces_the_search_for_another_unit_but_not_for_a_marker():
    columns = around(0.5, 0.02), around(0.51, 0.02), around(5, 0.2)
    with pytest.raises(JobFailed, match="has another unit"):
        compare({}, *columns)
    assert not compare({"maxRatio": 20}, *columns).differences
    with pytest.raises(JobFailed, match="a marker for missing values"):
        compare({"maxDifference": 1000}, *columns[:2], [*around(0.5, 0.02), *[-999] * 10])


def test_a_bound_that_cannot_be_checked_does_not_pass_silently():
    columns = around(5), around(6), [*[900] * 28, 1, 2]
    with pytest.raises(JobFailed, match="the bound on 'x' cannot be checked at c"):
        compare({"maxDifference": 5}, *columns)
    accepted = compare({"maxDifference": 5}, *columns, accept=[Acceptance(reason="SitesDiffer", site="c", column="x")])
    assert [each.kind for each in accepted.differences] == ["Unchecked"]
    assert "Not compared, for lack of figures: 'x' (at c)" in compare({"maxDifference": 5}, *columns[:2], []).gaps


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"features": [{"name": "x", "maxRatio": 2}], "thresholds": "Pooled"}, "need each site's mean"),
        ({"features": [{"name": "x", "maxDifference": 2, "categories": ["a", "b"]}]}, "together with maxDifference"),
        ({"features": [{"name": "x", "maxRatio": 1}]}, "greater than 1"),
    ],
)
def test_a_bound_that_cannot_apply_is_rejected(options, message):
    with pytest.raises(ValidationError, match=message):
        StatisticsOptions.model_validate(options)


def test_a_feature_without_bounds_keeps_its_digest():
    assert Feature(name="x").model_dump().keys() == {"name", "low", "high", "categories"}
