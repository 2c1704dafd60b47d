"""Time from `fedjob run` to the first model at a client, for a script that imports only numpy."""

from __future__ import annotations

import statistics
from collections import defaultdict
from typing import Any

import ours
from comparison import failures, peer_runs
from figure import Figure, Settings, spread
from plot import NAMES, OURS

GOAL_OF_FLOWER = 8.0
_COVERED = "certificates, start of server and clients, submission"
STEPS = ("started", "imported", "initialised", "received")


def measure(settings: Settings) -> Figure:
    """Start the systems in turns, and return medians. A peer counts with its shortest span of steps."""
    job, starts, failed = ours.empty(1), list[ours.OurRun](), dict[str, str]()
    seconds: dict[tuple[str, str], list[float]] = defaultdict(list)
    for _ in range(settings.starts):
        starts.append(ours.run(settings.folder / "startup", job))
        seconds[OURS, _COVERED].append(starts[-1].since_began("received"))
        runs, errors = peer_runs(settings, job.work)
        failed |= errors
        for name, run in runs.items():
            for steps, each in run.start_seconds.items():
                seconds[name, steps].append(each)
    spans: list[dict[str, Any]] = [
        {"system": name, "steps": steps, **spread(each)} for (name, steps), each in seconds.items()
    ]
    peers = {name: min(span["median"] for span in spans if span["system"] == name) for name, _ in seconds}
    value = peers.pop(OURS)
    remarks = [
        f"{NAMES.get(s['system'], OURS)}, {s['median']:g} s ({s['median'] / value:.1f} ×): {s['steps']}" for s in spans
    ]
    return Figure(
        title=f"start to the first model at a client, median of {settings.starts}",
        value=value,
        unit="s",
        goal=f"≥ {GOAL_OF_FLOWER:g} × faster than Flower",
        met=peers.get("flower", 0.0) >= GOAL_OF_FLOWER * value,
        peers=peers,
        detail={
            "starts": settings.starts,
            "spans": spans,
            "script_median": {e: round(statistics.median(run.since_began(e) for run in starts), 3) for e in STEPS},
            "failed": failed,
        },
        remarks=[*remarks, *failures(failed)],
    )
