"""From a run's records to points, names and parameters, and what a tracker already has."""

from __future__ import annotations

import fcntl
import itertools
import json
import re
import sys
import threading
from collections.abc import Iterable
from pathlib import Path

import pytest
from typer.testing import CliRunner

from fedjob import jobfile
from fedjob.cli.commands import app
from fedjob.errors import StateError
from fedjob.jobfile.job_series import SeriesOptions, plan_series
from fedjob.results.run_folder import take_lock
from fedjob.results.trackers import target
from fedjob.results.trackers.marks import Diverged, Mark, Tally
from fedjob.results.trackers.names import LOGGED, Names, as_it_is, for_mlflow
from fedjob.results.trackers.parameters import HIDDEN, parameters
from fedjob.results.trackers.points import JOB, LoggedPoints, Point, RoundPoints
from fedjob.results.trackers.source import Replaced, RunFolder, Tail
from fedjob.telemetry.records import LoggedValue, RoundRecord, append, read_metrics, to_json
from harness.trackers import NOW, scored, write_run


def losses(*records: RoundRecord, afterwards: bool) -> list[tuple[int, float]]:
    ahead = RoundPoints(as_it_is)
    points = [point for record in records for point in ahead.of(record)]
    if afterwards:
        again = RoundPoints(as_it_is, ahead)
        points = [point for record in records for point in again.of(record)]
    return [(point.step, point.value) for point in points if point[:2] == (JOB, "loss")]


def logged(values: Iterable[LoggedValue], ahead: LoggedPoints | None = None) -> tuple[list[Point], LoggedPoints]:
    reader = LoggedPoints(as_it_is, ahead)
    return [point for value in values for point in reader.of(value)], reader


def test_a_repeated_round_has_one_point_with_the_last_value_that_was_known() -> None:
    records = scored(0, 9), scored(1, 8), scored(1, 7), scored(2, 6, kind="Evaluate"), scored(2, 5), scored(3, 4)
    assert losses(*records, afterwards=False) == [(1, 9), (2, 8), (3, 6), (4, 4)]
    assert losses(*records, afterwards=True) == [(1, 9), (2, 7), (3, 5), (4, 4)]


@pytest.mark.parametrize(
    ("last", "has_model", "unscored"),
    [
        (scored(1, 8, kind="Evaluate"), True, []),
        (scored(1, 8, kind="Evaluate", sites="a"), True, ["b"]),
        (RoundRecord(1, "Evaluate"), True, [JOB, "a", "b"]),
        (scored(0, 9), True, [JOB, "a", "b"]),
        (scored(0, 9), False, []),
    ],
)
def test_the_metrics_of_a_run_without_a_final_score_end_with_a_blank(
    last: RoundRecord, has_model: bool, unscored: list[str]
) -> None:
    points = RoundPoints(as_it_is)
    for record in (scored(0, 9), last):
        list(points.of(record))
    blanks = points.list_blanks(0, has_model=has_model)
    assert [blank[:3] for blank in blanks] == [(run, "loss", 2) for run in unscored]


@pytest.mark.parametrize("stepped", [True, False])
def test_a_restarted_script_gives_the_values_of_the_report(tmp_path: Path, stepped: bool) -> None:
    parts = [(0, "p", range(3)), (1, "p", range(2)), (1, "q", range(3)), (1, "r", range(1)), (2, "r", range(2))]
    lines = [(number, process, step) for number, process, steps in parts for step in steps]
    values = [LoggedValue("a", r, s if stepped else None, "k", i, NOW + i, p) for i, (r, p, s) in enumerate(lines)]
    append(tmp_path / "metrics.jsonl", *values)
    live, ahead = logged(values)
    afterwards, _ = logged(values, ahead)
    assert [point.value for point in afterwards] == [each.value for each in read_metrics(tmp_path / "metrics.jsonl")]
    assert [point.value for point in live] == [0, 1, 2, 3, 4, 7, 9, 10]
    assert [point.step for point in live] == ([0, 1, 2, 0, 1, 2, 0, 1] if stepped else list(range(8)))


