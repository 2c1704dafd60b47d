"""The report on sites that differ."""

from dataclasses import replace

import pytest

from fedjob.results.report.page import render
from fedjob.results.report.site_differences import describe_comparison, grid
from fedjob.results.report.statistics import statistics_charts
from fedjob.results.report.summary import read_outcome
from fedjob.telemetry.records import Comparison, Details, Difference, FeatureStatistics, Moments
from harness.reports import write_run


def outcome_with(folder, *comparisons):
    """Return a run of three sites whose first rounds have these comparisons."""
    outcome = read_outcome(write_run(folder / "run-01", rounds=len(comparisons)))
    pairs = zip(outcome.rounds, comparisons, strict=True)
    return replace(outcome, rounds=tuple(replace(each, details=Details(comparison=own)) for each, own in pairs))


def test_the_table_has_the_differences_of_all_rounds(tmp_path):
    first, second, third = (site.name for site in outcome_with(tmp_path / "names", None).sites)
    unit = Difference("<chol>", "Smaller", (third,), "check the unit")
    label = Difference("label", "Reversed", (second,), "check the codes")
    outcome = outcome_with(tmp_path, Comparison((unit,)), None, Comparison((unit, label)))
    assert grid(outcome).rows == {second: ["", "opposite"], third: ["much smaller", ""], first: ["", ""]}
    page = render(outcome)
    assert "<th>&lt;chol&gt;</th>" in page
    assert (page.count("Round 1: check the unit"), page.count("Round 3: check the")) == (1, 1)


@pytest.mark.integration
def test_the_report_tells_no_difference_from_no_comparison(tmp_path):
    assert "no gross difference" in render(outcome_with(tmp_path / "a", Comparison()))
    skipped = render(outcome_with(tmp_path / "b", Comparison(skipped="The check is off.")))
    assert "The check is off." in skipped
    assert "no gross difference" not in skipped + render(outcome_with(tmp_path / "c", None))


def test_the_all_clear_names_what_was_compared(tmp_path):
    partial = Comparison(columns=("age",), sites=("a", "b"), gaps="Not compared: c.")
    told = describe_comparison(outcome_with(tmp_path / "a", partial))
    assert told == ["The comparison of 'age' at a, b found no gross difference.", "Not compared: c."]
    (unknown,) = describe_comparison(outcome_with(tmp_path / "b", Comparison()))
    assert "categories, may not have been compared" in unknown


def test_a_difference_does_not_hide_what_was_not_compared(tmp_path):
    copies = Difference("all columns", "SameRows", ("a", "b"))
    outcome = outcome_with(tmp_path, Comparison((copies,), skipped="The check is off.", gaps="Not compared: c."))
    assert describe_comparison(outcome) == ["The check is off.", "Not compared: c."]
    assert grid(outcome).rows == {"a": ["same rows"], "b": ["same rows"]}


def test_a_small_site_that_differs_is_marked_in_the_chart_of_many():
    sites = {f"s{at}": Moments(100 + at, 220, 900) for at in range(30)} | {"odd": Moments(20, 5.7, 1)}
    (chart,) = statistics_charts([FeatureStatistics("chol", sites=sites)], [Difference("chol", "Smaller", ("odd",))])
    means, marked = chart.figure["data"]
    assert (means["y"][0], marked["x"], marked["y"]) == ("odd", [5.7], ["odd"])
