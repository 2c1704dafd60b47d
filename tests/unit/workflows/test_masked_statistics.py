"""Statistics under masks equal pandas on the pooled rows, and a site answers only what its job has."""

import contextlib
import json
import statistics
from dataclasses import replace

import numpy as np
import pandas as pd
import pytest

import fedjob
from fedjob import FLModel, JobFailed, algorithms
from fedjob.privacy.secure_aggregation.roster import to_json
from fedjob.tabular.statistics import server
from fedjob.tabular.statistics.masked import ranks
from fedjob.tabular.statistics.masked.requests import Request
from fedjob.tabular.statistics.site import Summarizer
from fedjob.tabular.statistics.site_tables import render_pooled_results, select_site_tables
from fedjob.tabular.sums.cohort import Cohort, Query
from fedjob.tabular.sums.member import Member, serve
from fedjob.tabular.sums.tasks import SUM
from harness import statistics_jobs
from harness.statistics_jobs import SITES_MAY_DIFFER, assert_equals_pandas, read_table, run

PLAIN = {"features": [{"name": "x"}]}
TABLE = {
    "features": [{"name": "x", "median": True}, {"name": "stage", "categories": ["0", "1", "2"]}],
    "groupBy": {"name": "arm", "categories": ["0", "1"]},
}


def draw(rows):
    random = np.random.default_rng(rows)
    return pd.DataFrame({"x": random.normal(size=rows), "stage": random.choice(3, rows), "arm": np.arange(rows) % 2})


SITES = {"a": draw(2), "b": draw(30).assign(x=np.nan), "c": draw(90), "d": draw(71)}
POOLED = pd.concat(SITES.values())


def describe(*columns):
    result = run(PLAIN, {f"s{at}": {"x": values} for at, values in enumerate(columns)}, accept=SITES_MAY_DIFFER)
    return result.history[0].details.statistics[0]


def replace_server(monkeypatch, function):
    algorithm = replace(algorithms.WORKFLOWS["Statistics"], server=function, masked=function)
    monkeypatch.setitem(algorithms.WORKFLOWS, "Statistics", algorithm)


@pytest.mark.integration
@pytest.mark.usefixtures("_majority_quorum")
def test_every_site_takes_part_and_the_results_are_those_of_the_pooled_rows():
    result = run(TABLE, {**SITES, "e": draw(0)}, rounds=2)
    numbers, text = read_table(result)
    assert_equals_pandas(numbers, text, TABLE, POOLED)
    assert not numbers.filter(like="partial").any(axis=None)
    [warning] = result.warnings
    assert warning.message.startswith("only 4 of 5 sites have rows")

    (found,) = result.history[1].details.statistics
    (alone,) = run(TABLE, {"a": POOLED}, masks=False, rounds=2).history[1].details.statistics
    assert not found.sites
    assert found.histogram.counts == alone.histogram.counts
    assert found.histogram.quantiles == pytest.approx(alone.histogram.quantiles)

    moments, table = select_site_tables(result.history, "a", list(SITES))
    assert list(moments.columns) == ["Overall: n", "Overall: mean", "Overall: SD"]
    assert table is result.history[0].details.tables[0]


@pytest.mark.parametrize(("offset", "scale"), [(-1e9, 1), (0, 1e-100), (0.1, 0)])
def test_moments_keep_their_precision(offset, scale):
    columns = [offset + scale * draw(rows).x for rows in (1, 40, 50)]
    pooled = pd.concat(columns).tolist()
    found = describe(*columns).overall
    assert found.mean == pytest.approx(statistics.mean(pooled), rel=1e-14, abs=0)
    assert found.variance == pytest.approx(statistics.variance(pooled), rel=1e-7, abs=0)


@pytest.mark.parametrize(
    ("columns", "reason"),
    [
        ([[0] * 40, [1] * 5, [7] * 4], "RareValues"),
        ([[1, 2], [3], [4, 5]], "TooFewValues"),
        ([range(20), range(30), np.arange(2).astype("m8[D]")], "UnitsDiffer"),
    ],
)
def test_pooled_moments_are_withheld(columns, reason):
    found = describe(*columns)
    assert found.overall is None
    assert {each.reason for each in found.left_out} == {reason}


@pytest.mark.integration
def test_a_quantile_that_enough_rows_share_is_published_even_without_the_moments():
    levels = [0.02, 0.1, 0.5, 0.98]
    columns = {
        "nearly constant": [1.0, 2.5, *[5.0] * 28],
        "tied": [*[1.0] * 10, *range(2, 22)],
        "one short": [*[1.0] * 9, *range(2, 23)],
        "dominated": [*range(29), 1e9],
        "small": [*[1.0] * 9, *[2.0] * 9],
    }
    options = {"features": [{"name": name} for name in columns], "quantiles": levels}
    sites = {site: {name: values[at::3] for name, values in columns.items()} for at, site in enumerate("abc")}
    result = run(options, sites, rounds=2, accept=SITES_MAY_DIFFER)
    found = json.loads(render_pooled_results(result.history, list(sites))["statistics.json"])
    assert {name: list(each["histogram"]["quantiles"].values()) for name, each in found.items()} == {
        "nearly constant": [None, 5, 5, 5],
        "tied": [1, 1, 6.5, None],
        "one short": [None, None, 7.5, None],
        "dominated": [None, None, 14.5, None],
        "small": [None] * 4,
    }
    assert [name for name, each in found.items() if each["overall"]] == ["tied", "one short"]


