"""The records that a hub stores: whole where they fit, and bounded where they do not."""

import base64
import random
import zlib
from dataclasses import replace
from functools import cache

import numpy as np
import pytest

from fedjob import testing
from fedjob.api import FedAvg
from fedjob.api.limits import STORED_REPORT
from fedjob.api.v1alpha1.job_report import JobReportSpec
from fedjob.results.report.page import render
from fedjob.results.report.summary import read_outcome
from fedjob.telemetry import stored_report
from fedjob.telemetry.records import (
    HISTORY_FILE,
    METRICS_FILE,
    STATUS_FILE,
    LoggedValue,
    Progress,
    Status,
    append,
    read_status,
)
from fedjob_console import curves
from harness import scored_study
from harness.reports import write_run


def pack(run):
    return stored_report.pack(run, read_status(run / STATUS_FILE))


@pytest.mark.integration
def test_a_stored_report_is_that_of_the_run_even_while_a_line_is_half_written(tmp_path):
    run = write_run(tmp_path / "run")
    expected = render(read_outcome(run))
    with (run / HISTORY_FILE).open("ab") as history:
        history.write(b'{"round": 11, "kind": "Tr\xc3')
    packed = pack(run)
    assert packed.extent == "Complete"
    assert curves.write_report(packed, None) == expected


@pytest.mark.integration
def test_logged_values_are_left_out_first(tmp_path):
    run = write_run(tmp_path / "run")
    chance = random.Random(1)
    append(run / METRICS_FILE, *(LoggedValue("a", 0, n, chance.randbytes(64).hex(), 1.0) for n in range(6000)))
    packed = pack(run)
    stored_report.unpack(packed, tmp_path)
    assert packed.extent == "WithoutLoggedValues"
    assert read_outcome(tmp_path).records == read_outcome(run).records


@pytest.mark.integration
def test_a_run_that_does_not_fit_keeps_its_global_curve_with_its_last_points(tmp_path):
    run = write_run(tmp_path / "run", sites=4, rounds=1500, logged=())
    packed = pack(run)
    assert (packed.extent, len(packed.records) <= STORED_REPORT.value) == ("GlobalMetrics", True)
    whole = {(record.round, record.kind): record.metrics for record in read_outcome(run).records}
    stored_report.unpack(packed, tmp_path)
    kept = {(record.round, record.kind): record.metrics for record in read_outcome(tmp_path).records}
    assert len(kept) > 500
    assert list(kept)[-2:] == list(whole)[-2:]
    assert all(whole[key] == metrics for key, metrics in kept.items())
    assert len(curves.draw_curves(packed).pictures) == 2


@pytest.mark.parametrize("text", [b"[]", b'{"status.json": 1}', b'{"status.json": "' + b" " * 2**24 + b'"}', b"[" * 10**5], ids=len)  # fmt: skip
def test_damaged_and_oversized_records_are_refused(tmp_path, text):
    report = JobReportSpec(attempt=1, extent="Complete", records=base64.b64encode(zlib.compress(text)).decode())
    with pytest.raises(ValueError, match="the stored report"):
        stored_report.unpack(report, tmp_path)


def test_the_name_of_a_metric_stays_text_in_its_chart(tmp_path):
    name = '"><script>\u202e'
    picture = curves.draw_curves(pack(write_run(tmp_path / "run", metrics=(name,), logged=(name,)))).pictures[0]
    assert ("<script" in picture, "\u202e" in picture, "&lt;script&gt;\\u202e" in picture) == (False, False, True)


@pytest.mark.sample(1)
@pytest.mark.integration
@pytest.mark.parametrize(("rounds", "external_sites"), [(0, 20), (200, 2), (200, 20)])
def test_the_final_scores_of_a_large_study_survive(tmp_path, rounds, external_sites):
    result = run_scored_study()
    first, final = result.history
    chance = random.Random(1)
    for number in range(rounds):
        metrics = {name: chance.random() for name in first.metrics}
        details = replace(first.details, metrics=metrics)
        append(tmp_path / HISTORY_FILE, replace(first, round=number, metrics=metrics, details=details))
    if rounds:
        append(tmp_path / HISTORY_FILE, replace(final, round=rounds))
    status = Status(
        state="Complete",
        progress=Progress(completed_rounds=rounds),
        metrics=dict(list(final.metrics.items())[:32]),
        external=tuple(replace(result.external[0], site=f"x{number}") for number in range(external_sites)),
        external_pooled=tuple(result.external_pooled),
    )

    packed = stored_report.pack(tmp_path, status)
    stored_report.unpack(packed, tmp_path)
    kept = read_outcome(tmp_path)
    assert [score.metrics for score in kept.status.external] == [score.metrics for score in status.external]
    assert kept.status.external_pooled[0].scores == without_curves(status.external_pooled[0].scores)
    assert len(curves.draw_curves(packed).tables) == (4 if rounds else 1)
    if rounds:
        assert len(kept.rounds) >= 64
        assert all(record.details.metrics.keys() == status.metrics.keys() for record in kept.rounds)
        assert kept.evaluation.details.metrics == final.metrics
        assert kept.evaluation.details.scores == without_curves(final.details.scores)


@cache
def run_scored_study():
    clients = dict.fromkeys("abcxy", testing.Script(scored_study.main))
    workflow = FedAvg(rounds=1, options={"evaluate": True})
    return testing.run(workflow, {"w": np.zeros(1)}, clients, evaluate_only=["x", "y"])


def without_curves(table):
    return tuple(replace(row, curves=None) for row in table)
