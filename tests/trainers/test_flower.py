"""Flower apps give the same results through examples/flower/flower_adapter.py as under Flower's FedAvg."""

from __future__ import annotations

import json
import shutil
import signal
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import yaml
from safetensors.numpy import load, save_file

from harness import environments
from harness.patience import scale, wait_until
from harness.sources import ROOT
from process.conftest import Job, Started

EXAMPLE = ROOT / "examples" / "flower"
LINEAR_APP = "linear.client_app:app"
LINEAR = "linear.task:create_model"
RECORD = "apps:create_record"
LIST = "apps:create_list"
RATE = "--train-config lr=0.05"
NewApp = Callable[..., Job]


@pytest.fixture(scope="module")
def python(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """An environment with fedjob and Flower, which needs older versions of some locked packages."""
    folder = tmp_path_factory.mktemp("flower")
    wanted = folder / "wanted.txt"
    wanted.write_text("\n".join([*environments.requirements("cluster"), (EXAMPLE / "requirements.txt").read_text()]))
    pins = shutil.copy(environments.CONSTRAINTS, folder / "pins.txt")  # uv prefers what is there
    environments.uv("pip", "compile", "--python", Job.executable, wanted, "--output-file", pins)
    return environments.create(folder / "venv", "--no-deps", "--requirements", pins)


@pytest.fixture
def new_app(new_job: Callable[..., Job], python: Path, monkeypatch: pytest.MonkeyPatch) -> NewApp:
    """Make copies of the example, optionally with another app, other arguments or other fields of the spec."""
    monkeypatch.setenv("FLWR_TELEMETRY_ENABLED", "0")
    monkeypatch.setenv("FLWR_DISABLE_UPDATE_CHECK", "1")
    monkeypatch.delenv("PYTHONDONTWRITEBYTECODE", raising=False)  # else every process compiles Flower

    def create(app: str = LINEAR_APP, arguments: str = "", **spec: Any) -> Job:
        job = new_job("", "a", name="flower")
        job.executable = str(python)
        for source in (EXAMPLE, Path(__file__).with_name("flower_apps")):
            shutil.copytree(source, job.folder, dirs_exist_ok=True, ignore=shutil.ignore_patterns("runs"))
        project = job / "pyproject.toml"
        project.write_text(project.read_text().replace(LINEAR_APP, app))
        document = yaml.safe_load((job / "job.yaml").read_text())
        document["spec"] |= spec
        if arguments:
            document["spec"]["trainer"]["command"][3:] = arguments.split()
        job.write(document)
        return job

    return create


def compare_with_flower(run: Started, initial: str, *, scores: bool = True) -> None:
    job = run.job
    assert job.python("reference.py", initial, "4").wait(scale(60)) == 0, job.output
    model = load(run.model)
    with np.load(job / "reference.npz") as expected:
        assert set(model) == set(expected)
        difference = np.max([np.abs(model[name] - expected[name]).max() for name in model])
    assert difference < 1e-6
    losses = [each.metrics["loss"] for each in run.history if each.metrics]
    expected_losses = json.loads((job / "reference.json").read_text()) if scores else []
    assert losses == pytest.approx(expected_losses, rel=1e-5)


def test_the_example_matches_flower_with_the_files_that_submit_sends(new_app: NewApp) -> None:
    job = new_app()
    manifest = job.python("-m", "fedjob.cli.main", "manifest", "job.yaml")
    assert manifest.wait(scale(60)) == 0, job.output
    submitted = yaml.safe_load(job.output[job.output.index("apiVersion") :])
    shutil.rmtree(job.folder)
    job.keys.mkdir(parents=True)
    for name, text in submitted["spec"]["trainer"].pop("files").items():
        (job / name).parent.mkdir(exist_ok=True)
        (job / name).write_text(text)
    job.write(submitted)
    run = job.run()
    compare_with_flower(run, LINEAR)
    assert "train_loss" in (run.folder / "metrics.jsonl").read_text()


@pytest.mark.nightly
def test_the_state_survives_a_kill_and_a_resume(new_app: NewApp, tmp_path: Path) -> None:
    job = new_app("apps:stateful", f"--initial {RECORD} {RATE}")
    plain = job.run()
    compare_with_flower(plain, RECORD)
    assert "'by_class' is not recorded" in job.output

    disturbance = ("--set", f"trainer.env.MARKS={tmp_path}")
    run = job.start(*disturbance)
    wait_until((tmp_path / "round-3").exists)
    run.popen.send_signal(signal.SIGTERM)
    assert run.wait() != 0
    assert (tmp_path / "round-2").exists()
    assert job.run(*disturbance, "--resume").model == plain.model


@pytest.mark.nightly
@pytest.mark.parametrize(
    "options",
    [
        "--per-task",
        "--set privacy.secureAggregation=Masks",
        "--set model.best.metric=loss --set model.best.goal=Minimize",
    ],
)
def test_other_ways_to_run_match_flower(new_app: NewApp, options: str) -> None:
    job = new_app("apps:stateful", f"--initial {RECORD} {RATE}")
    compare_with_flower(job.run(*options.split()), RECORD)


@pytest.mark.nightly
def test_a_complete_run_that_gets_more_rounds_has_the_same_model(new_app: NewApp) -> None:
    job = new_app("apps:stateful", f"--initial {RECORD} {RATE}")
    plain = job.run()
    job.run("--set", "workflow.rounds=2")
    assert job.run("--resume").model == plain.model


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("arguments", "model"),
    [
        (f"--initial {LIST}", {}),
        ("--initial get_parameters", {}),
        ("", {"initial": {"object": LIST}}),
        ("", {"initial": {"path": "initial.safetensors"}}),
    ],
    ids=["function", "get_parameters", "object", "file"],
)
def test_a_numpy_client_gets_twelve_arrays_in_order(new_app: NewApp, arguments: str, model: dict[str, Any]) -> None:
    job = new_app("apps:numpy_client", f"{arguments} {RATE} round={{round}}", model=model)
    arrays = {str(position): np.full(2, position / 12, np.float32) for position in range(12)}
    save_file(arrays, job / "initial.safetensors")
    compare_with_flower(job.run(), LIST)


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("app", "initial", "argument"),
    [
        ("apps:numpy_trainer", LIST, "round={round}"),
        (LINEAR_APP, LINEAR, "--no-evaluate"),
        ("apps:with_default", LINEAR, "--unset rate --no-evaluate"),
    ],
)
def test_an_app_trains_without_evaluation(new_app: NewApp, app: str, initial: str, argument: str) -> None:
    job = new_app(app, f"--initial {initial} {RATE} {argument}")
    compare_with_flower(job.run(), initial, scores=False)


