"""`fedjob track` and `spec.tracking`, against a real MLflow server, TensorBoard's reader and offline runs of W&B."""

from __future__ import annotations

import contextlib
import json
import math
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import threading
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from copy import deepcopy
from dataclasses import astuple, dataclass
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import pytest
from typer.testing import CliRunner

from fedjob import jobfile
from fedjob.cli.commands import app
from fedjob.results.trackers import mlflow_sink, wandb_sink
from fedjob.results.trackers.companion import Companion
from fedjob.results.trackers.follower import Follower, Progress
from fedjob.results.trackers.source import RunFolder
from fedjob.results.trackers.target import Target
from fedjob.telemetry.metric_basis import find_bases
from fedjob.telemetry.records import (
    Details,
    ExternalScore,
    Figure,
    FinalModel,
    LoggedValue,
    RoundRecord,
    ScoreRow,
    read_history,
    read_metrics,
)
from fedjob.telemetry.records import Progress as RoundProgress
from harness import proc
from harness.patience import wait_until
from harness.policies import RULE
from harness.tracker_servers import Reply, Request, Wandb, WandbRun, serving
from harness.trackers import (
    NOW,
    OFFLINE,
    Runs,
    counted,
    in_mlflow,
    in_tensorboard,
    in_wandb,
    mlflow_server,
    scored,
    write_run,
)
from process.conftest import MARK, live_processes

pytestmark = pytest.mark.timeout(600)
TYPES = ("MLflow", "TensorBoard", "WandB")
NAMES = [
    "recall@5", "recall_at_5", "loss (val)", "loss _val_", "a//b", "a/b", "../x", "/", ".", "", "acc%", "точность", "精度…",
    "Loss", "loss", "a*", "_step", "a.b", "fedjob/step", "@" * 128,
]  # fmt: skip
SCRIPT = """
import pathlib, time
import numpy as np
import fedjob
from fedjob.tracking import MLflowWriter

fedjob.init({"w": np.zeros(4, np.float32)})
site = fedjob.get_site_name()
while fedjob.is_running():
    model = fedjob.receive()
    number = model.current_round
    for step in range(10 * number, 10 * number + 10):
        MLflowWriter().log_metric("loss", step / 8, step)
        fedjob.log("logged_by_" + site, step)
        while step % 10 == 4 and pathlib.Path(f"hold-{number}").exists():
            time.sleep(0.02)
    metrics = {"loss": 8 - number, "recall@5": number / 8, "scored_by_" + site: 1}
    fedjob.send(fedjob.FLModel(params=None if fedjob.is_evaluate() else dict(w=model.params["w"] + 1), metrics=metrics))
"""
OTHER_SEARCHES = ("as documented", "everything", "without tags")
INITIAL = "import numpy as np\ndef model(): return {'w': np.zeros(4, np.float32)}"


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with mlflow_server(tmp_path_factory.mktemp("mlflow")) as address:
        yield address


@pytest.fixture(autouse=True)
def environment(tmp_path: Path) -> Iterator[None]:
    """An environment without the user's logins and servers, in which nothing leaves this machine."""
    kept = {name: value for name, value in os.environ.items() if name in ("PATH", "OMP_NUM_THREADS")}
    with patch.dict(os.environ, {**kept, **OFFLINE, "HOME": str(tmp_path), "WANDB_DIR": str(tmp_path)}, clear=True):
        yield
        if "wandb" in sys.modules:
            sys.modules["wandb"].teardown()


@dataclass
class Tracker:
    """A tracker of one test. read: returns its jobs."""

    target: Target
    read: Callable[[], list[Runs]]

    def add(self, run: Path) -> Progress:
        """Copy a run that has ended."""
        follower = Follower(RunFolder(run), self.target)
        follower.run()
        assert follower.progress.complete, follower.progress
        return follower.progress


def tracker_of(kind: str, folder: Path, request: pytest.FixtureRequest) -> Tracker:
    if kind == "MLflow":
        uri = request.getfixturevalue("server")
        return Tracker(Target(kind, uri, folder.name), lambda: in_mlflow(uri, folder.name))
    if kind == "TensorBoard":
        return Tracker(Target(kind, str(folder / "events")), lambda: in_tensorboard(folder / "events"))
    return Tracker(Target(kind, project="p"), lambda: in_wandb(folder))


@pytest.fixture(params=TYPES)
def tracker(request: pytest.FixtureRequest, tmp_path: Path) -> Tracker:
    return tracker_of(request.param, tmp_path, request)


