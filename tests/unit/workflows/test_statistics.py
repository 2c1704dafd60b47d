"""Laws of federated statistics."""

from __future__ import annotations

import itertools
import json
import statistics
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

import numpy as np
import pandas as pd
import pytest
from hypothesis import given
from hypothesis import strategies as st

from fedjob import FLModel, JobFailed, LocalProtocolError, api, testing
from fedjob.api.limits import ANSWER_TEXT
from fedjob.api.v1alpha1.workflows.statistics import Statistics
from fedjob.errors import RemoteProtocolError
from fedjob.jobfile import JobFileError, validate
from fedjob.model.header import Header, read_header
from fedjob.results.report.statistics import statistics_charts
from fedjob.tabular.statistics import summaries
from fedjob.tabular.statistics.site import Summarizer
from fedjob.telemetry import coverage
from fedjob.telemetry.records import Moments
from harness.statistics_jobs import SITES_MAY_DIFFER

RANDOM = np.random.default_rng(0)
DATA = {"a": RANDOM.normal(0, 1, 300), "b": RANDOM.normal(2, 3, 500), "c": RANDOM.normal(-1, 2, 200)}
RANGED = [{"name": "x", "low": 0.0, "high": 4.0}]


def job(rounds: int = 2, **options: Any) -> Statistics:
    return Statistics.model_validate(
        {"rounds": rounds, "options": {"features": [{"name": "x"}], "minCount": 3, **options}}
    )


def site(workflow: Statistics, values: Any, min_count: int = 0) -> Summarizer:
    return Summarizer(workflow.model_dump(by_alias=True), {"x": values}, min_count)


def run(workflow: Statistics, data: Mapping[str, Any], **more: Any) -> testing.Result:
    clients = {name: values if callable(values) else site(workflow, values) for name, values in data.items()}
    return testing.run(workflow, {}, clients, **more)


def found(workflow: Statistics, data: Mapping[str, Any], **more: Any) -> Any:
    return run(workflow, data, **more).history[-1].details.statistics[0]


@pytest.mark.parametrize(("offset", "error"), [(0.0, 1e-15), (1e9, 1e-7)])
def test_law_the_moments_are_those_of_the_pooled_data(offset: float, error: float) -> None:
    """Around 1e9 the values themselves have seven decimals, and Σx² - n mean² has no correct digit."""
    data = {name: values + offset for name, values in DATA.items()}
    pooled, result = np.concatenate(list(data.values())).tolist(), found(job(1), data)
    assert (result.overall.count, result.histogram) == (1000, None)
    assert result.overall.mean == pytest.approx(statistics.mean(pooled), rel=1e-15)
    assert result.overall.variance == pytest.approx(statistics.variance(pooled), rel=error)


def test_law_without_small_cells_the_histogram_is_that_of_the_pooled_data_and_quantiles_are_within_a_bin() -> None:
    data = {name: np.repeat(values, 3) for name, values in DATA.items()}
    pooled, h = np.concatenate(list(data.values())), found(job(), data).histogram
    assert h.edges == pytest.approx(pooled.mean() + pooled.std(ddof=1) * np.linspace(-3, 3, 17))
    assert list(h.counts) == np.histogram(pooled, h.edges)[0].tolist()
    assert (h.below, h.above, h.suppressed) == ((pooled < h.edges[0]).sum(), (pooled > h.edges[-1]).sum(), 0)
    exact = {str(q): np.quantile(pooled, q) for q in (0.25, 0.5, 0.75)}
    assert h.quantiles == pytest.approx(exact, abs=h.edges[1] - h.edges[0])


def test_law_the_bins_bound_the_quantiles() -> None:
    workflow = job(features=RANGED, bins=2, quantiles=[0.2, 0.3125, 0.625, 0.9])
    h = found(workflow, {"a": [-1, 0.5, 4, 5] * 4}).histogram
    assert (h.edges, h.counts, h.below, h.above, h.suppressed) == ((0, 2, 4), (4, 4), 4, 4, 0)
    assert h.quantile_bounds == {"0.2": (None, 0), "0.3125": (0, 2), "0.625": (2, 4), "0.9": (4, None)}


