"""The logs that sites send of their scripts, kept in one bounded file for `fedjob logs`.

They never reach the server's own log, whose end is its termination message. Lines that do not fit are dropped: nothing
here may fail or delay the job.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import shutil
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from ..api.limits import SCRIPT_LOG_BURST, SCRIPT_LOG_FILE, SCRIPT_LOG_SECONDS, SCRIPT_LOG_WAITING
from ..base.files import atomic_writer, remove_temporary
from ..telemetry.script_log import SCRIPT_LOGS_FILE, SENT, STOPPED, Allowance, Record, compacted, newest, records
from ..transport.wire import wire_pb2 as wire

_BURST_BYTES = 4 * SCRIPT_LOG_BURST.value  # each pod and each restart of a site has a burst of its own
_NODES = 1024
_MOST_DROPPED = 1 << 40  # in one batch
_OLDEST_SECONDS = 86_400
_SILENT_SECONDS = 30.0  # between two records of dropped lines alone
_UNWRITTEN = 32_768  # records that may wait for the disk


@dataclass
class _Site:
    """at: of its last record. dropped: lines since. batches: the last one of each node. running: nodes that may send."""

    allowance: Allowance
    at: int = 0
    dropped: int = 0
    recorded_at: float = -math.inf
    batches: dict[int, int] = field(default_factory=dict)
    running: set[int] = field(default_factory=set)


class ScriptLogs:
    """Used on the event loop. folder: of the run. states: by site, kept up to date for the job's status."""

    def __init__(self, folder: Path, states: dict[str, str]) -> None:
        self._path, self._states = folder / SCRIPT_LOGS_FILE, states
        self._sites: dict[str, _Site] = {}
        self._unwritten: list[Record] = []
        self._writer: asyncio.Task[None] | None = None
        for site, last in {record.site: record for record in self._stored()}.items():
            self._sites[site] = _Site(Allowance(_BURST_BYTES, time.monotonic(), last.used), last.at)
            states[site] = SENT

    def connected(self, site: str, *, sends: bool) -> None:
        """Note whether a site's present script has its log sent."""
        if not sends and site in self._sites:
            self._states[site] = STOPPED
            self._sites[site].running.clear()

    def take(self, site: str, batch: wire.ScriptLog) -> None:
        """Keep the newest lines of a batch, as far as the site's allowance goes."""
        now, node, identity = time.monotonic(), batch.node % _NODES, hash((batch.process, batch.number))
        own = self._sites.setdefault(site, _Site(Allowance(_BURST_BYTES, now)))
        if own.batches.get(node) == identity:  # the site has missed the answer
            return
        own.batches[node], self._states[site] = identity, STOPPED if batch.stopped else SENT
        (own.running.discard if batch.last else own.running.add)(node)
        room = own.allowance.room(now) if len(self._unwritten) < _UNWRITTEN else 0
        lines = batch.lines[-SCRIPT_LOG_WAITING.value :]
        kept, cost, left_out = newest(lines, lambda line: line.text, room)
        own.allowance.spend(cost)
        own.dropped += min(batch.dropped, _MOST_DROPPED) + len(batch.lines) - len(lines) + left_out
        if kept or (own.dropped and now > own.recorded_at + _SILENT_SECONDS):
            own.recorded_at = now
            self._record(site, node, [(line.age_seconds, text) for line, text in kept])

    def _record(self, site: str, node: int, lines: list[tuple[float, str]]) -> None:
        own, now = self._sites[site], time.time_ns()
        if own.dropped:
            lines = [(lines[0][0] if lines else 0.0, ""), *lines]
        for age, text in lines:
            own.at = max(now - int(min(age, _OLDEST_SECONDS) * 1e9 if age > 0 else 0), own.at + 1)
            self._unwritten.append(Record(own.at, site, node, own.allowance.used, own.dropped, text))
            own.dropped = 0
        if self._writer is None or self._writer.done():
            self._writer = asyncio.create_task(self._write())

    async def drain(self) -> None:
        """Wait briefly after the job's end for the last lines of scripts, which follow their farewell."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(SCRIPT_LOG_SECONDS.value / 2):
                while any(own.running for own in self._sites.values()):
                    await asyncio.sleep(0.05)
        for site, own in self._sites.items():
            if own.dropped:
                self._record(site, 0, [])
        if self._writer is not None:
            await asyncio.wait([self._writer], timeout=SCRIPT_LOG_SECONDS.value / 2)

    async def _write(self) -> None:
        while self._unwritten:
            new, self._unwritten = self._unwritten, []
            if not await asyncio.to_thread(self._append, new):
                lost = Counter[str]()
                for record in new:
                    lost[record.site] += record.dropped or 1
                for site, count in lost.items():
                    self._sites[site].dropped += count

    def _append(self, new: Sequence[Record]) -> bool:
        """Store records, unless the volume is nearly full. A file that is too long loses the older half."""
        try:
            volume, data = shutil.disk_usage(self._path.parent), b"".join(record.line for record in new)
            most = min(SCRIPT_LOG_FILE.value, volume.total // 100)
            if volume.free < 8 * most:
                return False
            with self._path.open("a+b") as file:
                if (size := file.tell()) + len(data) < most:
                    file.seek(max(size - 1, 0))
                    file.write(data if file.read(1) in (b"", b"\n") else b"\n" + data)  # after a torn line
                    return True
            remove_temporary(self._path)
            with atomic_writer(self._path) as out:
                out.writelines(record.line for record in compacted([*self._stored(), *new], most // 2))
        except OSError:
            return False
        return True

    def _stored(self) -> Iterator[Record]:
        with contextlib.suppress(OSError), self._path.open("rb") as file:
            yield from records(file)