def assert_as_in_the_report(runs: Runs, folder: Path) -> None:
    """Assert that a tracker has each metric and logged value of a run folder once, and no other but blanks."""
    wanted = defaultdict[tuple[str, str], list[tuple[int, float]]](list)
    for record in read_history(folder / "history.jsonl"):
        for run, metrics in {"": record.metrics, **{s: part.metrics for s, part in record.sites.items()}}.items():
            for name, value in metrics.items():
                wanted[run, name].append((record.round + 1, value))
    for each in read_metrics(folder / "metrics.jsonl"):
        curve = wanted[each.site, f"logged/{each.key}"]
        curve.append((len(curve) if each.step is None else each.step, each.value))
    found = {
        (run, name.replace("_at_", "@")): counted(point for point in points if not math.isnan(point[1]))
        for run, own in runs.items()
        for name, points in own.curves.items()
        if not name.startswith(("fedjob/", "cross_site/", "statistics/"))
    }
    assert found == {key: counted(points) for key, points in wanted.items()}


@pytest.mark.sample(1)
def test_awkward_names_and_values_arrive_once_each(tracker: Tracker, tmp_path: Path) -> None:
    named = [LoggedValue("a", 0, 0, name, index, NOW, "p") for index, name in enumerate(NAMES)]
    odd = [(0, 1.0), (0, 1.0), (0, 1.0), (1, math.nan), (1, math.nan), (2, math.inf), (3, 1e300), (2**63 - 1, 2.0)]
    values = [LoggedValue("b", 0, step, "odd", value, 1e300 * (step == 3), "p") for step, value in odd]
    record = scored(0, 0.5)
    record.metrics.update({name: 100 + index for index, name in enumerate([*NAMES, "logged/loss"])})
    record.sites["a"].metrics["logged/loss"] = 200
    run = write_run(tmp_path / "job-01", record, *named, *values)
    with (run / "metrics.jsonl").open("a") as file:
        file.write('{"site":"a","round":0,"st')

    assert tracker.add(run).added == tracker.add(run).values
    [runs] = tracker.read()
    for site, wanted in (("a", [*range(len(NAMES)), 0.5, 200]), ("", range(100, 101 + len(NAMES)))):
        curves = [points for name, points in runs[site].curves.items() if not name.startswith("fedjob/")]
        assert sorted(value for [(_, value)] in curves) == sorted(wanted)
    assert counted(runs["b"].curves["logged/odd"]) == counted(odd)
    assert runs[""].state in ("FINISHED", "Complete", "exit 0")


def test_an_earlier_score_is_not_the_result_of_a_run_and_the_run_continues(tracker: Tracker, tmp_path: Path) -> None:
    status = {"model": FinalModel(digest="0" * 64), "accepted": {"SitesDiffer (site b)": ""}}
    run = write_run(tmp_path / "job-01", scored(0, 9), status=status)
    assert [tracker.add(run).added > 0 for _ in range(2)] == [True, False]
    [runs] = tracker.read()
    assert "SitesDiffer (site b)" in runs[""].text
    if tracker.target.type == "WandB":  # its results are in a summary, beside the curves
        assert all(re.search(r'key: "loss"\s+value_json: "null"', own.text) for own in runs.values())
    else:
        assert [counted(own.curves["loss"]) for own in runs.values()] == [counted([(1, 9), (2, math.nan)])] * 3

    tracker.add(write_run(run, scored(1, 8), scored(2, 7, kind="Evaluate"), status=status))
    [runs] = tracker.read()
    assert_as_in_the_report(runs, run)
    assert max(runs[""].curves["loss"]) == (3, 7)


@pytest.mark.sample(1)
def test_a_run_is_continued_wherever_its_folder_is_and_no_other_joins_it(tracker: Tracker, tmp_path: Path) -> None:
    def more(number: int, at: float = NOW) -> list[Any]:
        return [scored(number, number, at=at), LoggedValue("a", number, None, "k", number, at + number, "p")]

    first = write_run(tmp_path / "job-01", *more(0), state="Running", workflow={"rounds": 2})
    tracker.add(first)
    assert tracker.read()[0][""].state in ("KILLED", "Interrupted", "exit 1")  # as no runner holds the folder

    copy, moved = shutil.copytree(first, tmp_path / "copy"), first.rename(tmp_path / "moved")
    write_run(moved, *more(1), *more(2), workflow={"rounds": 31337})
    tracker.add(moved)
    assert (tracker.add(moved).added, "earlier copy" in tracker.add(copy).note) == (0, True)
    [runs] = tracker.read()
    assert_as_in_the_report(runs, moved)
    assert runs[""].state in ("FINISHED", "Complete", "exit 0")
    assert "31337" in runs[""].text

    write_run(copy, *more(1, NOW + 50))  # resumed by itself
    namesake = write_run(tmp_path / "other" / "job-01", *more(0), uid="other")
    assert [tracker.add(run).added > 0 for run in (copy, namesake, copy, moved)] == [True, True, False, False]
    for runs, run in zip(
        sorted(tracker.read(), key=lambda runs: len(runs[""].curves["loss"])), (namesake, copy, moved), strict=True
    ):
        assert_as_in_the_report(runs, run)


