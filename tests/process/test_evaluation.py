"""The final evaluation never costs a job its trained model."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np
import pytest

from fedjob.model import FLModel
from fedjob.transport.wire import wire_pb2 as wire
from harness.patience import scale

if TYPE_CHECKING:
    from conftest import Hosted, Puppet

ZEROS = {"w": np.zeros(4, np.float32)}
EVALUATED = {"rounds": 1, "options": {"evaluate": True}, "roundTimeoutSeconds": 120}


def trained(host: Callable[..., Hosted], **spec: Any) -> tuple[Hosted, Puppet, Puppet]:
    """A job of two sites, both required, that has trained its only round."""
    hosted = host([{"name": n, "required": True} for n in "ab"], workflow=EVALUATED, **spec)
    a, b = hosted.puppet("a"), hosted.puppet("b")
    assert a.offer(ZEROS).accepted
    for site in (a, b):
        assert site.answer(site.task("Train"), FLModel(params=ZEROS)).accepted
    return hosted, a, b


def ended(hosted: Hosted) -> tuple[str, str, str]:
    status = hosted.status
    return status["state"], status["reason"], status["message"]


@pytest.mark.nightly
def test_a_site_whose_scores_are_refused_is_named_and_the_job_is_complete(
    host: Callable[..., Hosted], until: Callable[..., Any]
) -> None:
    hosted, a, b = trained(host)
    task = b.task("Evaluate")
    assert (hosted.folder / "model.safetensors").exists()  # before any site has evaluated it
    until(lambda: (hosted.status["evaluation"] or {}).get("complete") is False)
    assert b.answer(task, FLModel(metrics={"loss": 1.0}), num_examples=0).reason == "BadWeight"
    assert a.answer(a.task("Evaluate"), FLModel(metrics={"loss": 2.0})).accepted
    assert hosted.wait() == 0
    state, reason, message = ended(hosted)
    assert (state, reason) == ("Complete", "EvaluationIncomplete")
    assert message.startswith("the final model was not evaluated by b: BadWeight: num_examples is 0")
    assert hosted.status["metrics"] == {"loss": 2.0}
    assert "final evaluation complete: 1 results" in hosted.log("server")
    assert "round 2" not in hosted.log("server")
    hosted.serve_again()  # as `--resume` does
    assert hosted.wait() == 0
    assert ended(hosted) == (state, reason, message)


@pytest.mark.nightly
def test_a_job_that_no_site_evaluates_is_complete(host: Callable[..., Hosted], until: Callable[..., Any]) -> None:
    hosted, a, b = trained(host, failurePolicy={"siteLostSeconds": 2})
    for site in (a, b):
        site.task("Evaluate")
        site.connection.close(wire.Farewell(reason="ScriptFailed", message="ValueError: no validation data"))
    until(lambda: hosted.status["state"] == "Complete")
    for name in "ab":
        hosted.puppet(name)  # the server waits until both have heard of the end
    assert hosted.wait() == 0
    state, reason, message = ended(hosted)
    assert (state, reason) == ("Complete", "EvaluationIncomplete")
    why = "the final model was not evaluated by a, b: ValueError: no validation data (not connected for 2 s)"
    assert message == f"{why}; 1 of 1 round; every site contributed to every round"
    assert hosted.history[-1].metrics == {}


@pytest.mark.nightly
def test_a_job_whose_time_is_over_while_it_is_evaluated_is_complete(host: Callable[..., Hosted]) -> None:
    hosted, a, _ = trained(host, activeDeadlineSeconds=scale(10))
    a.task("Evaluate")
    assert hosted.wait() == 0
    state, reason, message = ended(hosted)
    assert (state, reason) == ("Complete", "EvaluationIncomplete")
    assert message.startswith("the final model was not evaluated: DeadlineExceeded: ")


def test_a_status_that_cannot_be_written_decides_nothing(host: Callable[..., Hosted]) -> None:
    hosted, a, b = trained(host, prepare=lambda run: (run.folder / "status.json").mkdir(parents=True))
    for site in (a, b):
        assert site.answer(site.task("Evaluate"), FLModel(metrics={"loss": 2.0})).accepted
    assert hosted.wait() == 0
    assert (hosted.folder / "model.safetensors").exists()
    assert hosted.log("server").count("cannot write the final status") == 1
    assert "Traceback" not in hosted.log("server")


def test_a_server_without_descriptors_has_not_failed_the_job(host: Callable[..., Hosted], tmp_path: Path) -> None:
    """Exit code 1 would mean a failed job; with any other code, the server is restarted."""
    code = "import resource, sys; 'fedjob.server' in str(sys.orig_argv) and resource.setrlimit(resource.RLIMIT_NOFILE, (12, 12))"
    (tmp_path / "sitecustomize.py").write_text(code)
    hosted = host(["a"], workflow={"rounds": 1}, environment={"PYTHONPATH": str(tmp_path)})
    assert hosted.wait() not in (0, 1, 2)  # 70, or gRPC's own end


@pytest.mark.nightly
def test_server_and_script_raise_a_low_soft_limit_of_open_files(new_job):
    script = """
import numpy, psutil, fedjob
fedjob.init({"w": numpy.zeros(1)})
[server] = [each for each in psutil.Process().parents()[1].children() if "fedjob.server" in str(each.cmdline())]
limit = min(each.rlimit(psutil.RLIMIT_NOFILE)[0] for each in (server, psutil.Process()))
fedjob.send(fedjob.FLModel(params=dict(w=fedjob.receive().params["w"] + 1), metrics={"limit": limit}))
"""
    job = new_job(script, "a", workflow={"rounds": 1})
    command = ["prlimit", "--nofile=256:2048", sys.executable, "-m", "fedjob.cli.main", "run", "job.yaml", "-o", "json"]
    folder = json.loads(subprocess.check_output(command, cwd=job / "."))["folder"]
    assert json.loads((job / folder / "history.jsonl").read_text())["metrics"] == {"limit": 2048}


@pytest.mark.nightly
def test_a_job_that_was_evaluated_trains_the_rounds_that_are_added(new_job: Callable[..., Any]) -> None:
    script = """
import numpy, fedjob
fedjob.init({"w": numpy.zeros(2, numpy.float32)})
while fedjob.is_running():
    w = fedjob.receive().params["w"]
    fedjob.send(fedjob.FLModel(params={"w": w + numpy.float32(1)}, metrics={"w": float(w[0])}))
"""
    job = new_job(script, ["a"], workflow={"rounds": 2, "options": {"evaluate": True}})
    assert job.run().status["metrics"] == {"w": 2.0}
    document = job.document()
    document["spec"]["workflow"]["rounds"] = 4
    job.write(document)
    run = job.run("--resume")
    assert run.status["metrics"] == {"w": 4.0}
    assert [(record.round, record.kind) for record in run.history] == [
        (0, "Train"), (1, "Train"), (2, "Train"), (3, "Train"), (4, "Evaluate"),
    ]  # fmt: skip
