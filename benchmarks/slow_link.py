"""Rounds through the relay of a site on one machine, over a link of a few Mbit/s, against the link's own time."""

from __future__ import annotations

import statistics
from dataclasses import replace
from pathlib import Path

import ours
from far_loopback import far_loopback
from figure import Figure, Settings, size_text
from folders import lightened
from high_latency import DEFAULT
from relayed_round import running

GOAL = 1.2
_ROUND_TRIP_SECONDS = 0.04
_QUEUE_SECONDS = 1.0  # of a modem with too much memory


def measure(settings: Settings) -> Figure:
    """Run one round on each link. Raises NoLinkError or MeasureError."""
    first, *further = (
        measure_round(settings.folder, megabits, size, settings.seed) for megabits, size in settings.slow_links
    )
    return replace(first, further=further)


def measure_round(folder: Path, megabits: float, size: int, seed: int) -> Figure:
    """Time the upload of a site's first result and the download of the next model, both without deltas."""
    rate = megabits * 1e6 / 8
    own_seconds = 2 * size / rate
    link = replace(
        DEFAULT, bytes_per_second=rate, round_trip_seconds=_ROUND_TRIP_SECONDS, queue_bytes=int(_QUEUE_SECONDS * rate)
    )
    job = ours.large(size, 1, 2)
    work = replace(job.work, seconds=job.work.seconds + 2 * own_seconds)
    job = replace(job, work=work, offered=False, exchange={"losslessDeltas": "Never"})
    with far_loopback(link, seed), running(folder / "slow", job, is_relayed=True) as run:
        run.until("received", 1)
        losses = run.log.read_text(encoding="utf-8").count(" lost")
    seconds = statistics.median(run.marks.round_seconds(1))
    lightened(folder / "slow")

    ratio = round(seconds / own_seconds, 2)
    title = f"round through a machine's relay, {size_text(size)}, {megabits:g} Mbit/s"
    detail = {"seconds": round(seconds, 1), "link_seconds": round(own_seconds, 1), "lost_connections": losses}
    is_met = ratio <= GOAL and not losses
    return Figure(title, ratio, "× the link's time", f"≤ {GOAL:g}, no loss", is_met, detail=detail)
