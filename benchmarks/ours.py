"""Runs of fedjob through its public command, `fedjob run job.json`."""

from __future__ import annotations

import contextlib
import functools
import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import numpy as np
from figure import GIB, WARM_UP_ROUNDS, Settings
from folders import emptied, lightened
from marks import GO_VARIABLE, VARIABLE, Marks, marks
from peers import ROUND_SECONDS, START_SECONDS, Work
from processes import MeasureError, contained, start, succeed, tail
from safetensors.numpy import save_file
from usage import Usage, available_memory, watched

COMMAND = Path(sys.executable).with_name("fedjob")
SCRIPTS = Path(__file__).parent / "job"
NAME = "benchmark"
_INITIAL = "initial.safetensors"
_PROBE = Path(__file__).parent / "probe"
_IMPORTS = "imports"
_SECONDS_PER_GIB = 60.0  # timeout of a round
_OVERHEAD_BYTES = 150 << 20  # memory of a client besides its model


@dataclass(frozen=True)
class Job:
    """A job. script, arguments: a script of benchmarks/job. variables: its environment variables. workflow: its type."""

    work: Work
    script: str
    arguments: tuple[str, ...]
    variables: dict[str, str] = field(default_factory=dict)
    sample_seconds: float = 0.05
    workflow: str = "FedAvg"
    exchange: dict[str, Any] = field(default_factory=dict)
    options: dict[str, Any] = field(default_factory=dict)  # of the workflow
    closing: dict[str, Any] = field(default_factory=dict)  # the workflow's fields for when a round closes
    privacy: dict[str, Any] = field(default_factory=dict)
    model: dict[str, Any] = field(default_factory=dict)  # further fields of spec.model
    offered: bool = True  # whether the first site uploads the initial model; if not, the server reads a file
    runtime: Path | None = None  # the directory with the package fedjob; None for the installed one


@dataclass(frozen=True)
class Running:
    """A running job. began: when the command was started, in seconds of CLOCK_MONOTONIC."""

    job: Job
    process: subprocess.Popen[bytes]
    log: Path
    began: float
    marks: Marks
    usage: Usage

    def until(self, event: str, number: int, absent: int = 0) -> None:
        """Wait until all sites except `absent` have reported an event of a round.

        Raises MeasureError if the job exits first or times out.
        """
        sites = self.job.work.clients - absent
        self.marks.until(lambda m: m.counts[event, number] >= sites, self.process, self.log, self.job.work.seconds)

    def let_pass(self, seconds: float) -> None:
        """Wait for `seconds`. Raises MeasureError if the job exits meanwhile."""
        with contextlib.suppress(subprocess.TimeoutExpired):
            raise MeasureError(f"the job exited with code {self.process.wait(seconds)}:\n{tail(self.log)}")


@dataclass(frozen=True)
class OurRun:
    """A finished job. history: the lines of history.jsonl."""

    work: Work
    began: float
    marks: Marks
    usage: Usage
    history: list[dict[str, Any]]

    def since_began(self, event: str) -> float:
        """Return the seconds from the start of the command to the first mark of an event."""
        return self.marks.of(event)[0].seconds - self.began

    def round_cpu_seconds(self, *roles: str) -> float:
        """Return the CPU seconds of all processes of some roles for a round after the warm-up."""
        received, sites = self.marks.of("received"), self.work.clients
        begin, end = received[WARM_UP_ROUNDS * sites].seconds, received[-sites].seconds
        used = sum(sum(self.usage.cpu(role, begin, end)) for role in roles)
        return used / (self.work.rounds - 1 - WARM_UP_ROUNDS)

    @property
    def train(self) -> list[dict[str, Any]]:
        """The training rounds of the history."""
        return [line for line in self.history if line["kind"] == "Train"]


def empty(rounds: int, clients: int = 2, hold: int = -1) -> Job:
    """Return a job with a model of 10 KiB and no training."""
    work = Work(clients=clients, rounds=rounds, seconds=START_SECONDS + rounds * ROUND_SECONDS)
    period = 0.05 if clients < 10 else 0.5  # keeps the cost of sampling low
    return Job(work, "empty.py", (str(work.values), str(hold)), sample_seconds=period)


