"""A job that ended while no operator ran gets its figures from the server's termination message."""

from __future__ import annotations

import json

import pytest

from fedjob.server.hub_reporter import figures
from fedjob.server.state.job_record import termination_message
from fedjob.telemetry.records import FinalModel, JobRef, Progress, Status
from fedjob_operator import names
from fedjob_operator.resources import final_report

DIGEST = "ab" * 32


def last_words(metrics, message=""):
    progress = Progress(current_round=2, completed_rounds=3, total_rounds=3)
    status = Status(job=JobRef(), state="Complete", progress=progress, metrics=metrics, model=FinalModel(DIGEST, 40))
    return termination_message("RoundsCompleted", message, figures(status)).decode()


def test_the_status_gets_rounds_metrics_and_model_and_keeps_them(world):
    key = world.submit()
    world.up(key)
    world.report(key, completed=1)
    world.end_pod(world.pods(names.SERVER)[0], 0, last_words({"val loss": 0.25}))
    told = world.plan(key).status
    assert (told["state"], told["progress"]["completedRounds"], told["progress"]["percent"]) == ("Complete", 3, 100)
    assert (told["model"], told["metrics"]) == ({"digest": DIGEST, "size": 40}, [{"name": "val_loss", "value": "0.25"}])
    world.settle()
    world.end_pod(world.script("a"), 0)
    world.settle()
    assert world.status(key)["model"] == told["model"]


def test_many_metrics_and_a_long_message_leave_room_for_the_model():
    said = last_words({f"{'é' * 40}{number}": 1.0 for number in range(100)}, "é" * 9000)
    assert len(said.encode()) <= 4096
    assert final_report.read(said).model.digest == DIGEST


@pytest.mark.parametrize(
    "said",
    [
        {},
        [],
        {"progress": 1},
        {"progress": {}},
        {"progress": {"completedRounds": -1}},
        {"progress": {}, "model": {"digest": "x"}},
    ],
)
def test_figures_that_the_api_server_would_reject_are_ignored(said):
    assert final_report.read(json.dumps(said)) is None