@pytest.mark.nightly
def test_two_followers_at_once_and_a_deletion_leave_every_value_once(tracker: Tracker, tmp_path: Path) -> None:
    run = write_run(tmp_path / "job-01", scored(0, 1), *(LoggedValue("a", 0, i, "k", i, NOW) for i in range(1200)))
    tracker.add(write_run(tmp_path / "job-02", uid="other", sites=[{"name": "z"}]))
    with ThreadPoolExecutor() as pool:
        list(pool.map(tracker.add, [run, run]))
    [runs] = [runs for runs in tracker.read() if "z" not in runs]
    assert_as_in_the_report(runs, run)

    ended = threading.Event()
    follower = Follower(RunFolder(run, lambda: not ended.is_set()), tracker.target)
    follower.start()
    wait_until(lambda: follower.progress.values)
    if tracker.target.type == "MLflow":
        client = sys.modules["mlflow"].MlflowClient(tracker.target.address)
        for each in client.search_runs([client.get_experiment_by_name(tracker.target.project).experiment_id]):
            client.delete_run(each.info.run_id)
    else:
        for folder in [*tmp_path.glob("events/*"), *tmp_path.glob("wandb/offline-run-*")]:
            shutil.rmtree(folder, ignore_errors=True)
    write_run(run, scored(1, 2))
    ended.set()
    follower.join()
    [runs] = tracker.read()
    assert_as_in_the_report(runs, run)


def test_an_event_file_goes_on_after_a_torn_record_and_stays_in_its_folder(tmp_path: Path, request: Any) -> None:
    tracker, run = tracker_of("TensorBoard", tmp_path, request), write_run(tmp_path / "run", scored(0, 1), scored(1, 2))
    tracker.add(run)
    [path] = tmp_path.glob("events/*/a/*")
    whole = path.read_bytes()
    for size in range(0, len(whole), 37):
        path.write_bytes(whole[:size] + b"\0" * (size % 2 * 20))
        tracker.add(run)
        assert_as_in_the_report(tracker.read()[0], run)
    tracker.add(write_run(run, LoggedValue("../../out", 0, 0, "k", 1.0)))
    assert sorted(path.name for path in tmp_path.iterdir()) == ["events", "run"]


def track(run: Path, *options: str, code: int = 0) -> str:
    result = CliRunner().invoke(app, ["track", str(run), *options])
    assert result.exit_code == code, result.output
    return result.output


@pytest.mark.parametrize(
    "search", ["everything twice", *(pytest.param(each, marks=pytest.mark.nightly) for each in OTHER_SEARCHES)]
)
def test_mlflow_runs_of_others_stay_as_they_are_whatever_a_search_returns(
    server: str, tmp_path: Path, search: str
) -> None:
    from mlflow import MlflowClient

    client, name = MlflowClient(server), f"/Users/first.last@example.org/{tmp_path.name}"
    experiment, elsewhere = client.create_experiment(name), client.create_experiment(f"{name}-2")
    others = [client.create_run(experiment, run_name="job-01").info.run_id]

    def answer(request: Request) -> Reply:
        if not request.path.endswith("/search") or search == "as documented":
            return request.sent_to(server)
        token = request.body.get("page_token")
        request.body = {"experiment_ids": [experiment, elsewhere], "run_view_type": "ALL", "max_results": 100}
        runs = request.sent_to(server)[2]["runs"]
        if search == "without tags":
            return 200, {}, {"runs": [{"info": each["info"]} for each in runs]}
        if search == "everything twice":
            return 200, {}, {"runs": runs, "next_page_token": "again"}
        return 200, {}, {"runs": runs[2:]} if token else {"runs": runs[:2], "next_page_token": "rest"}

    def stored() -> list[Any]:
        return [client.get_run(run_id).to_dictionary() for run_id in others]

    one_site = {"sites": [{"name": "a"}]}
    run = write_run(tmp_path / "job-01", scored(0, 1, sites="a"), **one_site)
    track(write_run(tmp_path / "earlier/job-01", uid="earlier", **one_site), "--mlflow", server, "--experiment", name)
    track(run, "--mlflow", server, "--experiment", f"{name}-2")
    others += [each.info.run_id for each in client.search_runs([experiment, elsewhere])]
    before = stored()
    with serving(answer) as hosted:
        track(run, "--mlflow", hosted, "--experiment", name)
        assert stored() == before
        own = [each for each in client.search_runs([experiment]) if each.info.run_id not in others]
        assert sorted(each.info.run_name for each in own) == ["a", "job-01"]
        for each in own:
            key = each.data.tags["fedjob.run"]
            child = {"fedjob.run": key, "mlflow.parentRunId": each.info.run_id}
            for tags in (each.data.tags, child, {"fedjob.run": key}, {"fedjob.run": f"{key}0"}):
                others.append(client.create_run(experiment, 1, tags).info.run_id)
        before = stored()
        track(write_run(run, scored(1, 2, sites="a"), **one_site), "--mlflow", hosted, "--experiment", name)
    assert stored() == before
    for each in own:
        assert [point.value for point in client.get_metric_history(each.info.run_id, "loss")] == [1, 2]


