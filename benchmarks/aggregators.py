"""A crowd of sites at a single server, and at aggregators."""

from __future__ import annotations

import statistics
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import uncapped
from figure import Figure, Settings, mib, size_text
from folders import emptied, lightened
from ours import SCRIPTS
from processes import MeasureError, await_port, contained, start, tail
from usage import watched

from fedjob import api, jobfile
from fedjob.local import processes
from fedjob.local.run import Run
from fedjob.telemetry.records import HISTORY_FILE, read_history

_ROUNDS = 3  # the first waits for connections, and is not measured
_SITES_PER_PROCESS = 125
_PATIENCE_SECONDS = 180.0


def measure(settings: Settings) -> Figure:
    """Run each crowd without and with aggregators. The figure is of the first."""
    uncapped.lift()
    runs = [
        _run(settings.folder / "aggregators", *crowd, count)
        for crowd in settings.crowds
        for count in (0, settings.aggregators)
    ]
    size, sites = settings.crowds[0]
    title = f"round of {sites} sites at {settings.aggregators} aggregators, {size_text(size)} model"
    return Figure(title, runs[1]["round_seconds"], "s", goal="", met=True, detail={"runs": runs})


def _run(folder: Path, size: int, sites: int, aggregators: int) -> dict[str, Any]:
    run = Run(_job(sites, aggregators), emptied(folder) / "run", folder, {})
    with processes.prepared(run, resume=False), contained(), watched(_role, 0.1) as usage:
        server = _start(run, size)
        begin, end = _reached(run, server, 1), _reached(run, server, _ROUNDS)
    rounds = read_history(run.folder / HISTORY_FILE)[1:]
    lightened(folder)
    roles = ("server", "aggregator", "client")
    return {
        "sites": sites,
        "model": size_text(size),
        "aggregators": aggregators,
        "round_seconds": round(statistics.mean(each.seconds for each in rounds), 3),
        "cpu_seconds_per_round": {role: round(sum(usage.cpu(role, begin, end)) / len(rounds), 2) for role in roles},
        "peak_anonymous_mib": {role: mib(usage.peak(role)) for role in roles},
    }


def _job(sites: int, aggregators: int) -> api.FederatedJob:
    spec = {
        "workflow": {"rounds": _ROUNDS, "quorum": sites},
        "trainer": {"files": {"train.py": ""}},  # crowd.py plays the sites
        "sites": [{"name": f"site-{number:04d}"} for number in range(sites)],
        "server": {"aggregators": aggregators},
    }
    return jobfile.validate(
        {"apiVersion": api.API_VERSION, "kind": api.KIND, "metadata": {"name": "crowd"}, "spec": spec}
    )


def _start(run: Run, size: int) -> subprocess.Popen[bytes]:
    """Start the server and the aggregators as `fedjob run` would, then the sites; return the server."""
    logs = run.folder / "logs"
    server, *_ = (
        start([sys.executable, uncapped.__file__, *p.command[2:]], logs / f"{p.name}.log", cwd=logs, env=p.environment)
        for p in run.processes.values()
        if p.serves
    )
    for port in (run.port, *(int(address.rpartition(":")[2]) for address in run.aggregators)):
        await_port(port, server, logs / "server.log", _PATIENCE_SECONDS)
    configs = [run.keys / f"{site.name}.json" for site in run.job.spec.sites]
    for at in range(0, len(configs), _SITES_PER_PROCESS):
        own = configs[at : at + _SITES_PER_PROCESS]
        start([sys.executable, SCRIPTS / "crowd.py", str(size), *own], logs / f"crowd-{at}.log", cwd=logs, env={})
    return server


def _reached(run: Run, server: subprocess.Popen[bytes], rounds: int) -> float:
    """Wait until the history has this many rounds; return the time. Raises MeasureError."""
    history, until = run.folder / HISTORY_FILE, time.monotonic() + _PATIENCE_SECONDS
    while not history.exists() or history.read_bytes().count(b"\n") < rounds:
        if server.poll() or time.monotonic() > until:
            raise MeasureError(f"round {rounds} was not completed:\n{tail(run.folder / 'logs' / 'server.log')}")
        time.sleep(0.05)
    return time.monotonic()


def _role(command: str, _: dict[str, str]) -> str:
    marks = {"fedjob.server.aggregators": "aggregator", "fedjob.server": "server", "crowd.py": "client"}
    return next((role for mark, role in marks.items() if mark in command), "")