def large(size: int, clients: int, rounds: int, *, library: str = "numpy", tensors: int = 64) -> Job:
    """Return a job with a model of `size` bytes, to which each client adds a random number."""
    seconds = START_SECONDS + rounds * (ROUND_SECONDS + size / GIB * clients * _SECONDS_PER_GIB)
    work = Work(clients, rounds, tensors, size // 4 // tensors, seconds)
    return Job(work, "large.py", (str(work.tensors), str(work.values), library))


def readme_loop(size: int, how: str) -> Job:
    """Return a job whose two clients run the loop of the README with a module of `size` bytes. how: see its script."""
    work = Work(2, 5, 64, size // 4 // 64, START_SECONDS + 5 * (ROUND_SECONDS + 2 * size / GIB * _SECONDS_PER_GIB))
    return Job(work, "readme_loop.py", (str(work.tensors), str(work.values), how))


@contextlib.contextmanager
def running(folder: Path, job: Job) -> Iterator[Running]:
    """Start a job in `folder`, and end all its processes on exit. Raises MeasureError."""
    log = emptied(folder) / "run.log"
    with contained(), marks(folder) as seen, watched(role, job.sample_seconds) as usage:
        file = write(folder, job, seen)
        variables = _select_runtime(folder, job.runtime) if job.runtime else {}
        began = time.monotonic()
        process = start([COMMAND, "run", file, "--runs", folder / "runs"], log, cwd=folder, env=variables)
        yield Running(job, process, log, began, seen, usage)
    if job.runtime:
        _check_runtime(folder, job.runtime, usage)


def _select_runtime(folder: Path, runtime: Path) -> dict[str, str]:
    """Return the variables with which a job's processes import fedjob from `runtime`, and report what they import."""
    return {"PYTHONPATH": f"{runtime}{os.pathsep}{_PROBE}", "BENCH_IMPORTS": str(emptied(folder / _IMPORTS))}


def _check_runtime(folder: Path, runtime: Path, usage: Usage) -> None:
    """Raise MeasureError unless the server and the sites have imported fedjob from `runtime`."""
    imported = {int(path.name): path.read_text(encoding="utf-8") for path in (folder / _IMPORTS).iterdir()}
    expected = str(runtime / "fedjob")
    for name in ("server", "client"):
        found = {imported.get(pid, "unknown") for pid in usage.pids(name)}
        if found != {expected}:
            raise MeasureError(f"the {name} imported fedjob from {sorted(found)}, expected {expected}")


def write(folder: Path, job: Job, seen: Marks) -> Path:
    """Write the files of a job that reports to `seen`; return its job file."""
    shutil.copytree(SCRIPTS, folder, dirs_exist_ok=True)
    if not job.offered:
        source = np.random.default_rng(1)
        model = {f"layer{i}": source.random(job.work.values, np.float32) for i in range(job.work.tensors)}
        save_file(model, folder / _INITIAL)
    file, variables = folder / "job.json", {VARIABLE: str(seen.path), GO_VARIABLE: str(seen.go), **job.variables}
    file.write_text(json.dumps(_manifest(job, variables), indent=1), encoding="utf-8")
    return file


def finished(job: Running) -> OurRun:
    """Wait for a job to finish, inside its `running` block. Raises MeasureError if it fails."""
    succeed(job.process, job.log, job.job.work.seconds)
    history = (job.log.parent / "runs" / f"{NAME}-01" / "history.jsonl").read_text(encoding="utf-8")
    lightened(job.log.parent)
    return OurRun(job.job.work, job.began, job.marks, job.usage, [json.loads(line) for line in history.splitlines()])


def run(folder: Path, job: Job) -> OurRun:
    """Run a job to its end. Raises MeasureError."""
    with running(folder, job) as started:
        started.until("sent", job.work.rounds - 1)
        return finished(started)


@functools.cache
def large_run(settings: Settings, size: int, clients: int) -> OurRun:
    """Run a job with a large model, once for all measures that need it. Raises MeasureError."""
    if why := lacking(settings.folder, size, clients):
        raise MeasureError(why)
    return run(settings.folder / f"large-{size >> 20}-mib-{clients}", large(size, clients, settings.grid_rounds))


def lacking(folder: Path, size: int, clients: int) -> str:
    """Return which resources are too scarce for a job of this size; "" if it fits."""
    folder.mkdir(parents=True, exist_ok=True)
    # Each client holds one model. The server stores every update, the round's model, and the next one while
    # writing it.
    needs = {
        "memory": (clients * (int(1.05 * size) + _OVERHEAD_BYTES) + 2 * GIB, available_memory()),
        "disk": ((clients + 3) * size + GIB, shutil.disk_usage(folder).free),
    }
    return "; ".join(
        f"needs {need / GIB:.1f} GiB of {what}, but only {free / GIB:.1f} GiB are free"
        for what, (need, free) in needs.items()
        if need > free
    )


def role(command: str, variables: dict[str, str]) -> str:
    """Return the role of a process of a job; "" for any other."""
    if "subreaper" in command:
        return ""  # a wrapper with the script's environment
    if site := Path(variables.get("FEDJOB_CONFIG", "")).stem:
        return f"client/{site}"
    if "fedjob.server" in command:
        return "server"
    return "runner" if f"{COMMAND} run" in command else ""


def _manifest(job: Job, variables: dict[str, str]) -> dict[str, Any]:
    env = [{"name": name, "value": value} for name, value in variables.items()]
    sites: list[dict[str, Any]] = [{"name": f"site-{i + 1:02d}"} for i in range(job.work.clients)]
    exchange = {"losslessDeltas": "Never", **job.exchange}  # an artificial update would compress too well
    model: dict[str, Any] = {"exchange": exchange, **job.model}
    if job.offered:
        sites[0]["env"] = [{"name": "BENCH_OFFER", "value": "1"}]
    else:
        model["initial"] = {"path": _INITIAL}
    options = {"evaluate": False, **job.options}  # the measures are of rounds
    return {
        "apiVersion": "fedjob.dev/v1alpha1",
        "kind": "FederatedJob",
        "metadata": {"name": NAME},
        "spec": {
            "workflow": {"type": job.workflow, "options": options, "rounds": job.work.rounds, **job.closing},
            "model": model,
            **({"privacy": job.privacy} if job.privacy else {}),
            "trainer": {"command": ["python", job.script, *job.arguments], "env": env},
            "sites": sites,
        },
    }
