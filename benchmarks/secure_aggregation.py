"""Secure aggregation: its arithmetic against Flower's SecAgg+, and the CPU and memory of masked jobs against plain ones."""

from __future__ import annotations

import contextlib
import json
import os
import statistics
import subprocess
import sys
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import ours
from figure import Figure, Settings, mib, size_text, spread
from folders import emptied
from memory import GOAL_SERVER_BYTES
from peers import flower
from processes import MeasureError, contained, next_line

SITES, MEMORY_SITES, PAIRS = 5, 3, 3
GOAL_SPEEDUP, GOAL_ERROR, GOAL_ROUND = 3.5, 1e-7, 2.5
# num_shares has no default. With 5, each pair of sites has a mask, as in fedjob; 3 is the least.
FLOWER_OPTIONS: dict[str, dict[str, float]] = {
    "flower": {"num_shares": SITES, "reconstruction_threshold": 4},
    "flower-tuned": {"num_shares": 3, "reconstruction_threshold": 2, "clipping_range": 2**-7, "quantization_range": 2**29},
}  # fmt: skip
_PRIVACY = {"plain": {}, "masked": {"secureAggregation": "Masks"}}
_SUMS = Path(__file__).parent / "secure_sums"
# Freed memory stays with the process, as in fedjob's own. Otherwise page faults would count against Flower alone.
_MALLOC = {"MALLOC_MMAP_MAX_": "0", "MALLOC_TRIM_THRESHOLD_": str(1 << 40)}
_TURN_SECONDS = 300.0


def measure(settings: Settings) -> Figure:
    """Run the three comparisons. Without Flower among the peers, the goal is not met."""
    sums, rounds, memory = arithmetic(settings), round_cpu(settings), peaks(settings)
    return Figure(
        title=f"CPU of a secure sum, {settings.masked_values:,} parameters, {SITES} sites",
        value=sums["fedjob"]["seconds"]["median"],
        unit="s",
        goal=(
            f"≥ {GOAL_SPEEDUP:g} × faster than Flower, error ≤ {GOAL_ERROR:g}; a round ≤ {GOAL_ROUND:g} × a plain one; "
            f"server ≤ {mib(GOAL_SERVER_BYTES):g} MiB"
        ),
        met="flower" in sums
        and sums["flower"]["of_fedjob"]["median"] >= GOAL_SPEEDUP
        and sums["fedjob"]["relative_error"] <= GOAL_ERROR
        and rounds["ratio"]["median"] <= GOAL_ROUND
        and memory["masked"]["server_mib"] <= mib(GOAL_SERVER_BYTES),
        peers={"flower": sums["flower"]["seconds"]["median"]} if "flower" in sums else {},
        detail={"values": settings.masked_values, "sites": SITES, "sums": sums, "round": rounds, "memory": memory},
    )


def arithmetic(settings: Settings) -> dict[str, dict[str, Any]]:
    """Return the figures of each framework's secure sums. They take turns; the first does not count."""
    folder, sizes = emptied(settings.folder / "secure-sums"), (str(SITES), str(settings.masked_values))
    commands: dict[str, list[str | Path]] = {"fedjob": [sys.executable, _SUMS / "with_fedjob.py", *sizes]}
    commands["fedjob-dithered"] = [*commands["fedjob"], "dithered"]
    if "flower" in settings.peers:
        command = [flower.install() / "bin/python", _SUMS / "with_flower.py", *sizes]
        commands |= {name: [*command, json.dumps(options)] for name, options in FLOWER_OPTIONS.items()}
    with contained(), contextlib.ExitStack() as stack:
        workers = {name: stack.enter_context(_worker(each, folder / f"{name}.log")) for name, each in commands.items()}
        turns = [{name: turn() for name, turn in workers.items()} for _ in range(1 + settings.transfers)][1:]
    return {
        name: {
            "seconds": spread(_seconds(turn[name]) for turn in turns),
            "of_fedjob": spread(_seconds(turn[name]) / _seconds(turn["fedjob"]) for turn in turns),
            **{key: float(f"{statistics.median(turn[name][key] for turn in turns):.3g}") for key in turns[0][name]},
        }
        for name in commands
    }


def round_cpu(settings: Settings) -> dict[str, Any]:
    """Return the CPU seconds of all processes for a round, of plain and masked jobs that run in turns."""
    jobs = _jobs(4 * settings.masked_values, SITES, settings.model_rounds)
    runs = [
        {name: ours.run(settings.folder / f"secure-round-{name}", job) for name, job in jobs.items()}
        for _ in range(min(PAIRS, settings.transfers))
    ]
    pairs = [{name: run.round_cpu_seconds("server", "client", "runner") for name, run in each.items()} for each in runs]
    return {
        "ratio": spread(pair["masked"] / pair["plain"] for pair in pairs),
        **{name: spread(pair[name] for pair in pairs) for name in jobs},
        "server": {name: spread(each[name].round_cpu_seconds("server") for each in runs) for name in jobs},
    }


def peaks(settings: Settings) -> dict[str, Any]:
    """Return the peak memory of the server and of a site, and what a site stores, in a plain and a masked job."""
    if why := ours.lacking(settings.folder, settings.model, 2 * MEMORY_SITES):  # each site also has its difference
        raise MeasureError(why)
    found: dict[str, Any] = {"size": size_text(settings.model), "sites": MEMORY_SITES}
    for name, job in _jobs(settings.model, MEMORY_SITES, settings.grid_rounds).items():
        folder = settings.folder / f"secure-memory-{name}"
        with ours.running(folder, replace(job, variables={"BENCH_WAIT": "receive", "BENCH_WAIT_FROM": "1"})) as started:
            stored = 0
            for number in range(1, job.work.rounds):
                started.until("before-receive", number)  # no site is writing or deleting an update
                stored = max(stored, sum(path.stat().st_size for path in folder.rglob("masking/*")))
                started.marks.let_go(MEMORY_SITES)
            started.until("sent", job.work.rounds - 1)
            run = ours.finished(started)
        found[name] = {
            "server_mib": mib(run.usage.peak("server")),
            "site_mib": mib(max(run.usage.peak(f"client/{mark.site}") for mark in run.marks.of("sent"))),
            "site_disk_mib": mib(stored / MEMORY_SITES),
        }
    return found


def _jobs(size: int, sites: int, rounds: int) -> dict[str, ours.Job]:
    job = replace(ours.large(size, sites, rounds), exchange={"params": "Diff"})
    return {name: replace(job, privacy=privacy) for name, privacy in _PRIVACY.items()}


@contextlib.contextmanager
def _worker(command: list[str | Path], log: Path) -> Iterator[Callable[[], dict[str, float]]]:
    """Start a script of secure_sums, and yield a function that returns the figures of one more sum."""
    env = {**os.environ, **_MALLOC, **flower.QUIET, "HOME": str(log.parent)}
    with (
        log.open("wb") as errors,
        subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors, env=env, encoding="utf-8"
        ) as process,
    ):

        def turn() -> dict[str, float]:
            print(file=process.stdin, flush=True)
            return dict(json.loads(next_line(process, _TURN_SECONDS, log)))

        try:
            yield turn
        finally:
            process.kill()


def _seconds(figures: dict[str, float]) -> float:
    return figures["sites_seconds"] + figures["server_seconds"]
