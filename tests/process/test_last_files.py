"""Failures that must not change a job's result: a full disk, a closed stdout, a crash that looks like a conclusion."""

from __future__ import annotations

import queue
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import replace
from io import StringIO
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
from rich.console import Console

from fedjob.api import config
from fedjob.api.endings import Exit
from fedjob.api.result import JobResult
from fedjob.local import supervisor
from fedjob.local.child import SERVER
from fedjob.local.run import Run
from fedjob.results.views.live import watch
from fedjob.server.state.job_record import JobRecord
from fedjob.telemetry.records import STATUS_FILE, Progress, Status, write_status

if TYPE_CHECKING:
    from conftest import Hosted, Job

# When the job has ended, folders occupy the names of the files for users, so that they cannot be written.
SCRIPT = """
import os
from pathlib import Path
import numpy as np
import fedjob

fedjob.init({"w": np.zeros(4, np.float32)})
while fedjob.is_running():
    fedjob.send(fedjob.FLModel(params=dict(w=fedjob.receive().params["w"] + 1)))
run = Path(os.environ["RUN"])
for name in ("status.json", "report.html"):
    (run / name).unlink(missing_ok=True)
    (run / name).mkdir()
"""


def conclude(run: Run, end: JobResult) -> None:
    """Write the job's result, as the server does before any site learns of it."""
    JobRecord(run.folder / "state", 1).conclude(end, run.job.model_dump_json())


def without_server(host: Callable[..., Hosted]) -> Run:
    """Return a run whose server has just died."""
    hosted = host("a", workflow={"rounds": 1})
    hosted.popen.kill()
    hosted.wait()
    return hosted.run


def test_a_job_completes_although_its_last_files_and_output_cannot_be_written(
    new_job: Callable[..., Job],
) -> None:
    job = new_job(SCRIPT, "a", workflow={"rounds": 1})
    document = job.document()
    folder = job / "runs" / "job-01"
    document["spec"]["trainer"]["env"] = [{"name": "RUN", "value": str(folder)}]
    job.write(document)
    command = [sys.executable, "-m", "fedjob.cli.main", "run", "job.yaml"]
    with Path("/dev/full").open("wb") as full:
        done = subprocess.run(
            command, cwd=job.folder, stdin=subprocess.DEVNULL, stdout=full, stderr=subprocess.PIPE, text=True,
            timeout=60, check=False,
        )  # fmt: skip
    assert done.returncode == 0, done.stderr
    assert "Traceback" not in done.stderr
    assert [line.partition(":")[0] for line in done.stderr.splitlines()] == [
        "running job in runs/job-01", "stdout", "could not write report.html",
    ]  # fmt: skip
    assert (folder / "model.safetensors").exists()


def test_a_server_that_cannot_start_with_a_valid_configuration_exits_with_70(
    host: Callable[..., Hosted], tmp_path: Path
) -> None:
    """An uncaught exception ends Python with 1, which would mean that the job has failed."""
    run = host("a", workflow={"rounds": 1})
    path = run.run.keys / "server.json"
    (tmp_path / "file").touch()
    config.write(path, config.read_server(path).model_copy(update={"run": tmp_path / "file" / "run"}))
    done = subprocess.run(
        [sys.executable, "-m", "fedjob.server", str(path)], capture_output=True, timeout=60, check=False
    )
    assert done.returncode == 70, done.stderr.decode()


def test_the_servers_exit_code_ends_the_job_only_with_a_conclusion_on_disk(
    host: Callable[..., Hosted],
) -> None:
    run = without_server(host)
    server = run.processes[SERVER]
    exits: queue.SimpleQueue[Any] = queue.SimpleQueue()
    for code in (0, 1):
        assert supervisor._server_ended(run, exits, server, code) is None
        assert server.due is not None
        server.due = None
    conclude(run, JobResult("Failed", "QuorumNotMet"))
    assert supervisor._server_ended(run, exits, server, 1) == 1
    assert server.due is None


def test_a_server_that_rejects_its_configuration_says_why(host: Callable[..., Hosted]) -> None:
    run = without_server(host)
    (run.folder / "logs" / "server.log").write_text("ConfigError: server.json: not a configuration\n")
    server = run.processes[SERVER]
    assert supervisor._server_ended(run, queue.SimpleQueue(), server, 2) == 2
    status = run.status()
    assert status is not None
    assert (status.state, status.message) == (
        "Failed", "ConfigError: server.json: not a configuration; see logs/server.log",
    )  # fmt: skip


