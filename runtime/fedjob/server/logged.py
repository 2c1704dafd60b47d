"""Values and warnings that sites log: each recorded once, within the limits, and acknowledged when it is on disk.

A value is identified by its site, its process and its number. metrics.jsonl has all three, so a restarted server finds
there what it has. Numbers that the file lacks are values that the site or the server has dropped.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import math
import time
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from ..api.limits import DRAIN_SECONDS, FLUSH_SECONDS, LOGGED_KEYS, LOGGED_VALUES, NAME, SITE_WARNINGS, UNSENT_VALUES
from ..base.files import sync_file, sync_folder
from ..base.text.formatting import plural
from ..base.text.sanitize import one_line
from ..telemetry.events import Emit, ValuesLogged
from ..telemetry.records import HISTORY_FILE, METRICS_FILE, LoggedValue
from ..telemetry.warnings import REASON
from ..transport.wire import wire_pb2 as wire
from .rounds.coordinator import Coordinator

log = logging.getLogger(__name__)
_PROCESSES = 4  # of a site, whose numbers are remembered; one that was superseded sends nothing again
_PROCESS_BYTES = 32
_LAST_NUMBER = 2**63 - 1
_SYNC_SECONDS = 0.05  # between two flushes of the file
_BUSY = ("Downloading", "Training", "Uploading")


@dataclass
class _Site:
    """What a site has logged. numbers: of the next value, by process. counts: of values, by round."""

    numbers: dict[str, int] = field(default_factory=dict)
    counts: Counter[int] = field(default_factory=Counter)
    keys: set[str] = field(default_factory=set)
    dropped: int = 0
    why: str = ""

    def advance(self, process: str, first: int, count: int) -> int:
        """Note `count` values of a process from number `first` on; return how many of them came before."""
        expected = self.numbers.pop(process, 0)
        self.numbers[process] = max(expected, first + count)
        if len(self.numbers) > _PROCESSES:
            del self.numbers[next(iter(self.numbers))]
        self.dropped += max(first - expected, 0)
        return max(expected - first, 0)


class Logged:
    """What the sites of a job log. Used on the event loop. folder: of the run; None if nothing is kept in files."""

    def __init__(self, job: Coordinator, emit: Emit, folder: Path | None) -> None:
        self._job, self._emit, self._folder = job, emit, folder
        self._sites: defaultdict[str, _Site] = defaultdict(_Site)
        self._recalled: asyncio.Task[None] | None = None
        self._rounds = 0  # that earlier processes have recorded
        self._flushing, self._written, self._flushed, self._flushed_at = asyncio.Lock(), 0, 0, 0.0

    async def take(self, site: str, said: wire.Log) -> int:
        """Record what is new in a message; return the number of the process's next value."""
        if said.HasField("defect"):  # before any wait, in which the round could close
            self._job.take_site_defect(site, said.defect)
        self._recalled = self._recalled or asyncio.create_task(asyncio.to_thread(self._recall))
        await asyncio.shield(self._recalled)
        self._job.logged_at, self._written = time.monotonic(), self._written + 1
        if said.values:
            self._job.dispatcher.sites.note_progress(site)
        for warning in said.warnings[: SITE_WARNINGS.value]:
            reason = warning.reason if REASON.fullmatch(warning.reason) else "Warning"
            self._job.warnings.add(reason, warning.message, site)
        own, process = self._sites[site], one_line(said.process, _PROCESS_BYTES)
        first, before = min(said.first, _LAST_NUMBER), own.dropped
        known = own.advance(process, first, len(said.values)) if process else 0
        if own.dropped > before:
            own.why = f"more than {UNSENT_VALUES.value:,} waited at the site for the server"
        self._record(site, process, first + known, said.values[known:])
        if own.dropped and not before:
            self.tell_dropped(site)
        return first + len(said.values)

    def _record(self, site: str, process: str, first: int, values: Sequence[wire.Value]) -> None:
        """Write values. They are limited, since a loop in a script could fill the disk."""
        own, kept = self._sites[site], []
        newest = max(self._job.round, self._rounds) + self._job.limits.overlaps  # a site may be a round ahead
        for number, v in enumerate(values, first):
            key, counted = one_line(v.key, NAME.value), min(v.round, newest)
            if key not in own.keys and len(own.keys) >= LOGGED_KEYS.value:
                own.why = f"a site may use {LOGGED_KEYS.value} keys"
            elif own.counts[counted] >= LOGGED_VALUES.value:
                own.why = f"a site may log {LOGGED_VALUES.value:,} in a round"
            else:
                own.keys.add(key)
                own.counts[counted] += 1
                step, at = v.step if v.step >= 0 else None, v.time if 0 < v.time < math.inf else time.time()
                kept.append(LoggedValue(site, v.round, step, key, v.value, at, process, number if process else None))
        own.dropped += len(values) - len(kept)
        try:
            if kept:
                self._emit(ValuesLogged(kept))
        except OSError as e:
            own.dropped, own.why = own.dropped + len(kept), f"cannot write {METRICS_FILE}: {e.strerror}"

    def tell_dropped(self, site: str) -> None:
        """Update the warning about the values that a site has lost, if this process knows of any."""
        if site in self._sites and (own := self._sites[site]).why:
            self._job.warnings.set("ValuesDropped", f"dropped {plural(own.dropped, 'logged value')}: {own.why}", site)

    async def flush(self) -> None:
        """Return once all that was taken is on disk. Callers share one flush."""
        wanted = self._written
        async with self._flushing:
            if self._flushed < wanted:
                await asyncio.sleep(self._flushed_at + _SYNC_SECONDS - time.monotonic())
                written = self._written
                await asyncio.to_thread(self._sync)
                self._flushed, self._flushed_at = written, time.monotonic()

    def _sync(self) -> None:
        self._job.warnings.save()
        if self._folder is not None:
            with contextlib.suppress(OSError):  # no value yet; a failing disk fails the checkpoints too
                sync_file(self._folder / METRICS_FILE)
                if not self._flushed:
                    sync_folder(self._folder)

    def _recall(self) -> None:
        """Read what earlier processes have recorded."""
        if self._folder is None:
            return
        self._rounds = sum(1 for _ in _lines(self._folder / HISTORY_FILE))
        for line in _lines(self._folder / METRICS_FILE):
            with contextlib.suppress(ValueError, KeyError, TypeError, OverflowError, RecursionError):  # a torn line
                found = json.loads(line)
                own = self._sites[found["site"]]
                own.keys.add(found["key"])
                own.counts[min(found["round"], self._rounds)] += 1
                if found.get("process"):
                    own.advance(found["process"], int(found["number"]), 1)


