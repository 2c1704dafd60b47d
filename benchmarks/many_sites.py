"""Cost of many sites with a small model, in rounds and while idle."""

from __future__ import annotations

import statistics
import time
from dataclasses import replace
from typing import Any

import ours
from figure import Figure, Settings, mib, milliseconds

GOAL_MS = 60.0


def measure(settings: Settings) -> Figure:
    """Run rounds of a 10 KiB model at full speed, then let all sites wait for one that trains."""
    sites, rounds = settings.sites, settings.site_rounds
    job = ours.empty(rounds, sites, hold=rounds - 1)
    with ours.running(settings.folder / "many-sites", job) as run:
        run.until("sent", rounds - 1, absent=1)
        idle_from = time.monotonic()
        run.let_pass(settings.idle_seconds)
        idle_to = time.monotonic()
        run.marks.let_go()
        run.until("sent", rounds - 1)
        done = ours.finished(run)
    seconds = [
        float(line["seconds"]) for line in done.train[1:-1]
    ]  # the first waited for sites, the last for one that trained
    cpu = _cpu_per_round(done)
    return Figure(
        title=f"server CPU of a round, {sites} sites, 10 KB model",
        value=cpu["server"],
        unit="ms",
        goal=f"≤ {GOAL_MS:g} ms",
        met=cpu["server"] <= GOAL_MS,
        detail={
            "sites": sites,
            "rounds": len(seconds),
            "round_ms": milliseconds(statistics.median(seconds)),
            "round_ms_max": milliseconds(max(seconds)),
            "cpu_ms_per_round": cpu,
            "server_peak_anonymous_mib": mib(done.usage.peak("server")),
            "client_peak_anonymous_mib_mean": mib(done.usage.peak("client") / sites),
            "workflows": {
                "FedAvg": _pace(done),
                **{workflow: _pace(_run(settings, workflow)) for workflow in ("SCAFFOLD", "FedBuff")},
            },
            "idle_seconds": settings.idle_seconds,
            "idle_cpu_percent_of_a_core": {
                role: round(100 * sum(done.usage.cpu(role, idle_from, idle_to)) / (idle_to - idle_from), 2)
                for role in ("server", "client", "runner")
            },
        },
    )


def _run(settings: Settings, workflow: str) -> ours.OurRun:
    """Run the same rounds with another workflow, once all sites are there: FedBuff would not wait for them."""
    job = replace(ours.empty(settings.site_rounds, settings.sites), script="one_step.py", workflow=workflow)
    with ours.running(settings.folder / f"many-sites-{workflow.lower()}", job) as run:
        run.until("received", 0)
        run.marks.let_go(settings.sites)
        run.until("received", settings.site_rounds - 2, absent=settings.sites - 1)
        return ours.finished(run)


def _pace(run: ours.OurRun) -> dict[str, float]:
    """Return speed and cost of rounds, and of updates: a round of FedBuff takes those of a majority of the sites."""
    seconds = statistics.median(line["seconds"] for line in run.train[1:-1])
    updates = statistics.fmean(len(line["contributors"]) for line in run.train[1:-1])
    cpu = _cpu_per_round(run)["server"]
    return {
        "rounds_per_second": round(1 / seconds, 2),
        "updates_per_round": updates,
        "server_cpu_ms_per_round": cpu,
        "server_cpu_ms_per_update": round(cpu / updates, 3),
    }


def _cpu_per_round(run: ours.OurRun) -> dict[str, Any]:
    began = {mark.round: mark.seconds for mark in reversed(run.marks.of("received"))}  # at the first site
    last = run.work.rounds - 2
    begin, end = began[1], began[last]
    return {role: milliseconds(sum(run.usage.cpu(role, begin, end)) / (last - 1)) for role in ("server", "client")}