SHAPES = {
    "age": lambda r, n: r.normal(60, 15, n),
    "years": lambda r, n: r.normal(60, 15, n).round(),
    "cost": lambda r, n: r.exponential(1, n),
    "sex": lambda r, n: r.random(n) < 0.4,
    "score": lambda r, n: r.integers(1, 6, n),
}


@pytest.mark.parametrize(("sizes", "bins"), [((60, 80, 70), 16), ((25, 400), 16), ((300, 200), 2), ((90, 500), 64)])
@pytest.mark.parametrize("shape", SHAPES)
def test_law_a_quantile_is_within_a_bin_and_possible_whatever_is_suppressed(shape, sizes, bins) -> None:
    names = [str(seed) for seed in range(10)]
    workflow = job(features=[{"name": name} for name in names], minCount=10, bins=bins)
    random = np.random.default_rng(1)
    frames = [pd.DataFrame({name: SHAPES[shape](random, n) for name in names}) for n in sizes]
    sites = {f"s{at}": Summarizer(workflow.model_dump(by_alias=True), frame) for at, frame in enumerate(frames)}
    known = 0
    for feature in run(workflow, sites).history[-1].details.statistics:
        h, pooled = feature.histogram, pd.concat(frames)[feature.name].astype(float)
        for q, value in h.quantiles.items():
            truth, (low, high) = pooled.quantile(float(q)), h.quantile_bounds[q]
            assert (-np.inf if low is None else low) <= truth <= (np.inf if high is None else high)
            if value is not None:
                known += 1
                assert abs(value - truth) <= (h.edges[1] - h.edges[0]) * (1 + 1e-9)
                assert 0 <= value <= (1 if shape == "sex" else np.inf)
                assert shape in ("age", "cost") or value % 1 == 0
    if bins == 16 and (shape, sizes) != ("score", (60, 80, 70)):  # whose suppressed levels hold many values each
        assert known >= 20, "of 30, with the default options"


@pytest.mark.security
def test_law_no_small_count_follows_from_the_marks() -> None:
    """Of all data with the same message, some has another count in each cell that is suppressed."""
    alike = {}
    for cells in itertools.product(range(4), repeat=5):
        column = summaries.Column(np.repeat([-1.0, 0, 1, 2, 4], cells))
        row, remarks = summaries.summary(column, np.arange(4.0), 4)
        if remarks.marks:
            alike.setdefault((*row, remarks.marks), []).append(cells)
    assert alike
    for message, cases in alike.items():
        assert all(len(set(counts)) > 1 or not counts[0] for counts in zip(*cases, strict=True)), message


def test_law_no_mean_is_pooled_if_sites_withhold_theirs_because_of_their_values() -> None:
    died = {name: np.arange(n) < deaths for name, deaths, n in (("a", 6, 60), ("b", 9, 100), ("c", 0, 150))}
    result = found(job(minCount=10), died)
    assert (result.overall, list(result.sites)) == (None, ["c"])
    assert [(each.site, each.reason) for each in result.left_out] == [("a", "RareValues"), ("b", "RareValues")]
    assert coverage.notes([result])[0].startswith("x: of 1 of 3 sites, without a, b: too few values differ")


@pytest.mark.parametrize("values", [[], [1.0], [np.nan] * 20], ids=["no rows", "one row", "no values"])
def test_a_site_without_a_usable_value_fails_the_job_unless_it_sets_a_quorum(values) -> None:
    workflow = job(rounds=1)
    data = {**DATA, "c": np.array(values)}
    with pytest.raises(JobFailed, match=r"^QuorumNotMet: .*c: .*set spec.workflow.quorum"):
        run(workflow, data)
    assert found(workflow.model_copy(update={"quorum": 2}), data).overall.count == 800


