"""Overhead of a FedAvg round: a 10 KB model, no training, two clients, mTLS."""

from __future__ import annotations

import statistics
from dataclasses import replace

import ours
from comparison import PEERS, compared, peer_runs
from figure import Figure, Settings, milliseconds, p95

GOAL_MS, GOAL_RATIO = 10.0, 200.0


def measure(settings: Settings) -> Figure:
    """Compare the first rounds of every framework. fedjob runs on; the detail has all rounds of its history.jsonl."""
    run = ours.run(settings.folder / "empty-round", ours.empty(max(settings.rounds, settings.peer_rounds)))
    told, seen = [float(line["seconds"]) for line in run.train], run.marks.round_seconds(run.work.clients)
    runs, failed = peer_runs(settings, ours.empty(settings.peer_rounds).work)
    title, first = "empty round, 10 KB model, 2 clients", seen[: settings.peer_rounds - 1]
    figure = compared(title, first, runs, failed, dict.fromkeys(PEERS, GOAL_RATIO))
    return replace(
        figure,
        value=milliseconds(figure.value),
        unit="ms",
        goal=f"≤ {GOAL_MS:.0f} ms, {figure.goal}",
        met=figure.met and milliseconds(max(figure.value, statistics.median(told))) <= GOAL_MS,
        peers={name: milliseconds(seconds) for name, seconds in figure.peers.items()},
        detail={
            "size": "10 KB",
            "rounds": len(told),
            "median": milliseconds(statistics.median(told)),
            "p95": milliseconds(p95(told)),
            "max": milliseconds(max(told)),
            "client_side_p95": milliseconds(p95(seen)),
            "client_side_send_median": milliseconds(statistics.median(run.marks.between("received", "sent"))),
            "phases_median": _phases(run),
            **figure.detail,
        },
    )


def _phases(run: ours.OurRun) -> dict[str, float]:
    names = run.history[0].get("phases", {})
    return {name: milliseconds(statistics.median(line["phases"][name] for line in run.history)) for name in names}
