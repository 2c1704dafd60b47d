"""Simulation: the job of examples/mnist with many sites, in `fedjob run --sites` and in Flower's simulation on Ray."""

from __future__ import annotations

import contextlib
import functools
import hashlib
import importlib.metadata
import json
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from itertools import pairwise
from pathlib import Path
from typing import Any

import ours
from figure import Figure, Settings, mib
from folders import ROOT, emptied
from footprint import sampled
from marks import VARIABLE, Marks, marks
from peers import START_SECONDS, flower
from peers.environment import environment, versions
from processes import MeasureError, await_listener, contained, isolated, start, succeed, tail

GOAL_SHARE = 0.9  # of the time of Flower's faster configuration
MOST_DISAGREEMENT = 0.02  # of accuracies: the frameworks round their sums differently, and training amplifies that
OUR_OPTIONS: dict[str, list[str]] = {"fedjob": [], "fedjob-in-process": ["--debug"]}
FLOWER_OPTIONS = {"flower": "", "flower-tuned": "client-resources-num-cpus=1"}
_SHARED = ("torch", "numpy", "mlxtend")  # the same versions in both environments
_SOURCES = (ROOT / "examples/mnist/net.py", ROOT / "examples/mnist/data.py", ours.SCRIPTS / "telling.py")
# The first match counts. Ray's commands name those that they start, and a fork has the command of its parent.
_OUR_ROLES = {
    "site-": "sites", "fork_server": "fork server", "fedjob.server": "server", "with_fedjob.py": "sites",
    "fedjob.local.debug": "sites and server", "bin/fedjob run": "command",
}  # fmt: skip
_FLOWER_ROLES = {
    "ray::ClientApp": "sites", "ray::": "Ray", "/ray/": "Ray", "flwr-simulation\n": "server", "flower-super": "SuperLink",
    "bin/flwr run": "command",
}  # fmt: skip
_PORT = 39091  # where `flwr run` looks for the local SuperLink
_SECONDS = 1800.0


@dataclass(frozen=True)
class Simulator:
    """How to run the job. model: the file of the final model. roles: of processes, by a part of their command."""

    command: list[str | Path]
    model: Path
    roles: dict[str, str]
    variables: dict[str, str] = field(default_factory=dict)

    def role_of(self, command: str) -> str:
        return next((role for part, role in self.roles.items() if part in command), "other")


Prepare = Callable[[Path, int, int], Simulator]  # from a folder and the numbers of sites and rounds


def measure(settings: Settings) -> Figure:
    """Run the job twice in fedjob, then twice in Flower. Without Flower among the peers, the goal is not met."""
    venv = install() if "flower" in settings.peers else None
    with tempfile.TemporaryDirectory() as temporary:  # Ray's sockets need a short path
        simulators: dict[str, Prepare] = {name: functools.partial(_fedjob, each) for name, each in OUR_OPTIONS.items()}
        if venv:
            simulators |= {n: functools.partial(_flower, venv, each, temporary) for n, each in FLOWER_OPTIONS.items()}
            for name in ("fedjob", "flower"):  # a warm-up compiles the modules and fills the page cache
                _run(simulators[name], name, replace(settings, simulated_sites=3, simulated_rounds=1))
        runs = {name: _run(prepare, name, settings) for name, prepare in simulators.items()}
    if len({runs[name]["model_sha256"] for name in OUR_OPTIONS}) > 1:
        raise MeasureError("the job has trained another model with --debug than without it")
    return Figure(
        title=f"MNIST, {settings.simulated_sites} simulated sites, {settings.simulated_rounds} rounds",
        value=runs["fedjob"]["seconds"],
        unit="s",
        goal=f"≤ {GOAL_SHARE:g} × Flower, also tuned; accuracies within {MOST_DISAGREEMENT:g}",
        met=meets_goal(runs),
        peers={name: run["seconds"] for name, run in runs.items() if name in FLOWER_OPTIONS},
        detail={
            "sites": settings.simulated_sites,
            "rounds": settings.simulated_rounds,
            "versions": versions(venv, "flwr", "ray", *_SHARED) if venv else {},
            "runs": runs,
        },
    )


def meets_goal(runs: dict[str, dict[str, Any]]) -> bool:
    """Whether fedjob is fast enough against each run of Flower, and all final models are equally accurate."""
    accuracies = [run["accuracy"] for run in runs.values()]
    peers = [run["seconds"] for name, run in runs.items() if name in FLOWER_OPTIONS]
    agree = max(accuracies) - min(accuracies) <= MOST_DISAGREEMENT
    return agree and runs["fedjob"]["seconds"] <= GOAL_SHARE * min(peers, default=0.0)


def install() -> Path:
    """Return the environment of Flower's simulation."""
    same = [f"{name}=={importlib.metadata.version(name)}" for name in _SHARED]
    return environment("flwr", flower.VERSION, *same, unbound=("certifi",), extra="simulation")


def _fedjob(options: list[str], folder: Path, sites: int, rounds: int) -> Simulator:
    # Flower runs no final evaluation, and the script would train in it as in a further round.
    workflow = {"type": "FedAvg", "rounds": rounds, "options": {"evaluate": False}}
    spec = {"workflow": workflow, "trainer": {"command": ["python", "with_fedjob.py"]}}
    job = {"apiVersion": "fedjob.dev/v1alpha1", "kind": "FederatedJob", "metadata": {"name": ours.NAME}, "spec": spec}
    (folder / "app/job.json").write_text(json.dumps(job), encoding="utf-8")
    command: list[str | Path] = [ours.COMMAND, "run", "job.json", "--sites", str(sites), "--runs", folder / "runs"]
    return Simulator([*command, *options], folder / f"runs/{ours.NAME}-01/model.safetensors", _OUR_ROLES)


