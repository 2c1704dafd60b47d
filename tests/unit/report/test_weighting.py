"""What the terminal and the report say about the sites' weights, and about how a job ended."""

from io import StringIO

import pytest
from rich.console import Console

from fedjob.results.report import page
from fedjob.results.report.summary import read_outcome, short_message
from fedjob.results.report.workflow_plots import workflow_charts
from fedjob.results.views.live import final_table, render
from fedjob.telemetry.records import (
    HISTORY_FILE,
    STATUS_FILE,
    Details,
    JobWarning,
    PrivacyStatus,
    RoundRecord,
    SiteRound,
    SiteStatus,
    Status,
    append,
    write_status,
)

EVEN = Details(weights={"a": 0.5, "b": 0.5})
UNEVEN = Details(weights={"a": 0.25, "b": 0.75})
EQUALLY = "Sites count equally in each round: num_examples is 1, its default, at every site."


def write_run(folder, examples, *rounds, **status):
    sites = {name: SiteRound(count, {"loss": 0.5}) for name, count in zip("ab", examples, strict=True)}
    for number, details in enumerate(rounds):
        record = RoundRecord(number, contributors=("a", "b"), sites=sites, metrics={"loss": 0.5}, details=details)
        append(folder / HISTORY_FILE, record)
    known = tuple(SiteStatus(name, examples=part.examples) for name, part in sites.items())
    write_status(folder / STATUS_FILE, Status(state="Complete", sites=known, **status))
    return read_outcome(folder)


def text_of(view):
    out = StringIO()
    Console(file=out, width=120).print(view)
    return out.getvalue()


def test_without_numbers_of_examples_every_view_omits_them_and_says_that_sites_count_equally(tmp_path):
    outcome = write_run(tmp_path, (1, 1), EVEN)
    table, html = text_of(final_table(tmp_path)), page.render(outcome)
    assert EQUALLY in table
    assert EQUALLY in html
    assert " examples" not in table + text_of(render([outcome.status], now=0.0))
    assert ">Examples<" not in html
    assert "weighted by number of examples" not in html


def test_a_site_with_the_default_beside_sites_with_counts_is_named(tmp_path):
    write_run(tmp_path, (1, 3), UNEVEN)
    table = text_of(final_table(tmp_path))
    assert " examples" in table
    assert "num_examples is 1 at a; that is the default" in table
    assert "equally" not in table


@pytest.mark.parametrize(
    ("examples", "rounds"),
    [
        pytest.param((10, 10), [EVEN], id="counts are reported"),
        pytest.param((1, 1), [EVEN, UNEVEN], id="the workflow has its own weights"),
        pytest.param((1, 1), [Details()], id="the weights are unknown"),
        pytest.param((1, 1), [Details(weights=EVEN.weights, staleness={"a": 0})], id="the job is asynchronous"),
    ],
)
def test_otherwise_there_is_no_note(tmp_path, examples, rounds):
    assert write_run(tmp_path, examples, *rounds).weighting_note == ""


def test_under_differential_privacy_the_note_does_not_point_to_the_script(tmp_path):
    outcome = write_run(tmp_path, (1, 1), EVEN, privacy=PrivacyStatus(unit="Site"))
    assert outcome.weighting_note == "Sites count equally in each round."


@pytest.mark.parametrize(
    ("examples", "rounds", "titles"),
    [
        pytest.param((10, 30), [UNEVEN, UNEVEN], [], id="plain FedAvg"),
        pytest.param((1, 1), [EVEN, EVEN], [], id="plain FedAvg without counts"),
        pytest.param((10, 30), [EVEN, EVEN], ["Contribution of each site"], id="uniform weights"),
        pytest.param(
            (10, 10),
            [Details(weights={"a": 1.0}), Details(weights={"b": 1.0})],
            ["Aggregation weight per round"],
            id="sampled sites",
        ),
    ],
)
def test_weights_are_drawn_only_if_they_add_to_the_numbers_of_examples(tmp_path, examples, rounds, titles):
    assert [chart.title for chart in workflow_charts(write_run(tmp_path, examples, *rounds))] == titles


@pytest.mark.parametrize("sites", ["every site contributed to every round", "results: a 1 of 1, b 1 of 1"])
def test_the_subtitle_has_only_an_unusual_ending_also_for_runs_of_earlier_releases(tmp_path, sites):
    usual = write_run(tmp_path, (10, 30), UNEVEN, reason="RoundsCompleted", message=f"1 of 1 round; {sites}")
    assert "Federated training</p>" in page.render(usual)
    early = write_run(tmp_path, (10, 30), UNEVEN, reason="EarlyStopped", message=f"1 of 9 rounds; {sites}")
    assert "Federated training. EarlyStopped: 1 of 9 rounds</p>" in page.render(early)
    unscored = Status(state="Complete", message=f"not evaluated by b; 1 of 1 round; {sites}")
    assert short_message(unscored) == "not evaluated by b; 1 of 1 round"


def test_no_view_credits_the_global_model_with_the_scores_of_a_script_that_did_not_load_it(tmp_path):
    outcome = write_run(tmp_path, (10, 30), UNEVEN, UNEVEN, warnings=(JobWarning("ModelNotLoaded", "", ("a",)),))
    for view in (text_of(final_table(tmp_path)), page.render(outcome)):
        assert "the weights that each script held" in view
        assert "the global model at the start" not in view


def test_no_view_credits_the_global_model_with_scores_from_after_training(tmp_path):
    write_run(tmp_path, (10, 30), UNEVEN, UNEVEN)
    history = tmp_path / "history.jsonl"
    history.write_text(history.read_text().replace('"examples":', '"scoresUpdate":true,"examples":'))
    for view in (text_of(final_table(tmp_path)), page.render(read_outcome(tmp_path))):
        assert "model after its local training" in view
        assert "the global model at the start" not in view
