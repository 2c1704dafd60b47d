"""Profile of a round with a large model: phases, CPU time by process, and CPU time by function.

The phases come from history.jsonl and the CPU times from /proc. If perf is installed, it samples the
functions of all processes, including the kernel's.
"""

from __future__ import annotations

import contextlib
import os
import re
import select
import shutil
import signal
import statistics
import subprocess
from collections import Counter, defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import ours
from figure import Figure, Settings, size_text
from large_round import CLIENTS, cpu_per_round, described
from processes import MeasureError, start, tail

PERF = shutil.which("perf")
_RATE = 499  # samples per second
_SHOWN = 16
_BEGIN_SECONDS, _END_SECONDS = 15.0, 60.0


def measure(settings: Settings) -> Figure:
    """Run one job at full speed for the times and one under perf for the functions."""
    plain = ours.run(settings.folder / "profile", ours.large(settings.model, CLIENTS, settings.model_rounds))
    seconds = statistics.median(plain.marks.intervals())
    busy = sum(sum(each.values()) for each in cpu_per_round(plain).values())
    return Figure(
        title=f"profile of a round, {size_text(settings.model)} model, {CLIENTS} clients",
        value=round(seconds, 3),
        unit="s",
        goal="",
        met=True,
        detail={
            **described(plain),
            "cpu_seconds_of_all_per_round": round(busy, 2),
            "cores_busy": round(busy / seconds, 2),
            "site_seconds": _site_seconds(plain),
            "shares": _shares_or_why(settings),
        },
    )


def _site_seconds(run: ours.OurRun) -> dict[str, float]:
    """Return the median seconds of a site for each step of a round."""
    steps = {"receive": ("receiving", "received"), "train": ("received", "sending"), "send": ("sending", "sent")}
    found = {name: statistics.median(run.marks.between(*ends)) for name, ends in steps.items()}
    found["wait for the next round"] = statistics.median(run.marks.intervals()) - sum(found.values())
    return {name: round(seconds, 3) for name, seconds in found.items()}


def _shares_or_why(settings: Settings) -> dict[str, Any]:
    """Return the shares, or the reason in `missing` if perf is not installed or not permitted."""
    if PERF is None:
        return {"missing": "perf is not installed"}
    try:
        return _shares(settings, PERF)
    except MeasureError as e:
        return {"missing": str(e)}


def _shares(settings: Settings, perf: str) -> dict[str, Any]:
    """Return the percentage of CPU samples by function and by library, for the server and the clients."""
    job = ours.large(settings.model, CLIENTS, settings.model_rounds)
    with ours.running(settings.folder / "profile-shares", job) as run:
        run.until("received", 0)  # the first round includes startup and the initial model
        run.usage.look()
        with _recorded(perf, run.log.parent, [pid for pid, role in run.usage.roles.items() if role]) as data:
            run.until("received", job.work.rounds - 1)
        ours.finished(run)
    lines = _output(perf, "script", "--input", str(data), "--fields", "pid,ip,sym,dso")
    return _summary(lines, {pid: role.partition("/")[0] for pid, role in run.usage.roles.items()})


@contextlib.contextmanager
def _recorded(perf: str, folder: Path, pids: list[int]) -> Iterator[Path]:
    """Record these processes with perf inside the block. Raises MeasureError if perf cannot attach."""
    data, log = folder / "perf.data", folder / "perf.log"
    control, ready = folder / "perf.control", folder / "perf.ready"
    os.mkfifo(control)
    os.mkfifo(ready)
    command: list[str | Path] = [perf, "record", "--event", "cpu-clock", "--freq", str(_RATE), "--output", data]
    waiting = ["--delay=-1", f"--control=fifo:{control},{ready}", "--pid", ",".join(map(str, pids))]
    recorder = start([*command, *waiting], log, cwd=folder, env={})
    with os.fdopen(os.open(control, os.O_RDWR), "wb", 0) as tell, os.fdopen(os.open(ready, os.O_RDWR), "rb", 0) as hear:
        tell.write(b"enable\n")
        if not select.select([hear], [], [], _BEGIN_SECONDS)[0]:
            raise MeasureError(f"perf did not start:\n{tail(log)}")
        try:
            yield data
        finally:
            recorder.send_signal(signal.SIGINT)
            recorder.wait(_END_SECONDS)


def _output(*command: str) -> list[str]:
    done = subprocess.run(command, capture_output=True, text=True, timeout=_END_SECONDS, check=False, encoding="utf-8")
    if done.returncode != 0:
        raise MeasureError(f"{' '.join(command[:2])} exited with code {done.returncode}: {done.stderr[-500:]}")
    return done.stdout.splitlines()


def _summary(lines: list[str], roles: dict[int, str]) -> dict[str, Any]:
    """Count the samples of `perf script`, whose lines are `PID ADDRESS FUNCTION (LIBRARY)`."""
    functions: dict[str, Counter[str]] = defaultdict(Counter)
    libraries: dict[str, Counter[str]] = defaultdict(Counter)
    for line in lines:
        if found := re.fullmatch(r"\s*(\d+)\s+[0-9a-f]+ (.+) \((.+)\)", line):
            role, library = roles.get(int(found[1]), ""), _library(found[3])
            functions[role][f"{found[2]} ({library})"] += 1
            libraries[role][library] += 1
    return {
        role: {
            "samples": libraries[role].total(),
            "libraries": _percent(libraries[role]),
            "functions": _percent(functions[role]),
        }
        for role in ("server", "client")
        if role in libraries
    }


def _library(place: str) -> str:
    """Return the name of a library without its version, or "kernel"."""
    return "kernel" if place.startswith("[") else Path(place).name.partition(".")[0]


def _percent(counts: Counter[str]) -> dict[str, float]:
    return {name: round(100 * n / counts.total(), 1) for name, n in counts.most_common(_SHOWN)}