def test_mlflow_runs_of_an_earlier_release_are_continued_and_their_copies_kept(tmp_path: Path, request: Any) -> None:
    from mlflow import MlflowClient

    tracker, run = tracker_of("MLflow", tmp_path, request), write_run(tmp_path / "job-01", scored(0, 1))
    tracker.add(run)
    client = MlflowClient(tracker.target.address)
    experiment, pairs = client.get_experiment_by_name(tmp_path.name).experiment_id, []
    for each in client.search_runs([experiment]):
        client.delete_tag(each.info.run_id, "fedjob.run_id")
        tags = client.get_run(each.info.run_id).data.tags
        pairs.append((each, client.create_run(experiment, each.info.start_time + 1, tags)))
    tracker.add(write_run(run, scored(1, 2)))
    for original, copy in pairs:
        assert [point.value for point in client.get_metric_history(original.info.run_id, "loss")] == [1, 2]
        assert client.get_run(copy.info.run_id).to_dictionary() == copy.to_dictionary()


def test_mlflow_is_left_alone_for_as_long_as_it_asks(server: str, tmp_path: Path, monkeypatch: Any) -> None:
    refusals = {
        "runs/create": [(429, "7"), (503, "8")],
        "runs/log-batch": [(429, ""), (429, "soon"), (429, ""), (503, "Thu, 01 Jan 1970 00:00:00 GMT")],
        "runs/update": [(429, "200"), (429, "200")],
    }
    pauses: list[tuple[float, str]] = []

    def answer(request: Request) -> Reply:
        if not (left := refusals.get(request.path.partition("/mlflow/")[2])):
            return request.sent_to(server)
        status, retry_after = left.pop(0)
        if status == 503:  # a proxy may answer so after the request has taken effect
            request.sent_to(server)
        return status, {"Retry-After": retry_after} if retry_after else {}, {}

    run = write_run(tmp_path / "job-01", scored(0, 1))
    with serving(answer) as hosted:
        follower = Follower(RunFolder(run), Target("MLflow", hosted, tmp_path.name))
        clock = SimpleNamespace(sleep=lambda seconds: pauses.append((seconds, follower.progress.waiting)))
        with monkeypatch.context() as patched:
            patched.setattr(mlflow_sink, "time", clock)
            follower.run()
        assert [seconds for seconds, _ in pauses] == [7, 8, 1, 1, 2, 4, 200]
        assert pauses[1][1] == "the server is busy (HTTP 503); retrying in 8 s"
        assert "needs a pause of 400 s; fedjob waits at most 300 s" in follower.progress.error

        refusals["runs/update"] = [(429, "1")]
        said = track(run, "--mlflow", hosted, "--experiment", tmp_path.name)
    assert "MLflow: the server is busy (HTTP 429); retrying in 1 s" in said
    [runs] = in_mlflow(server, tmp_path.name)
    assert_as_in_the_report(runs, run)
    assert {each.state for each in runs.values()} == {"FINISHED"}