@pytest.mark.usefixtures("_majority_quorum")
def test_law_each_figure_names_the_sites_and_rows_that_it_lacks() -> None:
    workflow = job()

    def in_round(number):
        honest = site(workflow, DATA["b"])
        return lambda task: honest(task) if task.current_round == number else FLModel(metrics={}, meta={"rows": []})

    whole = {name: [*DATA[name], *[None] * 7] for name in "ac"}
    result = found(workflow, {**whole, "early": in_round(0), "late": in_round(1)})
    assert [each.site for each in (*result.left_out, *result.histogram.left_out)] == ["late", "early"]
    histogram, means = statistics_charts([result])
    assert "without early" in histogram.note
    assert "at least 12 rows have no value; without late" in means.note
    assert means.figure["data"][0]["y"][-1] == "3 of 4 sites"


@pytest.mark.usefixtures("_majority_quorum")
def test_law_only_values_of_one_unit_are_pooled() -> None:
    stays = np.arange(1, 20).astype("m8[D]")
    same = found(job(), {"a": stays.astype("m8[s]"), "b": stays.astype("m8[us]"), "c": []})
    assert (same.unit, same.overall.count, same.overall.mean) == ("days", 38, 10)
    mixed = found(job(), {"a": stays + np.datetime64("2020-01-01"), "b": range(19)}, accept=SITES_MAY_DIFFER)
    assert (mixed.overall, sum(mixed.histogram.counts), mixed.histogram.quantiles["0.5"]) == (None, 0, None)
    assert [each.reason for each in (*mixed.left_out, *mixed.histogram.left_out)] == ["UnitsDiffer"] * 4


@pytest.mark.security
@pytest.mark.parametrize(
    "remarks",
    [
        None,
        [],
        *([{key: value}] for key, value in {"unit": "<b>", "withheld": [], "missing": -1, "traits": [[]]}.items()),
        *([{"grid": grid}] for grid in (7, [1, 2], [3, 2, 1], [0, 1, "2"], [0, 1, 1e19])),
        *([{"marker": marker}] for marker in (0, [], "7")),
        *([{"step": 3, "marks": marks}] for marks in (7, [9], [2, 1], [0], [1.5], [10**400])),
    ],
)
def test_impossible_remarks_are_refused(remarks) -> None:
    task = {"features": 1, "minCount": 3, "maxCount": 9, "ranges": [[0, 1]], "bins": 2}
    assert summaries.problem(task, {"rows": [[0, 0, 0, 0, 6]], "remarks": remarks})


@given(st.lists(st.integers(-1, 5), max_size=40), st.integers(3, 6))
def test_law_no_count_that_leaves_or_follows_from_the_total_is_small(values: list[int], least: int) -> None:
    row = summaries.histogram(np.array(values, float), np.linspace(0, 4, 3), least)
    assert [count for count in row if 0 < count < least] == []
    assert (len(row), sum(row)) == (5, len(values) if len(values) >= least else 0)


@pytest.mark.parametrize(
    ("counts", "row"),
    [([1, 5, 3, 4], [0, 5, 0, 4, 4]), ([1, 5, 3, 2], [0, 5, 3, 0, 3]), ([0, 3, 0, 0], [0, 3, 0, 0, 0])],
)
def test_law_no_more_is_suppressed_than_necessary(counts: list[int], row: list[int]) -> None:
    assert summaries.histogram(np.repeat([-1.0, 1, 3, 5], counts), np.linspace(0, 4, 3), 3) == row


def test_law_data_with_other_extremes_gives_the_same_messages() -> None:
    one, other = site(job(bins=2), [0, 4, 5] * 2), site(job(bins=2), [1, 2, 6] * 2)
    for task in (FLModel(), FLModel(meta={"ranges": [[-9, 23]]})):
        assert one(task).meta == other(task).meta


