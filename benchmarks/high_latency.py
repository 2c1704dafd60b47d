"""The share of a far link that one transfer uses, through the public API and over a raw TLS socket."""

from __future__ import annotations

import random
import time
from dataclasses import dataclass, replace
from typing import Any

import ours
import raw_tls
from far_loopback import far_loopback
from figure import MIB, Figure, Settings, mib, size_text
from folders import lightened
from link import Conditions, Direction, Link
from processes import MeasureError, contained

from fedjob.transport.objects.chunks import CHUNK_BYTES
from fedjob.transport.objects.windows import MOST_CHUNKS

DEFAULT = Conditions("cubic", send_bytes=4 * MIB, receive_bytes=6 * MIB)  # TCP as Linux sets it up
GOAL_SHARE, GOAL_LOSSY_SHARE, GOAL_AGAIN_MIB = 0.8, 0.6, mib(MOST_CHUNKS * CHUNK_BYTES)
_START_ROUND_TRIPS = 10  # not in the steady share: most of TCP's slow start, 2 s
_TIMEOUT_SECONDS = 600.0
_EVENTS = {"receive": ("receiving", "received"), "send": ("sending", "sent")}


@dataclass(frozen=True)
class Case:
    """A link to measure. fraction: of the model that crosses it. resets: per chunk of fedjob's transfers.

    raw_fraction: of that object that crosses the raw socket. goal: share of the link; 0 for none.
    """

    conditions: Conditions
    fraction: float = 1.0
    resets: float = 0.0
    raw_fraction: float = 1.0
    goal: float = 0.0


CASES = {
    "default-buffers": Case(DEFAULT, raw_fraction=1 / 8, goal=GOAL_SHARE),
    "lossy-default-buffers": Case(replace(DEFAULT, loss=1e-5), raw_fraction=1 / 8, goal=GOAL_LOSSY_SHARE),
    "cubic": Case(Conditions("cubic"), goal=GOAL_SHARE),
    "bbr": Case(Conditions("bbr"), goal=GOAL_SHARE),
    "resets": Case(Conditions("cubic"), resets=1 / 1000),
    "short-queue-cubic": Case(Conditions("cubic", queue_bytes=3 * MIB), 1 / 4),
    "short-queue-bbr": Case(Conditions("bbr", queue_bytes=3 * MIB), 1 / 2),
    "lossy-cubic": Case(Conditions("cubic", loss=1e-5), 1 / 4),
    "lossy-bbr": Case(Conditions("bbr", loss=1e-5), 1 / 2),
}


def measure(settings: Settings) -> Figure:
    """Return a row for each link, with the share of its slowest transfer. Raises NoLinkError."""
    links = {name: _case(settings, name) for name in settings.links or CASES}
    first, *further = (_row(settings, name, link) for name, link in links.items())
    return replace(first, detail={"seed": settings.seed, "links": links}, further=further)


def link_text(settings: Settings) -> str:
    """Describe the link."""
    return f"1 Gbit/s, {settings.round_trip_seconds * 1000:g} ms"


def waiting_job(settings: Settings, size: int, sites: int) -> ours.Job:
    """Return a job that transfers nothing until `timed` lets it. Raises MeasureError if it does not fit."""
    if why := ours.lacking(settings.folder, size, sites):
        raise MeasureError(why)
    job = ours.large(size, sites, 2, tensors=1)
    work = replace(job.work, seconds=_TIMEOUT_SECONDS)
    return replace(job, work=work, variables={"BENCH_WAIT": "receive,send"}, offered=False)


def timed(run: ours.Running, link: Link, call: str, number: int) -> dict[str, float]:
    """Let all sites `receive` or `send` in a round; measure from the first call to the last return."""
    (begin, end), work = _EVENTS[call], run.job.work
    run.until(f"before-{call}", number)
    connections = len(link.connections)
    run.marks.let_go(work.clients)
    run.until(end, number)
    began, ended = run.marks.of(begin)[-work.clients].seconds, run.marks.of(end)[-1].seconds
    rate = _rate(link.conditions, link.up if call == "send" else link.down, work.clients * work.size, began, ended)
    return {**rate, "new_connections": len(link.connections) - connections}


def _row(settings: Settings, name: str, link: dict[str, Any]) -> Figure:
    case, transfers = CASES[name], link["transfers"]
    slowest = min(each["share"] for each in transfers.values())
    goal, met = f"≥ {case.goal:g}" if case.goal else "", slowest >= case.goal
    shown = dict(transfers)
    if case.resets:
        goal = f"≤ {GOAL_AGAIN_MIB:g} MiB resent after a reset"
        met = max(each["again_mib"] for each in transfers.values()) <= GOAL_AGAIN_MIB
    else:
        shown[f"raw TLS, {link['raw']['size']}"] = link["raw"]
    title = f"slowest transfer of {link['size']}, {link_text(settings)}, {name}"
    remarks = [f"{what}: {each['share']:g}, steady {each['steady_share']:g}" for what, each in shown.items()]
    return Figure(title, slowest, "of the link", goal, met, remarks=remarks)


def _case(settings: Settings, name: str) -> dict[str, Any]:
    """Run two rounds of one client, then raw TLS. Raises NoLinkError or MeasureError."""
    case, folder = CASES[name], settings.folder / f"high-latency-{name}"
    size = int(settings.model * case.fraction)
    conditions = replace(case.conditions, round_trip_seconds=settings.round_trip_seconds)
    resets = max(round(case.resets * size / CHUNK_BYTES), 1) if case.resets else 0
    found: dict[str, Any] = {"size": size_text(size)}
    with far_loopback(conditions, settings.seed) as link:
        with ours.running(folder, waiting_job(settings, size, 1)) as run:
            found["transfers"] = _transfers(run, link, resets, random.Random(settings.seed))
        lightened(folder)
        if not resets:
            with contained(), raw_tls.connected(folder / "raw") as line:
                small, began = int(size * case.raw_fraction), time.monotonic()
                rate = _rate(conditions, link.up, small, began, began + line.seconds(small))
            found["raw"] = {"size": size_text(small), **rate}
    return {**found, "server_peak_mib": mib(run.usage.peak("server"))}


def _transfers(run: ours.Running, link: Link, resets: int, chosen: random.Random) -> dict[str, dict[str, float]]:
    """Time four transfers. resets: in each; `again_mib` is then what the link carried twice, per reset."""
    size, found = run.job.work.size, {}
    for name, number, way, call in (
        ("first download", 0, link.down, "receive"),
        ("first upload", 0, link.up, "send"),
        ("second download", 1, link.down, "receive"),
        ("second upload", 1, link.up, "send"),
    ):
        before = way.sent_bytes
        way.resets.extend(sorted(before + chosen.randrange(size // 10, size - size // 10) for _ in range(resets)))
        found[name] = timed(run, link, call, number)
        if resets:
            found[name]["again_mib"] = mib((way.sent_bytes - before - size) / resets)
    return found


def _rate(conditions: Conditions, way: Direction, size: int, began: float, ended: float) -> dict[str, float]:
    """Return the seconds of a transfer, its share of the link, and that after its start (0 if it ended before)."""
    started = began + _START_ROUND_TRIPS * conditions.round_trip_seconds
    steady = max(size - way.delivered_bytes(began, started), 0) / (ended - started) if ended > started else 0.0
    return {
        "seconds": round(ended - began, 2),
        "share": round(size / (ended - began) / conditions.bytes_per_second, 3),
        "steady_share": round(steady / conditions.bytes_per_second, 3),
    }