def test_databricks_gets_a_path_as_the_experiment(server: str, tmp_path: Path) -> None:
    def answer(request: Request) -> Reply:
        if request.path.endswith("experiments/create"):
            if not request.body["name"].startswith("/"):
                message = "An experiment name must be an absolute path within the Databricks workspace"
                return 400, {}, {"error_code": "INVALID_PARAMETER_VALUE", "message": message}
            request.body["name"] = request.body["name"].removeprefix("/Workspace")
        return request.sent_to(server)

    run, path = write_run(tmp_path / "job-01", scored(0, 1)), "/Users/first.last@example.org/my digits"
    with serving(answer) as hosted:
        said = track(run, "--mlflow", hosted, "--experiment", "plain", code=3)
        assert "set spec.tracking[].project or --experiment" in said
        os.environ["MLFLOW_TRACKING_URI"] = hosted
        for number in (1, 2):
            track(write_run(run, scored(number, 1), tracking=[{"type": "MLflow", "project": f"/Workspace{path}"}]))
    [runs] = in_mlflow(server, path)
    assert_as_in_the_report(runs, run)


@contextlib.contextmanager
def wandb_online(answer: Callable[[Request], Reply]) -> Iterator[None]:
    with serving(answer) as address:
        os.environ.update(WANDB_MODE="online", WANDB_BASE_URL=address, WANDB_API_KEY="0" * 40)
        try:
            yield
        finally:
            sys.modules["wandb"].teardown()


def test_wandb_replaces_deleted_runs_and_leaves_all_others_as_they_are(tmp_path: Path) -> None:
    wandb, run = Wandb(), write_run(tmp_path / "job-01", scored(0, 1))
    earlier = shutil.copytree(run, tmp_path / "copy")

    def found() -> dict[str, list[float]]:
        assert {code for each in wandb.runs.values() for code in each.exit_codes or [None]} == {0}
        return {each.name: each.losses for each in wandb.runs.values()}

    wandb.runs["trial"] = WandbRun("trial", exit_codes=[0])
    os.environ.update(WANDB_SWEEP_ID="sweep", WANDB_RUN_ID="trial")  # as under `wandb agent`
    with wandb_online(wandb.answer):
        track(run, "--wandb", "p")
        assert found() == {"trial": [], "job-01": [1], "a": [1], "b": [1]}

        wandb.delete("job-01")
        wandb.delete("a")
        [taken] = [run_id for run_id, each in wandb.runs.items() if each.name == "b"]
        wandb.runs[taken] = WandbRun("theirs", "their-group", exit_codes=[0])
        track(write_run(run, scored(1, 2)), "--wandb", "p")
        assert found() == {"trial": [], "theirs": [], "job-01": [1, 2], "a": [1, 2], "b": [1, 2]}
        assert wandb.runs[taken] == WandbRun("theirs", "their-group", exit_codes=[0])

        before = deepcopy(wandb.runs)
        assert "earlier copy" in track(earlier, "--wandb", "p")
        track(write_run(earlier, scored(1, 5, at=NOW + 50)), "--wandb", "p")  # resumed by itself
        assert {run_id: wandb.runs[run_id] for run_id in before} == before
        assert len(wandb.runs) == len(before) + 3


def test_wandb_goes_on_after_a_failed_start_and_a_deletion_during_the_job(tmp_path: Path) -> None:
    wandb, run, ended = Wandb(), write_run(tmp_path / "job-01", scored(0, 1)), threading.Event()
    refusals: list[Reply] = [(400, {}, {"errors": [{"message": "not now"}]})]

    def answer(request: Request) -> Reply:
        if refusals and (request.body.get("variables") or {}).get("jobType") == "job":
            return refusals.pop()
        return wandb.answer(request)

    with wandb_online(answer):
        follower = Follower(RunFolder(run, lambda: not ended.is_set()), Target("WandB", project="p"))
        follower.start()
        wait_until(lambda: follower.progress.values == 10 and not follower.progress.error)
        wandb.delete("a")
        write_run(run, scored(1, 2))
        ended.set()
        follower.join()
    assert (follower.progress.complete, refusals) == (True, [])
    assert {each.name: each.losses for each in wandb.runs.values()} == {name: [1, 2] for name in ("job-01", "a", "b")}
    assert {code for each in wandb.runs.values() for code in each.exit_codes} == {0}


def test_a_wait_for_wandb_is_reported(tmp_path: Path, monkeypatch: Any) -> None:
    wandb, run = Wandb(), write_run(tmp_path / "job-01", scored(0, 1))
    follower, busy = Follower(RunFolder(run), Target("WandB", project="p")), [True]
    monkeypatch.setattr(wandb_sink, "_QUIET_SECONDS", 0)
    with wandb_online(
        lambda request: (429, {"Retry-After": "1"}, {}) if busy and busy.pop() else wandb.answer(request)
    ):
        follower.start()
        wait_until(lambda: "busy" in follower.progress.waiting)
        follower.join()
    assert (follower.progress.complete, follower.progress.waiting) == (True, "")


