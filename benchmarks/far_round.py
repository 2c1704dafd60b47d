"""A FedAvg round over a far link, in fedjob and in the peers, with default settings but no lossless deltas."""

from __future__ import annotations

from dataclasses import replace

import ours
from comparison import PEERS, compared, peer_runs
from far_loopback import far_loopback
from figure import GIB, Figure, Settings, size_text
from folders import lightened
from high_latency import DEFAULT, link_text
from peers import START_SECONDS, carried

GOAL_RATIO = 5.0
_SECONDS_PER_GIB = 900.0  # timeout


def measure(settings: Settings) -> Figure:
    """Time one upload, mean and download in each system. Raises NoLinkError or MeasureError."""
    (size, sites), folder = settings.far_job, settings.folder / "far-round"
    conditions = replace(DEFAULT, round_trip_seconds=settings.round_trip_seconds)
    job = ours.large(size, sites, 2, library="torch")
    work = replace(job.work, seconds=START_SECONDS + sites * size / GIB * _SECONDS_PER_GIB, link=conditions)
    job = replace(job, work=work, offered=False)
    with far_loopback(conditions, settings.seed) as link, ours.running(folder, job) as run:
        run.until("received", 1)
        models = carried(link, work)
    lightened(folder)
    runs, failed = peer_runs(replace(settings, folder=folder), work)
    title = f"FedAvg round, {size_text(size)} × {sites}, {link_text(settings)}"
    figure = compared(title, run.marks.round_seconds(sites), runs, failed, dict.fromkeys(PEERS, GOAL_RATIO))
    return replace(figure, detail={"size": size_text(size), "clients": sites, "carried": models, **figure.detail})
