"""External validation in a local run, from the job file to the terminal and the report."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np
import pytest
from safetensors.numpy import save_file

from fedjob.notebook import CompleteRun

if TYPE_CHECKING:
    from conftest import Job

SCRIPT = """
import sys
import numpy as np
import fedjob

fedjob.init({"w": np.full(2, int(sys.argv[1]) if sys.argv[1:] else 0, np.float32)})
if fedjob.get_site_name() == "broken":
    raise ValueError("no labels")
while fedjob.is_running():
    w = fedjob.receive().params["w"]
    fedjob.log("seen", 1.0)
    fedjob.send(fedjob.FLModel(params={"w": w + 1}, metrics={"level": float(w[0]) + 0.5}))
"""
EVALUATING_SCRIPT = """
import sys
import fedjob

fedjob.init()
while fedjob.is_running():
    w = fedjob.receive().params["w"]
    fedjob.send(fedjob.FLModel(metrics={name: float(w[0]) for name in sys.argv[1:]}))
"""
EVALUATOR = {"name": "a", "evaluateOnly": True, "args": ["100"]}  # first by name, and offers another model


def set_sites(job: Job, *sites: Any) -> None:
    document = job.document()
    document["spec"]["sites"] = list(sites)
    job.write(document)


def test_scores_and_absences_are_shown_apart_from_the_training_sites(new_job: Callable[..., Job]) -> None:
    sites = [EVALUATOR, {"name": "b"}, {"name": "broken", "evaluateOnly": True}]
    job = new_job(SCRIPT, sites, workflow={"rounds": 2}, failurePolicy={"siteRestarts": 0})
    started = job.run()
    run = CompleteRun(started.folder)
    assert (run.model["w"].tolist(), run.metrics) == ([2, 2], {})
    external = run.external
    assert [(each["site"], each["metrics"]) for each in external] == [("a", {"level": 2.5}), ("broken", {})]
    assert (started.status["reason"], started.status["warnings"]) == ("EvaluationIncomplete", [])
    assert "sites 1/1" in job.output
    for shown in (" ".join(job.output.split()), run.report.read_text()):
        assert "External validation" in shown
        assert "No metrics from broken (final model): ValueError: no labels" in shown
        assert "never contributed" not in shown

    job.run("--resume")
    assert run.external == external


@pytest.mark.nightly
@pytest.mark.parametrize(("marked", "flags"), [(True, ()), (False, ()), (True, ("--debug",))])
def test_a_job_of_0_rounds_fails_without_scores_and_publishes_the_file_that_it_has_scored(
    new_job: Callable[..., Job], tmp_path: Path, marked: bool, flags: tuple[str, ...]
) -> None:
    initial = tmp_path / "trained.safetensors"
    save_file({"w": np.full(2, 3, np.float16)}, initial, metadata={"format": "pt"})
    site = {"name": "a", "evaluateOnly": marked}
    model = {"initial": {"path": str(initial)}}
    job = new_job(EVALUATING_SCRIPT, [site], workflow={"rounds": 0}, model=model)
    assert job.run(*flags, code=1).status["reason"] == "NoScores"

    set_sites(job, site | {"args": ["level"]})
    resumed = job.run("--resume", *flags)
    run = CompleteRun(resumed.folder)
    assert (run.external[0]["metrics"] if marked else run.metrics) == {"level": 3}
    assert (resumed.status["reason"], resumed.status["warnings"]) == ("RoundsCompleted", [])
    assert (resumed.folder / "model.safetensors").read_bytes() == initial.read_bytes()


@pytest.mark.nightly
def test_a_debug_run_keeps_the_site_out_of_training(new_job: Callable[..., Job]) -> None:
    job = new_job(SCRIPT, [EVALUATOR, {"name": "b"}], workflow={"rounds": 1})
    started = job.run("--debug")
    assert [(record.contributors, record.missing) for record in started.history] == [(("b",), ())]
    assert CompleteRun(started.folder).external[0]["metrics"] == {"level": 1.5}


@pytest.mark.nightly
@pytest.mark.parametrize("spec", [{"server": {"aggregators": 2}}, {"privacy": {"secureAggregation": "Masks"}}])
def test_a_site_joins_a_complete_run_unless_it_has_trained_in_it(new_job: Callable[..., Job], spec: Any) -> None:
    staying = [{"name": name} for name in "bcd"]
    job = new_job(SCRIPT, "bcde", workflow={"rounds": 1, "options": {"evaluate": True}}, **spec)
    model = job.run().model
    set_sites(job, *staying)
    job.run("--resume")
    set_sites(job, *staying, EVALUATOR, {"name": "e", "evaluateOnly": True})
    resumed = job.run("--resume")
    assert resumed.model == model
    joined, returned = CompleteRun(resumed.folder).external
    assert joined["metrics"] == {"level": pytest.approx(1.5)}
    assert (returned["metrics"], returned["reason"]) == ({}, "NotExternal")