@pytest.mark.nightly
def test_an_app_without_an_evaluate_function_completes_without_a_score(new_app: NewApp) -> None:
    run = new_app("apps:trainer").run()
    assert len(run.history) == 5  # four rounds, and the final evaluation
    assert not any(each.metrics for each in run.history)


@pytest.mark.nightly
def test_settings_reach_the_app_and_an_emptied_state_stays_empty(new_app: NewApp, tmp_path: Path) -> None:
    rows = tmp_path / "rows.txt"
    rows.write_text("5")
    site = {"name": "a", "data": "rows", "args": ["--node-config", "partition-id=7", "path='$FEDJOB_DATA'"]}
    arguments = f"--initial {LINEAR} --run-config optimizer.momentum=0.25"
    job = new_app("apps:reporter", arguments, sites=[site], workflow={"rounds": 3})
    run = job.run("--data", f"rows={rows}")
    assert load(run.model)["0"].tolist() == [0.25, 7, 0, 5]


ERRORS = {
    "pass it with --train-config": (LINEAR_APP, f"--initial {LINEAR}", ""),
    "--unset rate": ("apps:with_default", "", ""),
    "--unset step": ("apps:numpy_defaults", f"--initial {LIST}", ""),
    "--unset margin": ("apps:numpy_defaults", f"--initial {LIST} --unset step", ""),
    "pass one TOML pair": (LINEAR_APP, f"--initial {LINEAR} --train-config name=adam", ""),
    "'steps' is unknown": (LINEAR_APP, f"--initial {LINEAR} --run-config steps=1", ""),
    "set workflow.type to one of": (LINEAR_APP, "", "--set workflow.type=SCAFFOLD"),
    "model.initial": (LINEAR_APP, RATE, ""),
    "secaggplus_mod needs Flower's server": ("apps:masked", "", ""),
    "with an error: no rows": ("apps:failing", "", ""),
    "MetricRecord with 'num-examples'": ("apps:unweighted", "", ""),
    "absent in the reply": ("apps:without_arrays", "", ""),
    "does not implement `fit`": ("apps:idle", "", ""),
    "gave no arrays": ("apps:idle", "--initial get_parameters", ""),
    "needs a whole list": ("apps:numpy_client", "", "--set model.initial.object=builtins:dict(w=1.0)"),
}


@pytest.mark.nightly
@pytest.mark.parametrize("message", ERRORS)
def test_what_the_adapter_cannot_do_fails_the_job(new_app: NewApp, message: str) -> None:
    app, arguments, options = ERRORS[message]
    job = new_app(app, arguments, sites=[{"name": "a"}])
    job.run(*options.split(), code=1)
    assert message in " ".join(job.output.split())


@pytest.mark.nightly
def test_a_project_with_a_server_app_must_state_its_settings(new_app: NewApp) -> None:
    job = new_app(LINEAR_APP, f"--initial {LINEAR}", sites=[{"name": "a"}])
    project = job / "pyproject.toml"
    project.write_text(project.read_text().replace("clientapp =", 'serverapp = "linear.server:app"\nclientapp ='))
    job.run(code=1)
    assert "the ServerApp does not run" in " ".join(job.output.split())