@pytest.mark.parametrize("kind", ["TensorBoard", "WandB"])
def test_folders_of_others_stay_as_they_are_whatever_their_names(kind: str, tmp_path: Path, request: Any) -> None:
    tracker, run = tracker_of(kind, tmp_path, request), write_run(tmp_path / "job-01", scored(0, 1))
    tracker.add(run)
    own = min([*tmp_path.glob("events/*"), *tmp_path.glob("wandb/offline-run-*")], key=lambda path: len(path.name))
    others = [shutil.copytree(own, f"{own}-backup", symlinks=True), own.with_name(f"0-{own.name}"), own]
    shutil.rmtree(own)
    others[2] = own if kind == "TensorBoard" else own.with_name(f"offline-run-20200101_000000-{own.name[-12:]}")
    for folder in others[1:]:
        folder.mkdir()
        (folder / f"run-{own.name[-12:]}.wandb").write_text("the records of another run")

    def stored() -> dict[Path, bytes]:
        files = (path for folder in others for path in Path(folder).rglob("*"))
        return {path: path.read_bytes() for path in files if path.is_file() and not path.is_symlink()}

    before = stored()
    assert tracker.add(write_run(run, scored(1, 2))).added == 20
    assert tracker.add(run).added == 0
    assert stored() == before


@contextlib.contextmanager
def closed_port() -> Iterator[socket.socket]:
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        yield listener


def relay(listener: socket.socket, uri: str) -> None:
    """From now on, pass a port's connections to a server."""

    def pump(source: socket.socket, sink: socket.socket) -> None:
        with contextlib.suppress(OSError), source:
            while data := source.recv(1 << 16):
                sink.sendall(data)
            sink.shutdown(socket.SHUT_RDWR)

    def accept() -> None:
        with contextlib.suppress(OSError):
            while True:
                ends = listener.accept()[0], socket.create_connection(("127.0.0.1", int(uri.rpartition(":")[2])))
                for pair in (ends, ends[::-1]):
                    threading.Thread(target=pump, args=pair, daemon=True).start()

    listener.listen()
    threading.Thread(target=accept, daemon=True).start()


@pytest.mark.security
def test_a_job_with_an_outage_kills_and_a_resume_arrives_once_without_what_is_withheld(
    new_job: Callable[..., Any], server: str, tmp_path: Path
) -> None:
    sites = [{"name": "a", "env": [{"name": "DB_PASSWORD", "value": "s3cret"}]}, "b"]
    workflow = {"rounds": 3, "options": {"evaluate": True}}
    accept = [{"reason": "ModelNotLoaded"}]  # the script's scores depend only on the round
    job = new_job(SCRIPT, sites, workflow=workflow, tracking=[{"type": kind} for kind in TYPES], accept=accept)
    (job / "site.yaml").write_text(json.dumps({"rules": [RULE], "limits": {"exchange": {"metrics": "Withhold"}}}))
    for number in (1, 2):
        (job / f"hold-{number}").touch()

    def has(step: int) -> bool:
        return any(len(runs["a"].curves["logged/loss"]) > step for runs in in_mlflow(server, "job") if "a" in runs)

    with closed_port() as port:
        os.environ["MLFLOW_TRACKING_URI"] = f"http://me:s3cret@127.0.0.1:{port.getsockname()[1]}"
        run = job.start("--policy", "b=site.yaml")
        wait_until(lambda: run.popen.poll() or ("MLflow: cannot reach" in run.log("tracking") and run.history), 120)
        assert run.popen.poll() is None, run.story()
        relay(port, server)
        wait_until(lambda: has(14), 120, 1)  # within the second round
        run.kill("server")
        [sink] = [pid for pid, words, _ in proc.marked(MARK, job.mark) if "fedjob.results.trackers" in words]
        os.kill(sink, signal.SIGKILL)
        by_hand = job.python("-m", "fedjob.cli.main", "track", str(run.folder), "--mlflow", server)
        (job / "hold-1").unlink()
        wait_until(lambda: has(24), 120, 1)
        run.popen.kill()
        run.wait()
        assert by_hand.wait(120) == 0, job.output
        assert {each.state for each in in_mlflow(server, "job")[0].values()} == {"KILLED"}
        wait_until(lambda: not live_processes(job.mark))

        (job / "hold-2").unlink()
        job.run("--resume", "--policy", "b=site.yaml", "--set", "workflow.rounds=4")
        caught_up = CliRunner().invoke(app, ["track", str(run.folder)])  # a busy machine may need longer than the drain
        assert caught_up.exit_code == 0, caught_up.output
    assert "s3cret" not in job.output + run.log("tracking") + caught_up.output
    for [runs] in (in_mlflow(server, "job"), in_tensorboard(run.folder / "tensorboard"), in_wandb(tmp_path)):
        assert_as_in_the_report(runs, run.folder)
        assert counted(runs["a"].curves["logged/loss"]) == counted((step, step / 8) for step in range(50))
        assert sorted(step for step, _ in runs[""].curves["fedjob/round_seconds"]) == [1, 2, 3, 4]
        assert [word in repr(runs) for word in ("scored_by_a", "_by_b", "s3cret")] == [True, False, False]
        assert sorted(runs["b"].curves) == ["fedjob/examples", "fedjob/train_seconds"]
        assert runs[""].state in ("FINISHED", "Complete", "exit 0")


