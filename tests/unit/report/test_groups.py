"""Means over seeds and folds in a comparison: which runs count, and what the reader is told."""

from dataclasses import replace

import plotly.graph_objects as go
import pytest

import fedjob
from fedjob.results.report.groups import Spread
from fedjob.telemetry.records import HISTORY_FILE, STATUS_FILE, append, read_history, read_status, write_status
from harness.reports import Page, write_job, write_run


@pytest.fixture
def run(tmp_path):
    def write(name, score, *, seed=0, kind="FedAvg", state="Complete", diverged="", **env):
        folder = write_run(tmp_path / name, rounds=2, metrics=("loss",), logged=())
        records = read_history(folder / HISTORY_FILE)
        (folder / HISTORY_FILE).unlink()
        for record in records:
            losses = dict.fromkeys(record.sites, score) | {diverged: float("nan")}
            sites = {site: replace(part, metrics={"loss": losses[site]}) for site, part in record.sites.items()}
            details = replace(record.details, own_models=kind == "Alone")
            append(folder / HISTORY_FILE, replace(record, metrics={"loss": score}, sites=sites, details=details))
        write_status(folder / STATUS_FILE, replace(read_status(folder / STATUS_FILE), state=state))
        return write_job(folder, {"type": kind, "rounds": 2, "seed": seed}, env)

    return write


def said(compared):
    return " ".join(repr(compared).split())


def test_seeds_are_averaged_and_other_settings_stay_apart(run, tmp_path):
    runs = [run(f"{lr}-{seed}", lr + seed, seed=seed, LR=f"<b>{lr}") for lr in (10, 20) for seed in (1, 2, 3)]
    compared = fedjob.compare(runs)
    assert compared.means == {
        "FedAvg, LR=<b>10": {"loss": {"mean": 12, "std": 1, "runs": 3, "note": ""}},
        "FedAvg, LR=<b>20": {"loss": {"mean": 22, "std": 1, "runs": 3, "note": ""}},
    }
    page = Page(compared.save(tmp_path / "page.html").read_text())
    assert "Compare with care" not in page.text
    assert "b" not in [tag for tag, _ in page.elements]
    band, _, line, _ = page.figures[0]["data"]
    assert (min(band["y"]), max(band["y"]), set(line["y"])) == (11, 13, {12})
    go.Scatter({**band, "fillcolor": "red"})

    assert fedjob.compare(runs, over=["trainer.env.LR"]).means["FedAvg"]["loss"]["mean"] == 17
    with pytest.raises(ValueError, match=r"cannot average over LR: the runs differ in .*trainer\.env\.LR"):
        fedjob.compare(runs, over=["LR"])


def test_a_mean_names_the_runs_that_it_leaves_out(run):
    counted = [run("a", 1.0, seed=1), run("b", 3.0, seed=2)]
    others = [run("again", 9.0, seed=2), run("failed", 9.0, seed=3, state="Failed")]
    compared = fedjob.compare(counted + others)
    assert compared.means["FedAvg"]["loss"]["mean"] == 2
    for text in ("same seed and fold: again", "Failed, so the values are not final: failed"):
        assert text in said(compared)


def test_a_group_has_no_mean_if_one_site_of_one_run_has_diverged(run):
    compared = fedjob.compare([run("a", 1.0, seed=1), run("b", 2.0, seed=2, diverged="hospital-b")])
    assert compared.means["FedAvg"]["loss"]["mean"] is None
    assert "- (NaN or infinite in 1 of 2 runs)" in said(compared)


def test_a_diverged_site_enters_neither_a_mean_curve_nor_a_gain(run, tmp_path):
    federated = [run("a", 1.0, seed=1), run("b", 2.0, seed=2, diverged="hospital-b")]
    alone = [run(f"alone-{seed}", 5.0, seed=seed, kind="Alone") for seed in (1, 2)]
    compared = fedjob.compare(federated + alone)
    assert {(row["site"], row["gain"]) for row in compared.gains} == {("hospital-a", -3.5), ("hospital-c", -3.5)}
    assert "no gain is shown for loss at all sites" in said(compared)
    page = Page(compared.save(tmp_path / "page.html").read_text())
    assert [trace["name"] for trace in page.figures[-1]["data"] if "name" in trace] == ["Alone"]


def test_a_script_that_ignores_the_seed_is_pointed_out(run):
    assert "the script uses workflow.seed" in said(fedjob.compare([run("a", 1.0, seed=1), run("b", 1.0, seed=2)]))


def test_a_run_is_paired_only_with_the_baseline_of_its_fold(run):
    federated = [run(f"joint-{fold}", 10.0 * fold, FOLD=str(fold)) for fold in (1, 2, 3)]
    alone = [run(f"alone-{fold}", 11.0 * fold, kind="Alone", FOLD=str(fold)) for fold in (3, 1)]
    compared = fedjob.compare(federated + alone)
    assert {(row["federated"], row["alone"], row["gain"], row["runs"]) for row in compared.gains} == {(20, 22, -2, 2)}
    assert "No gain is shown for joint-2" in said(compared)
    assert "over different seeds or folds" in said(compared)


@pytest.mark.parametrize(
    ("values", "text"),
    [((0.8, 0.9), "0.850 ± 0.071"), ((2.0, 2.0), "2.000 ± 0"), ((3.0,), "3.000"), ((0.0, 1e6), "500,000 ± 7.1e+05")],
)
def test_a_mean_has_as_many_decimals_as_its_spread(values, text):
    assert Spread(values).text == text