def _lines(path: Path) -> Iterator[bytes]:
    with contextlib.suppress(OSError), path.open("rb") as file:
        yield from file


def drain(job: Coordinator, *, complete: bool, awaits_scripts: bool = False) -> None:
    """Wait after the job's end until its sites have disconnected or stopped logging, or the server must stop.

    awaits_scripts: wait for the scripts of a complete job even while they log nothing.
    """
    if complete and awaits_scripts:
        while not job.await_departures(FLUSH_SECONDS.value) and any(site.stream is not None for site in job.sites()):
            pass
        return
    ended, patience = time.monotonic(), FLUSH_SECONDS.value
    late = {site.name for site in job.sites() if site.state in _BUSY}  # with a task that the job no longer needs
    connected, departed_at = sum(site.stream is not None for site in job.sites()), ended
    job.await_departures(patience)

    def left() -> float:
        nonlocal connected, departed_at
        before, connected = connected, sum(site.stream is not None for site in job.sites())
        if job.limits.slowdown > 1 and connected < before:  # the next sites get their turn only now
            departed_at = time.monotonic()
        last = ended + DRAIN_SECONDS.value * job.limits.slowdown
        return min(max(job.logged_at, departed_at) + patience, last) - time.monotonic()

    while left() > 0 and not job.await_departures(left()):
        pass
    for site in job.sites() if complete and not job.stopping else ():
        if site.stream is not None and site.name not in late:
            what = "the script still ran when the server ended, so values that it logs from then on are lost"
            bounds = (
                f"the server waits {patience} s after the job's end or the last value, {DRAIN_SECONDS.value} s at most"
            )
            job.warnings.add("ValuesDropped", f"{what}; {bounds}", site.name)