@pytest.mark.security
def test_under_differential_privacy_epsilon_arrives_and_no_metric(new_job: Callable[..., Any]) -> None:
    privacy = {"differential": {"unit": "Site", "epsilon": 8, "clip": 1}}
    model = {"initial": {"object": "first:model"}}
    job = new_job(
        SCRIPT, "ab", workflow={"rounds": 3}, privacy=privacy, model=model, tracking=[{"type": "TensorBoard"}]
    )
    (job / "first.py").write_text(INITIAL)
    run = job.run()
    [runs] = in_tensorboard(run.folder / "tensorboard")
    assert not [name for own in runs.values() for name in own.curves if not name.startswith("fedjob/")]
    for own in runs.values():
        first, second, last = (value for _, value in own.curves["fedjob/epsilon"])
        assert 0 < first < second < last == pytest.approx(run.status["privacy"]["sites"]["a"]["epsilon"])


@pytest.mark.nightly
def test_a_hanging_tracker_holds_up_neither_the_run_nor_another_tracker(tmp_path: Path) -> None:
    run = write_run(tmp_path / "run", scored(0, 1), tracking=[{"type": "MLflow"}, {"type": "TensorBoard"}])
    said: list[str] = []
    with closed_port() as port, Companion(jobfile.load(run / "job.yaml"), run, said.append) as trackers:
        port.listen()
        os.environ.update(
            MLFLOW_TRACKING_URI=f"http://127.0.0.1:{port.getsockname()[1]}", MLFLOW_HTTP_REQUEST_TIMEOUT="9999"
        )
        trackers.start()
        request = port.accept()[0]
        wait_until(lambda: [runs for runs in in_tensorboard(run / "tensorboard") if runs[""].state], pause=0.2)
        trackers.interrupted = True
    request.close()
    assert said[-2].startswith("MLflow: incomplete: not finished in time; catch up with: fedjob track ")
    assert said[-1].startswith("TensorBoard: 10 values: tensorboard --logdir ")


KILLED = """
import os, pathlib, random, sys, time
from fedjob.results.trackers.follower import Follower, RunFolder, Target

follower = Follower(RunFolder(pathlib.Path(sys.argv[1])), Target(*sys.argv[2:]))
follower.start()
while follower.progress.added < 900 and follower.is_alive():
    time.sleep(0.001)
time.sleep(random.uniform(0, 0.03))
os.killpg(0, 9)
"""