def test_a_script_that_goes_on_within_a_round_loses_nothing() -> None:
    values = [LoggedValue("a", 0, step, "k", 1, NOW, "pq"[step // 2]) for step in range(4)]
    assert [point.step for point in logged(values)[0]] == [0, 1, 2, 3]


def test_names_stay_distinct_and_valid() -> None:
    asked = [*map("".join, itertools.product("aA@_/. …", repeat=3)), "", "logged/aaa", "Fedjob/x", "@" * 128]
    names = Names(for_mlflow)
    scores, others = [names.of(name) for name in asked], [names.of(name, LOGGED) for name in asked]
    assert len({name.casefold() for name in scores + others}) == 2 * len(asked)
    assert not [name for name in scores if name.startswith(LOGGED)]
    for name in scores + others:
        assert len(name) <= 250
        assert all(re.fullmatch(r"[\w -][\w. -]*", part) for part in name.split("/"))


@pytest.mark.parametrize(
    ("times", "new"), [([1, 2, 3], [False, False, True]), ([1], [False]), ([1, 3], None), ([5], None), ([1, 1], None)]
)
def test_only_a_continuation_of_what_the_tracker_has_is_added(times: list[int], new: list[bool] | None) -> None:
    tally = Tally(lambda *_: Mark(2, 2))
    points = (tally.is_new("rounds", Point(JOB, "k", 0, 0, time)) for time in times)
    if new is None:
        with pytest.raises(Diverged):
            list(points)
    else:
        assert (list(points), tally.behind) == (new, len(times) < 2)


def test_a_torn_line_waits_and_is_never_joined_with_the_one_that_replaces_it(tmp_path: Path) -> None:
    path, (one, torn, other) = tmp_path / "file", (LoggedValue(site, 0, 0, "k", ord(site)) for site in "abc")
    path.write_text(f"{json.dumps(to_json(one), separators=(',', ':'))}\n" + '{"site":"b",')
    tail = Tail(path, LoggedValue)
    reading = tail.read(final=False)
    assert next(reading) == one
    append(path, other)
    assert [*reading, *tail.read(final=False)] == [other]

    path.write_text(path.read_text() + "\0\0\n" + json.dumps(to_json(torn)))
    assert (list(tail.read(final=False)), tail.damaged, list(tail.read(final=True))) == ([], 1, [torn])
    path.write_text('{"version": 2}\n' * 50)
    with pytest.raises(Replaced):
        list(tail.read(final=True))
    with pytest.raises(StateError, match="upgrade fedjob"):
        list(Tail(path, LoggedValue).read(final=True))


@pytest.mark.security
def test_parameters_have_hyperparameters_and_no_secrets(tmp_path: Path) -> None:
    variables = {
        "LR": "1e-3", "MAX_TOKENS": "512", "MODEL": "org/model-1B", "HF_TOKEN": "s3cret", "PGPASSWORD": "s3cret",
        "apiKey": "s3cret", "DB": "postgres://me:s3cret@db", "A": "s3cret" * 6, "B": '{"p": "s3cret"}',
        "DBPASS": "s3cret", "X": "s3cret", "DBPIN": "4711", "DB_PASS": "4711", "CARD": "471147114711", "ZIP": "04711",
        "SEED": "20240131", "LAYERS": "[64, 32]", "PIN_MEMORY": "1", "USE_AUTH": "true", "STEPS": "50000000",
        "C": "5ec7e700-1111-2222-3333-444444444444",
    }  # fmt: skip
    words = ["python", "-u", "t.py", "--lr=0.1", "--api-key", "s3cret", "--pw=s3cret", "--url=a://s3cret@b", "x s3cret"]
    words += ["-ps3cret", "s3cret==", "--arch", "s3cret", "--pin", "4711", "model.depth=3", "--optimizer", "adam"]
    env = [{"name": name, "value": value} for name, value in variables.items()]
    write_run(
        tmp_path,
        workflow={
            "type": "Custom",
            "rounds": 1,
            "file": "w.py",
            "customOptions": {"q": 2, "db": {"password": "s3cret", "pin": 4711}, "l": [1, "s3cret"]},
        },
        trainer={"command": words, "env": env, "files": {"t.py": "s3cret", "w.py": ""}},
        sites=[{"name": "a", "args": words, "env": env, "token": "s3cret.e30.e30"}],
        submitter="s3cret@uni.example",
        model={"initial": {"object": "net:Net(3, url='s3cret')"}},
        trackedParameters=["trainer.env.MODEL", "--optimizer", "trainer.env.*PASS*"],
    )
    found = parameters(jobfile.load(tmp_path / "job.yaml"))
    assert not re.search("s3cret|5ec7e7|4711", repr(found))
    assert found[JOB]["trainer.command"].replace(HIDDEN, "*") == (
        "python -u t.py --lr=0.1 --api-key * --pw=* --url=* * * * --arch * --pin * model.depth=3 --optimizer adam"
    )
    assert found["a"]["env.LR"] == "1e-3"
    shown = ("LR", "MAX_TOKENS", "MODEL", "SEED", "LAYERS", "PIN_MEMORY", "USE_AUTH", "STEPS")
    kept = {f"trainer.env.{name}": variables[name] for name in shown}
    assert found[JOB].items() >= {**kept, "workflow.customOptions.q": 2, "workflow.type": "Custom"}.items()


@pytest.mark.security
def test_parameters_have_the_text_that_a_series_varies_and_no_other() -> None:
    text = """
apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: study}
spec:
  workflow: {rounds: 1}
  trainer: {command: [python, t.py], env: [{name: DB, value: s3cret}]}
  sites: [{name: a}, {name: b}]
"""
    vary = ["trainer.env.ARCH=resnet,vit", "trainer.command=[python, t.py, s3cret],[python, t.py, -v, x, s3cret]"]
    series = plan_series(text, "job.yaml", [], SeriesOptions(vary, baseline=True))
    stored = [jobfile.loads(jobfile.to_yaml(member.job), "job.yaml") for member in series.members]
    found = [parameters(job)[JOB] for job in stored]
    assert {each["trainer.env.ARCH"] for each in found} == {"resnet", "vit"}
    assert "s3cret" not in repr(found)


@pytest.mark.security
def test_messages_have_no_credentials(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MLFLOW_TRACKING_TOKEN", "t0ken\n")
    uri = "https://me:pa/s@s word@host/?sig=s1gned"
    shown = target.Target("MLflow", uri).shown(f"{uri}: bad header 'Bearer t0ken', bad port pa/s@s word")
    assert "host" in shown
    assert not re.search("t0ken|word|pa/s|s1gned", shown)


def test_a_look_at_the_lock_does_not_refuse_a_resume(tmp_path: Path) -> None:
    (tmp_path / "state").mkdir()
    with (tmp_path / "state/lock").open("w") as lock, (tmp_path / "state/lock").open() as look:
        assert not RunFolder(tmp_path).alive()
        fcntl.flock(look, fcntl.LOCK_SH)
        threading.Timer(0.05, fcntl.flock, (look, fcntl.LOCK_UN)).start()
        take_lock(lock)
        assert RunFolder(tmp_path).alive()
        with pytest.raises(BlockingIOError):
            take_lock(look)


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ("runs/job-01", "has no spec.tracking; name a tracker with --mlflow URI"),
        ("job-01 --tensorboard logs", "did you mean runs/job-01?"),
        ("runs --tensorboard logs", "expected a run folder"),
        ("runs/job-01 --wandb p", "--wandb: the package wandb is missing: pip install 'fedjob[wandb]'"),
        ("runs/job-01 --mlflow localhost:5000", "expected a tracking URI such as http://"),
        ("runs/job-01 --mlflow http://me:pw@host/#/experiments/1", "a page, expected http://host\n"),
        ("runs/job-01 --tensorboard s3://logs", "expected a folder on this machine"),
        ("runs/job-01 --experiment e", "only with --mlflow"),
    ],
)
def test_a_wrong_call_names_the_fix(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, arguments: str, error: str
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(target, "_PACKAGES", {"MLflow": "json", "TensorBoard": "json", "WandB": "wandb"})
    monkeypatch.setitem(sys.modules, "wandb", None)
    write_run(tmp_path / "runs/job-01")
    result = CliRunner().invoke(app, ["track", *arguments.split()])
    assert (result.exit_code, error in result.output) == (2, True), result.output