@pytest.mark.usefixtures("_majority_quorum")
def test_law_a_site_with_too_few_values_says_nothing_of_them() -> None:
    assert site(job(), [7, 8, np.nan])(FLModel()).meta == {
        "rows": [[0, 0, 0]],
        "remarks": [{"withheld": "TooFewValues"}],
        "checksDominance": True,
        "num_examples": 1,
    }
    data = {"a": [1, 2, 6] * 2, "b": [7, 8], "c": site(job(), range(6), min_count=7)}
    x = found(job(1), data)
    assert (x.overall, x.sites, x.suppressed_at) == (Moments(6, 3, 5.6), {"a": Moments(6, 3, 5.6)}, ("b", "c"))
    nothing = found(job(bins=2, quantiles=[0.5]), {"a": []})
    assert (nothing.overall, nothing.histogram.counts, nothing.histogram.quantiles) == (None, (0, 0), {"0.5": None})


@pytest.mark.parametrize(("cases", "count"), [(0, 50), (1, 0), (2, 0), (3, 53)])
def test_law_a_mean_does_not_count_a_rare_condition(cases: int, count: int) -> None:
    row = summaries.moments(np.repeat([0.0, 1.0], [50, cases]), 3)
    assert row == pytest.approx([count, cases / count, 50 * cases / count] if count else [0, 0, 0])


def test_a_constant_is_its_own_quantile() -> None:
    assert set(found(job(), {"a": [7] * 3}).histogram.quantiles.values()) == {7}


def test_law_any_order_and_a_server_killed_before_any_step_give_the_same_numbers(crash_points) -> None:
    undisturbed = run(job(), DATA)
    assert (undisturbed.rounds, [record.round for record in undisturbed.history]) == (2, [0, 1])
    for k in crash_points(range(undisturbed.calls)):
        killed = run(job(), DATA, faults=testing.Faults(k, frozenset({k})))
        assert [r.details for r in killed.history] == [r.details for r in undisturbed.history], k


ROWS = "expected a row for each feature: call fedjob.send_statistics(columns)"
HOSTILE: dict[str, list[Any]] = {
    ROWS: [None, [], "x"],
    "features[0]: expected 3 numbers": [[None], [[3, 0]], [[3, "0", 0]], [[3, True, 0]]],
    "features[0]: expected whole counts, each 0 or at least 3": [[[n, 0, 0]] for n in (-3, 1, 2, 3.5, np.nan)],
    "features[0]: expected at most 9 values (spec.workflow.maxExamples)": [[[10, 0, 0]], [[10**400, 0, 0]]],
    "features[0]: expected mean and variance of values within ±1e+18": [
        [[3, *rest]] for rest in ((np.nan, 0), (-2e18, 0), (10**400, 0), (0, -1), (0, 4e36), (0, np.nan))
    ],
    "": [[[9, 1e18, 9 * 1e36]], [[0, 0, 0]]],
}


@pytest.mark.parametrize("why", HOSTILE)
def test_impossible_numbers_are_named(why: str) -> None:
    task = {"features": 1, "minCount": 3, "maxCount": 9}
    remarks = [{"withheld": "TooFewValues"}]
    assert {summaries.problem(task, {"rows": rows, "remarks": remarks}) for rows in HOSTILE[why]} == {why}


def test_a_summary_needs_remarks_and_a_reason_for_an_empty_row() -> None:
    task = {"features": 1, "minCount": 3, "maxCount": 9}
    assert summaries.problem(task, {"rows": [[3, 0, 0]]}) == "expected remarks for each feature"
    for remarks in ({}, {"withheld": "Suppressed"}):
        assert "reason" in summaries.problem(task, {"rows": [[0, 0, 0]], "remarks": [remarks]})


@pytest.mark.usefixtures("_majority_quorum")
def test_law_a_hostile_site_changes_no_number_and_counts_against_the_quorum() -> None:
    def hostile(task: FLModel) -> FLModel:
        return FLModel(metrics={}, meta={"rows": [[5] * 18 + [-5] if task.current_round else [5, np.inf, 0]]})

    result = run(job(), {**DATA, "d": hostile})
    assert [(m.site, m.reason) for record in result.history for m in record.missing] == [("d", "Malformed")] * 2
    x = result.history[-1].details.statistics[0]
    assert replace(x, left_out=(), histogram=replace(x.histogram, left_out=())) == found(job(), DATA)
    with pytest.raises(JobFailed, match="QuorumNotMet"):
        run(job().model_copy(update={"quorum": 4}), {**DATA, "d": hostile})