def test_the_end_is_not_shown_before_the_servers_last_status(host: Callable[..., Hosted]) -> None:
    """The conclusion is on disk before the status has the last rounds: a view that ended then would miss them."""
    run = without_server(host)
    status = replace(run.first_status(), state="Running", updated_at=1.0)
    write_status(run.folder / STATUS_FILE, status)
    conclude(run, JobResult("Complete", "RoundsCompleted"))
    console = Console(file=StringIO(), width=80)
    looks = 0

    def latest() -> Status | None:
        nonlocal looks
        looks += 1
        if looks == 2:
            progress = Progress(0, 1, 1)
            sites = tuple(replace(site, state="Refused", message="BadWeight: 0") for site in status.sites)
            last = replace(status, state="Complete", reason="RoundsCompleted", progress=progress, sites=sites)
            write_status(run.folder / STATUS_FILE, last)
        return run.status()

    watch(latest, threading.Event(), console)
    told = console.file.getvalue().splitlines()  # type: ignore[attr-defined]
    assert told[1].endswith("refused: BadWeight: 0")
    assert told[2].startswith("round 1/1")
    assert told[3].startswith("job ")
    assert told[3].endswith("complete  RoundsCompleted")


def test_a_conclusion_missing_from_the_status_is_shown_once_the_server_has_ended(host: Callable[..., Hosted]) -> None:
    run = without_server(host)
    write_status(run.folder / STATUS_FILE, replace(run.first_status(), state="Running"))
    conclude(run, JobResult("Failed", "QuorumNotMet"))
    run.over = True
    status = run.status()
    assert status is not None
    assert (status.state, status.reason) == ("Failed", "QuorumNotMet")


def test_a_site_is_absent_while_the_runner_sends_its_final_notice(host: Callable[..., Hosted]) -> None:
    run = without_server(host)
    site = replace(run.first_status().sites[0], state="Waiting")
    write_status(run.folder / STATUS_FILE, replace(run.first_status(), state="Starting", sites=(site,)))
    assert [each.state for each in run.status().sites] == ["Waiting"]  # type: ignore[union-attr]
    run.processes["a"].final = True
    assert [each.state for each in run.status().sites] == ["Absent"]  # type: ignore[union-attr]


def test_the_error_of_a_missing_script_has_a_next_step(host: Callable[..., Hosted]) -> None:
    run = without_server(host)
    site = run.processes["a"]
    site.said = 0
    (run.folder / "logs" / "a.log").write_text("python: can't open file '/x/../train.py': [Errno 2] No such file\n")
    assert "; each site runs in its own copy of the job file's folder; " in str(supervisor._how(run, site, 2))
    (run.folder / "logs" / "a.log").write_text("ValueError: 1\n")
    assert supervisor._how(run, site, 1) == Exit(1, "ValueError: 1")


WAITING = """
import time
from pathlib import Path
import numpy as np
import fedjob

fedjob.init({"w": np.zeros(4, np.float32)})
while fedjob.is_running():
    model = fedjob.receive()
    while Path("hold").exists():
        time.sleep(0.005)
    fedjob.send(fedjob.FLModel(params=dict(w=model.params["w"] + 1)))
"""


@pytest.fixture
def small_disk(new_job: Callable[..., Job]) -> Iterator[Job]:
    """A job whose runs are on a small disk."""
    job = new_job(WAITING, "a", workflow={"rounds": 2})
    (job / "runs").mkdir()
    made = subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1M", "tmpfs", job / "runs"], capture_output=True)
    if made.returncode != 0:
        pytest.skip(f"a small disk needs the right to mount one: {made.stderr.decode().strip()}")
    yield job
    subprocess.run(["umount", "--lazy", job / "runs"], check=True)


@pytest.mark.nightly
def test_a_full_disk_is_reported_once(small_disk: Job, until: Callable[..., Any]) -> None:
    job = small_disk
    (job / "hold").touch()
    run = job.start()
    until(lambda: run.site("a").get("state") == "Training")
    ballast = job / "runs" / "ballast"
    with ballast.open("wb", buffering=0) as file, suppress(OSError):
        while file.write(bytes(512)):
            pass
    until(lambda: "No space left on device" in job.output)
    ballast.unlink()
    until(lambda: "disk space available again" in job.output)
    (job / "hold").unlink()
    assert run.wait() == 0, run.story()
    assert job.output.count("No space left on device; the job waits for disk space") == 1


def test_a_failed_write_of_the_status_is_logged_once_and_retried(
    host: Callable[..., Hosted], until: Callable[..., Any]
) -> None:
    hosted = host("a", prepare=lambda run: (run.folder / STATUS_FILE).mkdir(), workflow={"rounds": 1})
    until(lambda: "cannot write the status: " in hosted.log("server"))
    hosted.puppet("a")
    until(lambda: "site a connected" in hosted.log("server"))
    (hosted.folder / STATUS_FILE).rmdir()
    until(lambda: "the status can be written again" in hosted.log("server"))
    assert hosted.log("server").count("cannot write the status: ") == 1
    assert hosted.site("a")
