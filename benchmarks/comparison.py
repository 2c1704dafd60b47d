"""Runs of the peers' jobs, and the rule by which their rounds compare with fedjob's."""

from __future__ import annotations

import statistics
import subprocess
from collections.abc import Callable, Sequence
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import Any

from figure import Figure, Settings
from peers import PeerRun, Work, flower, nvflare
from plot import NAMES, framework
from processes import MeasureError

PEERS = {"nvflare": nvflare, "flower": flower}
_RUNS: dict[str, Callable[[Path, Work], PeerRun]] = {
    "nvflare": nvflare.run,
    "nvflare-tuned": partial(nvflare.run, advice="memory"),
    "nvflare-far": partial(nvflare.run, advice="latency"),
    "flower": flower.run,
    "flower-far": partial(flower.run, library="numpy"),  # each task is a new process, which would import PyTorch
}


def peer_runs(
    settings: Settings, work: Work, names: Sequence[str] = tuple(PEERS)
) -> tuple[dict[str, PeerRun], dict[str, str]]:
    """Return the peers' runs, and an error message for each that failed. names: of the runs, by default untuned."""
    runs, failed = {}, {}
    for name in names:
        if framework(name) in settings.peers:
            try:
                runs[name] = _RUNS[name](settings.folder / name, work)
            except (MeasureError, OSError, subprocess.SubprocessError) as e:
                failed[name] = f"{type(e).__name__}: {e}"
    return runs, failed


def compared(
    title: str,
    ours: list[float],
    runs: dict[str, PeerRun],
    failed: dict[str, str],
    goals: dict[str, float],
    time_round: Callable[[list[float]], float] = statistics.median,
) -> Figure:
    """Compare each run with the same rounds of fedjob. A peer counts with its best run.

    ours: seconds of the rounds that every peer was asked for. goals: how many times faster than a peer fedjob should be.
    time_round: returns the seconds of a round from those of all rounds of a run.
    """
    found: dict[str, dict[str, Any]] = {}
    for name, run in runs.items():
        rounds, seconds = len(run.round_seconds), time_round(run.round_seconds)
        notes = [f"out of memory; compared over {rounds} of {len(ours)} rounds"] if rounds < len(ours) else []
        if seconds < 2 * (poll := PEERS[framework(name)].POLL_SECONDS):
            notes.append(f"mostly measures its polling, every {poll:g} s")
        ratio = seconds / time_round(ours[:rounds])
        found[name] = {**asdict(run), "seconds": round(seconds, 3), "ratio": round(ratio, 2), "notes": notes}
    best = {
        peer: min((run for name, run in found.items() if framework(name) == peer), key=lambda run: run["ratio"])
        for peer in map(framework, found)
    }
    ratios = {peer: run["ratio"] for peer, run in best.items()}
    remarks = [
        "; ".join([f"{NAMES[name]}: {run['seconds']:g} s, {run['ratio']:g} × fedjob's", *run["notes"]])
        for name, run in found.items()
    ]
    return Figure(
        title=title,
        value=round(time_round(ours), 6 if max(ours) < 1 else 3),
        unit="s",
        goal=", ".join(f"≥ {goal:g} × faster than {NAMES[peer]}" for peer, goal in goals.items()),
        met=all(ratios.get(peer, 0) >= goal and peer not in map(framework, failed) for peer, goal in goals.items()),
        peers={peer: run["seconds"] for peer, run in best.items()},
        detail={"compared_rounds": len(ours), "ratios": ratios, "peers": found, "failed": failed},
        remarks=[*remarks, *failures(failed)],
    )


def failures(failed: dict[str, str]) -> list[str]:
    """Return a remark for each peer that failed."""
    return [f"{NAMES[name]} failed: {why.splitlines()[0].rstrip(':')}" for name, why in failed.items()]
