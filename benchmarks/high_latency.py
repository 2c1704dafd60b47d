"""The share of a far link that one transfer uses, through the public API and over a raw TLS socket."""

from __future__ import annotations

import random
import time
from dataclasses import dataclass, replace
from typing import Any

import ours
import raw_tls
from far_loopback import NoLinkError, far_loopback
from figure import MIB, Figure, Settings, mib, size_text
from folders import lightened
from link import Conditions, Direction, Link
from processes import MeasureError

from fedjob.objects.chunks import CHUNK_BYTES
from fedjob.objects.windows import MOST_CHUNKS

GOAL_SHARE, GOAL_AGAIN_MIB = 0.9, mib(MOST_CHUNKS * CHUNK_BYTES)
_START_ROUND_TRIPS = 10  # not counted: most of TCP's slow start, 2 s
_TIMEOUT_SECONDS = 600.0


@dataclass(frozen=True)
class Case:
    """A link to measure. fraction: of the model that crosses it. resets: per chunk of fedjob's transfers."""

    conditions: Conditions
    fraction: float = 1.0
    resets: float = 0.0


CASES = {
    "cubic": Case(Conditions("cubic")),
    "bbr": Case(Conditions("bbr")),
    "resets": Case(Conditions("cubic"), resets=1 / 1000),
    "short-queue-cubic": Case(Conditions("cubic", queue_bytes=3 * MIB), 1 / 4),
    "short-queue-bbr": Case(Conditions("bbr", queue_bytes=3 * MIB), 1 / 2),
    "lossy-cubic": Case(Conditions("cubic", loss=1e-5), 1 / 4),
    "lossy-bbr": Case(Conditions("bbr", loss=1e-5), 1 / 2),
    "default-buffers": Case(Conditions("cubic", send_bytes=4 * MIB, receive_bytes=6 * MIB), 1 / 8),
}


def measure(settings: Settings) -> Figure:
    """Return the share of the slower direction on the first link; 0 if this machine can emulate none."""
    links, skipped = dict[str, Any](), dict[str, str]()
    for name in settings.links or CASES:
        try:
            links[name] = _case(settings, name)
        except NoLinkError as e:
            skipped[name] = str(e)
    title = f"share of 1 Gbit/s with a round trip of {settings.round_trip_seconds * 1000:g} ms"
    detail = {"seed": settings.seed, "links": links, "skipped": skipped}
    if not links:
        return Figure(f"{title}; skipped: {next(iter(skipped.values()))}", 0.0, "×", "", False, detail=detail)
    first = next(iter(links))
    slower = min(links[first]["transfers"][way]["share"] for way in ("upload", "download"))
    again = max(each.get("again_mib", 0.0) for link in links.values() for each in link["transfers"].values())
    return Figure(
        title=f"{title} ({first}), slower direction",
        value=slower,
        unit="×",
        goal=f"≥ {GOAL_SHARE:g} ×; ≤ {GOAL_AGAIN_MIB:g} MiB resent after a reset",
        met=slower >= GOAL_SHARE and again <= GOAL_AGAIN_MIB,
        detail=detail,
    )


def _case(settings: Settings, name: str) -> dict[str, Any]:
    """Run a job of one client up to its second model, then raw TLS. Raises NoLinkError or MeasureError."""
    case, folder = CASES[name], settings.folder / f"high-latency-{name}"
    size = int(settings.model * case.fraction)
    if why := ours.lacking(settings.folder, size, 1):
        raise MeasureError(why)
    job = ours.large(size, 1, 2, tensors=1)
    job = replace(job, work=replace(job.work, seconds=_TIMEOUT_SECONDS), variables={"BENCH_WAIT": "receive,send"})
    conditions = replace(case.conditions, round_trip_seconds=settings.round_trip_seconds)
    resets = max(round(case.resets * size / CHUNK_BYTES), 1) if case.resets else 0
    with far_loopback(conditions, settings.seed) as link, ours.running(folder, job) as run:
        transfers = _transfers(run, link, resets, random.Random(settings.seed))
        if not resets:
            with raw_tls.connected(folder / "raw") as line:
                began = time.monotonic()
                transfers["raw TLS"] = _rate(conditions, link.up, size, began, began + line.seconds(size))
    lightened(folder)
    return {"size": size_text(size), "transfers": transfers, "server_peak_mib": mib(run.usage.peak("server"))}


def _transfers(run: ours.Running, link: Link, resets: int, chosen: random.Random) -> dict[str, dict[str, float]]:
    """Time three transfers. resets: in each; `again_mib` is then what the link carried twice, per reset."""
    size, found = run.job.work.size, {}
    for name, number, way, begin, end in (
        ("first download", 0, link.down, "receiving", "received"),
        ("upload", 0, link.up, "sending", "sent"),
        ("download", 1, link.down, "receiving", "received"),
    ):
        run.until("ready", number)
        before, connections = way.sent_bytes, len(link.connections)
        way.resets.extend(sorted(before + chosen.randrange(size // 10, size - size // 10) for _ in range(resets)))
        run.marks.let_go()
        run.until(end, number)
        found[name] = _rate(link.conditions, way, size, run.marks.of(begin)[-1].seconds, run.marks.of(end)[-1].seconds)
        found[name]["new_connections"] = len(link.connections) - connections
        if resets:
            found[name]["again_mib"] = mib((way.sent_bytes - before - size) / resets)
    return found


def _rate(conditions: Conditions, way: Direction, size: int, began: float, ended: float) -> dict[str, float]:
    """Return the seconds of a transfer, and its share of the link after the start; 0 if it ended before."""
    started = began + _START_ROUND_TRIPS * conditions.round_trip_seconds
    rate = max(size - way.delivered_bytes(began, started), 0) / (ended - started)
    return {"seconds": round(ended - began, 2), "share": round(rate / conditions.bytes_per_second, 3)}
