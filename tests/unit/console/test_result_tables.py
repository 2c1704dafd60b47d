"""Studies whose results are tables, not curves."""

from dataclasses import replace

from fedjob.cluster.status import job_view
from fedjob.telemetry import stored_report
from fedjob.telemetry.records import (
    HISTORY_FILE,
    STATUS_FILE,
    FeatureStatistics,
    Missing,
    Moments,
    Table,
    append,
    read_status,
)
from fedjob_console import curves
from fedjob_console.rendering import render
from harness.reports import record_round, write_run


def draw(folder, **details):
    run = write_run(folder, rounds=1, metrics=(), logged=(), evaluate=False)
    record = record_round(0, ["a", "b"], ())
    (run / HISTORY_FILE).unlink()
    append(run / HISTORY_FILE, replace(record, details=replace(record.details, **details)))
    return curves.draw_curves(stored_report.pack(run, read_status(run / STATUS_FILE)))


def test_statistics_have_their_moments_and_name_the_sites_that_they_lack(tmp_path):
    moments = Moments(1200, 61.5, 144.0)
    lacking = (Missing("b", "Suppressed", "too few values"),)
    features = (
        FeatureStatistics("age", moments, {"a": moments}, left_out=lacking, unit="years"),
        FeatureStatistics("weight"),
    )
    drawn = draw(tmp_path / "run", statistics=features)
    [table] = drawn.tables
    assert table.row_names == ["age (years)", "weight"]
    assert [float(cell.replace(",", "")) for cell in table.rows[0]] == [1200, 61.5, 12]
    assert table.rows[1] == ("unknown",) * 3
    assert "of 1 of 2 sites, without b" in table.notes[0]
    assert drawn.pictures == ()


def test_a_long_table_of_a_workflow_says_how_many_rows_are_missing(tmp_path):
    [table] = draw(
        tmp_path / "run", tables=(Table("Survival", {"day": range(52), "at risk": range(52, 0, -1)}),)
    ).tables
    assert (table.columns, len(table.rows), table.rows[1]) == (["day", "at risk"], 50, ("1", "51"))
    assert table.notes[0].startswith("2 more rows")


def test_the_page_of_an_ended_study_has_its_table_as_text_and_no_stale_advice(tmp_path):
    drawn = draw(tmp_path / "run", tables=(Table("<b>", {"<i>": [0.25]}, rows=["<u>"], note="<s>"),))
    site = {"name": "a", "state": "Stopped", "reason": "NeedsApproval", "message": "it waited"}
    job = job_view.describe({"spec": {"workflow": {"rounds": 1}}, "status": {"state": "Complete", "sites": [site]}})
    frame = {"base": "/", "path": "", "console_title": "", "tabs": [], "person": None, "is_refresh": False}
    page = render("study", {**frame, "job": job, "curves": drawn, "failure": None})
    assert all(f"&lt;{tag}&gt;" in page for tag in "bius")
    assert "0.2500" in page
    assert "ended while it waited for an approval" in page
    assert "Remind" not in page