def test_a_round_may_close_at_the_quorum() -> None:
    assert len(found(job().model_copy(update={"quorum": 2, "close": "Quorum"}), DATA).sites) == 2


@pytest.mark.parametrize(("features", "bins"), [(64, 64), (64, 16), (40, 64)])
def test_the_largest_summary_fits_in_a_header(features: int, bins: int) -> None:
    remarks = {"unit": summaries.INSTANT, "traits": summaries.TRAITS, "step": 10**6, "marks": [65]}
    row = [10**9] * (bins + 3)
    _, said = summaries.add_grid((row, summaries.Remarks()), DATA["b"].repeat(9) * -1e-100, 3, features)
    meta = {"rows": [row] * features, "remarks": [remarks | {"grid": said.grid}] * features}
    assert isinstance(read_header(Header(meta=meta).to_json()), Header)
    assert len(json.dumps(meta, separators=(",", ":"))) < ANSWER_TEXT.value


def test_a_site_sends_only_the_one_histogram_that_its_job_has() -> None:
    answered = site(job(), DATA["a"])
    assert answered(FLModel(meta={"ranges": [[0, 1]]})).meta == answered(FLModel(meta={"ranges": [[0, 1]]})).meta
    for each in (answered, site(job(1), []), site(job(features=RANGED), [])):
        with pytest.raises(RemoteProtocolError):
            each(FLModel(meta={"ranges": [[0, 1.01]]}))
    for ranges in (7, [[0, 1]] * 2, [[1, 0]], [[0, np.inf]], [["a", "b"]]):
        with pytest.raises(RemoteProtocolError, match="invalid ranges"):
            site(job(), [])(FLModel(meta={"ranges": ranges}))
    with pytest.raises(LocalProtocolError, match="expected Statistics"):
        Summarizer({"type": "FedAvg"}, {})


@pytest.mark.parametrize(
    ("columns", "why"),
    [({}, "is missing"), ({"x": ["Jane"]}, "not numeric"), ({"x": [[1]]}, "2 dimensions"), ({"x": [np.inf]}, "beyond")],
)
def test_an_unusable_column_is_named_without_its_values(columns: Any, why: str) -> None:
    with pytest.raises(ValueError, match=f"'x' .*{why}") as caught:
        Summarizer(job().model_dump(by_alias=True), columns)
    assert "Jane" not in str(caught.value)


@pytest.mark.parametrize(
    ("workflow", "spec", "why"),
    [
        ({"clientsPerRound": 1}, {}, "of all sites"),
        ({"stopWhen": {"metric": "m", "value": 1}}, {}, "no metrics"),
        ({"options": {"features": [{"name": "x", "low": 1}]}}, {}, "or neither"),
        ({"options": {"features": [{"name": "x", "low": 1, "high": 1}]}}, {}, "more than low"),
        ({"options": {"features": RANGED * 2}}, {}, r"features\[1\]"),
        ({}, {"model": {"exchange": {"params": "Diff"}}}, "Statistics has none"),
    ],
)
def test_what_it_cannot_honour_is_refused(workflow: Any, spec: Any, why: str) -> None:
    workflow = {"type": "Statistics", "rounds": 2, "options": {"features": RANGED}, **workflow}
    spec = {"workflow": workflow, "trainer": {"command": ["x"]}, "sites": [{"name": "a"}], **spec}
    with pytest.raises(JobFileError, match=why):
        validate({"apiVersion": api.API_VERSION, "kind": api.KIND, "metadata": {"name": "j"}, "spec": spec})


@pytest.mark.parametrize("name", ["Blood pressure", " Größe (cm)"])
def test_a_column_keeps_the_name_that_it_has_in_the_table(name: str) -> None:
    workflow = job(features=[{"name": name}])
    summarize = Summarizer(workflow.model_dump(by_alias=True), {name: [1.0, 2.0, 4.0, 5.0]})
    result = found(workflow, {"a": summarize})
    assert (result.name, result.overall.mean) == (name, 3.0)