def test_the_server_does_not_narrow_down_a_value_that_too_few_rows_share():
    keys = ranks.sort_keys(np.array([1.2345678, *[5.0] * 29]))
    asked = []

    def count(level, prefixes):
        asked.append(len(prefixes[0]))
        return [ranks.count_parts(keys, level, prefix) for prefix in prefixes[0]]

    assert ranks.find_shared_quantiles(count, [30], [{0.01: 10}]) == [{}]
    assert asked == [1] * ranks.LEVELS  # the intervals around 5 alone


def test_two_sites_with_rows_are_too_few():
    with pytest.raises(JobFailed, match="2 of 3 sites have rows"):
        describe(range(20), range(30), [])


def test_a_site_with_a_higher_threshold_declines():
    with pytest.raises(JobFailed, match="min_count is 20"):
        run(PLAIN, SITES, min_count=20)


@pytest.mark.parametrize("masks", [True, False])
def test_the_same_rows_fail_the_job_unless_chance_explains_them(masks):
    with pytest.raises(JobFailed, match=r"SitesDiffer.*have the same rows"):
        run(PLAIN, dict.fromkeys("abc", draw(40)), masks=masks)
    assert not run(PLAIN, {site: {"x": [0, 100] * 20} for site in "abc"}, masks=masks).warnings


@pytest.mark.parametrize("size", [7, 8, 9, 10, 500])
def test_quartiles_equal_numpys_for_any_signs_sizes_and_ties(size):
    values = draw(size).x.to_numpy()
    samples = [values, values.round(), values * 1e17, values * 1e-310, values + 1e12]

    def count(level, prefixes):
        asked = zip(map(ranks.sort_keys, samples), prefixes, strict=True)
        return [ranks.count_parts(keys, level, prefix) for keys, own in asked for prefix in own]

    expected = np.quantile(samples, [0.25, 0.5, 0.75], axis=1).T
    assert ranks.find_quantiles(count, [size] * len(samples), [(0.25, 0.5, 0.75)] * len(samples)) == expected.tolist()


@pytest.mark.security
def test_no_summary_leaves_a_masked_job_even_if_the_script_sends_one(monkeypatch):
    def send(tables, _):
        fedjob.init()
        summarize = Summarizer(fedjob.get_config()["workflow"], tables["c"])
        while fedjob.receive() is not None:
            with contextlib.suppress(fedjob.LocalProtocolError):
                fedjob.send(summarize(FLModel()))

    replace_server(monkeypatch, server.server)
    with pytest.raises(JobFailed, match="no such task"):
        run(PLAIN, SITES)
    monkeypatch.setattr(statistics_jobs, "_send", send)
    with pytest.raises(JobFailed, match="Summarize"):
        run(PLAIN, SITES)


@pytest.mark.security
def test_no_sum_leaves_a_job_without_masks_even_if_the_script_sends_one(monkeypatch):
    class Willing(Member):
        def find_objection(self, *_):
            return ""

        def respond(self, task, _):
            return self.report_sums(task, "", np.ones(1, np.int64))

    def send(*_):
        client = fedjob.client.joined()
        serve(client, [SUM.name], lambda: Willing(client.config, None, Request, bytes(8), 1))

    def ask(peers, *_):
        cohort = Cohort(peers, 0, 1, masked=False)
        cohort.introductions = dict.fromkeys(peers.clients, "")
        yield from cohort.collect(Query(SUM, to_json(Request())), [1])

    replace_server(monkeypatch, ask)
    with pytest.raises(JobFailed, match="QuorumNotMet"):
        run(PLAIN, SITES, masks=False)
    monkeypatch.setattr(statistics_jobs, "_send", send)
    with pytest.raises(JobFailed, match=r"QuorumNotMet.*Sum"):
        run(PLAIN, SITES, masks=False)


@pytest.mark.security
@pytest.mark.parametrize(
    ("options", "requests", "message"),
    [
        (PLAIN, [Request("histograms", ranges=((0.0, 1.0),))], "other histograms"),
        (PLAIN, [Request("ranks", prefixes=((0,),))], "other quantiles"),
        (TABLE, [Request("ranks", level=1, prefixes=(tuple(range(7)), (), ()))], "other quantiles"),
        (TABLE, [Request("ranks", level=1, prefixes=((at,), (), ())) for at in (1, 2)], "another request"),
    ],
)
def test_a_site_declines_requests_beyond_its_job(monkeypatch, options, requests, message):
    def ask(peers, *_):
        cohort = Cohort(peers, 0, len(peers.clients), masked=True)
        cohort.enrol(to_json(Request()))
        for request in requests:
            list(cohort.collect(Query(SUM, to_json(request)), [ranks.PARTS]))
        yield

    replace_server(monkeypatch, ask)
    with pytest.raises(JobFailed, match=message):
        run(options, SITES)