def _flower(venv: Path, options: str, temporary: str, folder: Path, sites: int, rounds: int) -> Simulator:
    """Start the SuperLink as a first `flwr run` does. It stays for later runs, so its start does not count."""
    variables = {
        **flower.QUIET,
        "FLWR_DISABLE_RUNTIME_DEPENDENCY_INSTALLATION": "1",
        "FLWR_HOME": str(folder),
        "HOME": str(folder),
        "PATH": f"{venv / 'bin'}:{os.environ['PATH']}",
        "RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER": "0",  # 127.0.0.1, instead of the address that leads to the internet
        "RAY_TMPDIR": temporary,
        "RAY_USAGE_STATS_ENABLED": "0",
        VARIABLE: str(folder / "marks"),
    }
    # Without this file, Ray asks the metadata services of three clouds where it runs, even with its statistics off.
    (folder / "ray_bootstrap_config.yaml").write_text("{}", encoding="utf-8")
    serve: list[str | Path] = [
        venv / "bin/flower-superlink", "--insecure", "--simulation", "--host", "127.0.0.1", "--port", str(_PORT),
        "--control-api-address", "127.0.0.1:39093", "--database", folder / "state.db",
    ]  # fmt: skip
    if (wrapped := isolated(serve, ())) == serve:
        raise MeasureError("no network namespace to keep Ray from other hosts; install `ip`, allow `unshare -rn`")
    log, model = folder / "superlink.log", folder / "model.pt"
    superlink = start(wrapped, log, cwd=folder, env=variables)
    await_listener(_PORT, superlink, log, START_SECONDS)
    command: list[str | Path] = [
        "nsenter", f"--target={superlink.pid}", "--user", "--net", "--preserve-credentials",
        venv / "bin/flwr", "run", ".", "--stream", "--federation-config", f"num-supernodes={sites} {options}".strip(),
        "--run-config", f'sites={sites} rounds={rounds} output="{model}"',
    ]  # fmt: skip
    return Simulator(command, model, _FLOWER_ROLES, variables)


def _run(prepare: Prepare, name: str, settings: Settings) -> dict[str, Any]:
    """Run the job once, and return its figures. Raises MeasureError, also if a site misses a round."""
    sites, rounds = settings.simulated_sites, settings.simulated_rounds
    folder = emptied(settings.folder / f"simulation-{name}")
    app, log = shutil.copytree(Path(__file__).parent / "simulated", folder / "app"), folder / "run.log"
    for source in _SOURCES:
        shutil.copy(source, app)
    with contained(), marks(folder) as seen, contextlib.ExitStack() as stack:
        simulator = prepare(folder, sites, rounds)
        footprint = stack.enter_context(sampled(simulator.role_of))
        began = time.monotonic()
        process = start(simulator.command, log, cwd=app, env={**simulator.variables, VARIABLE: str(seen.path)})
        seen.until(lambda m: 2 * m.counts["trained", rounds - 1] >= sites, process, log, _SECONDS)
        footprint.sample_now.set()  # memory grows with the rounds
        seen.until(lambda m: m.counts["trained", rounds - 1] >= sites, process, log, _SECONDS)
        ended = _appearance(simulator.model, process, log)
        succeed(process, log, _SECONDS)
        exited = time.monotonic()
    if (trained := len(seen.of("trained"))) != sites * rounds:
        raise MeasureError(f"{name}: sites trained {trained} times, expected {sites} x {rounds}:\n{tail(log)}")
    first, *later = _round_seconds(seen, began, ended)
    return {
        "seconds": round(ended - began, 2),
        "exit_seconds": round(exited - began, 2),
        "first_round_seconds": round(first, 2),
        "later_round_seconds": round(statistics.median(later or [first]), 2),
        "cpu_seconds": {role: round(seconds, 1) for role, seconds in footprint.cpu().items()},
        "peak_mib": {role: mib(size) for role, size in footprint.peak.most_common()},
        "task_cpu_seconds": {event: round(sum(m.value for m in seen.of(event)), 1) for event in ("loaded", "trained")},
        "dataset_loads": len(seen.of("loaded")),
        "sampling": {"memory_samples": footprint.samples, "cpu_seconds": round(footprint.cost_seconds, 2)},
        "accuracy": _accuracy(simulator.model, app),
        "model_sha256": hashlib.sha256(simulator.model.read_bytes()).hexdigest(),
    }


def _appearance(file: Path, process: subprocess.Popen[bytes], log: Path) -> float:
    """Return when a file appears, in seconds of CLOCK_MONOTONIC."""
    until = time.monotonic() + _SECONDS
    while not file.exists():
        if (process.poll() is not None and not file.exists()) or time.monotonic() > until:
            raise MeasureError(f"the job has not written {file}:\n{tail(log)}")
        time.sleep(0.01)
    return time.monotonic()


def _round_seconds(seen: Marks, began: float, ended: float) -> list[float]:
    """Return the time of each round. It ends when the first site has the next model; the first includes the start."""
    starts = {mark.round: mark.seconds for mark in reversed(seen.of("received")) if mark.round}
    return [end - begin for begin, end in pairwise([began, *sorted(starts.values()), ended])]


def _accuracy(model: Path, app: Path) -> float:
    log = app.parent / "score.log"
    succeed(start([sys.executable, "score.py", model], log, cwd=app, env={}), log, _SECONDS)
    return float(tail(log, 1))