@pytest.mark.nightly
def test_kills_in_the_middle_of_a_copy_leave_every_value_once(tracker: Tracker, tmp_path: Path) -> None:
    values = (LoggedValue("ab"[i % 2], i // 2000, i // 2, "k", i, NOW + i / 1e4, "p") for i in range(8000))
    run = write_run(tmp_path / "job-01", *(scored(number, number) for number in range(4)), *values)
    for _ in range(2):
        killed = subprocess.run([sys.executable, "-c", KILLED, run, *astuple(tracker.target)], process_group=0)
        assert killed.returncode == -signal.SIGKILL
    assert tracker.add(run).added
    [runs] = tracker.read()
    assert_as_in_the_report(runs, run)


@pytest.mark.full
def test_a_million_values_of_a_hundred_sites_take_little_memory(tmp_path: Path) -> None:
    sites, run = [f"site-{number}" for number in range(100)], tmp_path / "run"
    for number in range(20):
        steps = range(500 * number, 500 * number + 500)
        values = (LoggedValue(site, number, step, "k", step, NOW + step, "p") for step in steps for site in sites)
        write_run(run, scored(number, 1, sites=sites), *values, sites=[{"name": site} for site in sites])
    code = "import atexit; atexit.register(lambda: print(open('/proc/self/status').read())); import fedjob.cli.main as m; m.main()"
    said = subprocess.check_output(
        [sys.executable, "-c", code, "track", run, "--tensorboard", tmp_path / "events"], text=True
    )
    assert "TensorBoard: 1,006,080 values" in said
    assert int(said.partition("VmHWM:")[2].split()[0]) < 200 << 10


ANY_WORKFLOW = """
import numpy as np
import fedjob

own = {"w": np.zeros(4, np.float32)}
if os.environ.get("STATISTICS"):
    fedjob.init()
    fedjob.send_statistics({"x": np.arange(200.0).repeat(1 if fedjob.get_site_name() == "a" else 2)})
else:
    fedjob.init(own)
    while fedjob.is_running():
        fedjob.receive(into=own)
        own["w"] += 1
        fedjob.log("loss", 1)
        fedjob.send(fedjob.FLModel(params=None if fedjob.is_evaluate() else own, metrics={"accuracy": 0.5}))
"""


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("workflow", "curve"),
    [
        ({"type": "CrossSiteEvaluation"}, "cross_site/b/accuracy"),
        ({"type": "FedBuff", "quorum": 1}, "fedjob/staleness"),
        ({"type": "Gossip", "options": {"evaluate": True, "neighbors": 1}}, "accuracy"),
        ({"type": "Custom", "file": "worst_first.py", "customOptions": {"sites": 1}}, "accuracy"),
    ],
)
def test_each_kind_of_workflow_has_its_curves(new_job: Callable[..., Any], workflow: Any, curve: str) -> None:
    job = new_job(ANY_WORKFLOW, "ab", workflow={"rounds": 2, **workflow})
    shutil.copy(Path(__file__).parents[2] / "examples/workflows/worst_first.py", job.folder)
    run = job.run().folder
    Tracker(Target("TensorBoard", str(job / "events")), list).add(run)
    [runs] = in_tensorboard(job / "events")
    assert_as_in_the_report(runs, run)
    assert any(curve in runs[site].curves for site in "ab")


@pytest.mark.nightly
def test_statistics_that_a_resume_computes_again_get_new_runs(new_job: Callable[..., Any]) -> None:
    workflow = {"type": "Statistics", "rounds": 2, "options": {"features": [{"name": "x"}]}}
    trainer = {"command": ["python", "train.py"], "env": [{"name": "STATISTICS", "value": "1"}]}
    job = new_job(ANY_WORKFLOW, "ab", workflow=workflow, trainer=trainer, tracking=[{"type": "TensorBoard"}])
    job.run()
    jobs = in_tensorboard(job.run("--resume", "--set", "workflow.options.bins=5").folder / "tensorboard")
    assert [(runs[""].state, runs[""].curves["statistics/x/mean"][-1]) for runs in jobs] == [
        ("Complete", (2, 99.5))
    ] * 2


@pytest.mark.sample(2)
@pytest.mark.parametrize("rounds", [0, 2])
def test_external_results_and_what_the_scores_rest_on_arrive_once(
    tracker: Tracker, tmp_path: Path, rounds: int
) -> None:
    names = ["auc", "weiblich/größe ≥ 2", "fedjob/external/auc", *(f"dice_organ{number}" for number in range(300))]
    metrics = dict.fromkeys(names, 0.5) | {"loss": math.inf}
    table = (ScoreRow("Binary", rows=600, sites=2, figures={"auc": Figure(0.5)}),)
    final = RoundRecord(rounds, "Evaluate", metrics=metrics, details=Details(metrics=metrics, scores=table), time=NOW)
    status = {
        "progress": RoundProgress(completed_rounds=rounds, total_rounds=rounds),
        "external": (ExternalScore("b", metrics=metrics | {"auc": 0.25}, scores=table),),
        "bases": dict(list(find_bases(final, {}).items())[:32]) if rounds else {},
    }
    run = write_run(tmp_path / "run", *([final] if rounds else []), status=status)
    tracker.add(run)
    tracker.add(run)

    [runs] = tracker.read()
    assert ("final model" if rounds else "initial model") in runs[""].text
    assert ("pooled over 600 rows of 2 sites" in runs[""].text) == bool(rounds)
    for name in ("", "b"):
        if tracker.target.type == "WandB":  # in the summary
            assert all(f'"fedjob/{key}"' in runs[name].text for key in ("external/dice_organ299", "external_rows/auc"))
            continue
        curves = runs[name].curves
        assert curves["fedjob/external/auc"] == [(rounds + 1, 0.25)]
        assert curves["fedjob/external_rows/auc"] == [(rounds + 1, 600)]
        assert [len(points) for key, points in curves.items() if key.startswith("fedjob/external/")] == [1] * 304
