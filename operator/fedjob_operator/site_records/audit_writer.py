"""The writer of one site's audit log: a task that stores the queued sightings, and retries for as long as that fails.

One write stores as many sightings as fit into the last segment. It is a compare-and-swap, so that two leaders cannot fork
a chain. After a write without a response, the writer reads the log to learn whether the write has arrived.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import random
import secrets
import time
from collections import deque
from collections.abc import Iterable
from dataclasses import replace
from datetime import UTC, datetime
from typing import NamedTuple, Protocol

from fedjob.api.limits import AUDIT_SEGMENTS
from fedjob.trust.audit.chain import LOG_FIELD, Head

from .. import names
from ..controllers.audit import news, segments, status
from ..controllers.audit.recorded import Recorded
from ..controllers.audit.segments import Segment
from ..controllers.audit.sightings import Sighting
from ..controllers.audit.tail import Draft, Tail
from ..kube.cache import Store
from ..kube.cluster import METADATA, ApiError, Cluster
from ..kube.lease import LeadershipLost
from ..rate import Rate
from ..resources.observed import Raw

log = logging.getLogger(__name__)

RETRY_SECONDS = 15.0
SLOW_SECONDS = 10.0  # without a successful write, after which the statuses say so
_UNSURE = 8  # earlier writes have timed out at the API server
# Each write replaces a segment, so a busy site collects its entries for a second. A quiet one writes at once.
_WRITES_PER_SECOND = 1.0
_WRITES_AT_ONCE = 20


class Listener(Protocol):
    """What a writer needs to know of its site, and tells it."""

    @property
    def is_abandoned(self) -> bool:
        """Whether the namespace has neither a policy nor a SiteJob."""

    def on_stored(self, serials: Iterable[int]) -> None:
        """Note that the sightings with these serials are stored."""

    def on_gap(self) -> None:
        """Queue the present state again, as the log lacks it."""


class _Queued(NamedTuple):
    serial: int
    time: datetime
    sighting: Sighting


class _Write(NamedTuple):
    """serial: of the last sighting that is complete in it. lines: its entries. ends_gap: see `Listener.on_gap`."""

    serial: int
    lines: str
    ends_gap: bool


class Writer:
    """The writer of a namespace's log. numbers: of its segments. error: of the last attempt, if that has failed."""

    def __init__(self, cluster: Cluster, store: Store, namespace: str, numbers: set[int], site: Listener) -> None:
        self.numbers = numbers
        self.error: ApiError | None = None
        self._cluster, self._store, self._namespace, self._site = cluster, store, namespace, site
        self._queued: deque[_Queued] = deque()
        self._serial = 0
        self._tail: Tail | None = None  # None until the log is read
        self._head: Head | None = None  # the last entry that is known to have been stored
        self._attempted: Segment | None = None  # by a write that has not succeeded
        self._unsure: dict[str, _Write] = {}  # such writes, by the hash of their last entry
        self._trying_since: float | None = None
        self._counted_at = time.monotonic()
        self._pace = Rate(_WRITES_PER_SECOND, _WRITES_AT_ONCE)
        self._work = asyncio.Event()
        self._progress = asyncio.Event()

    @property
    def backlog(self) -> int:
        """The number of sightings that are not stored yet."""
        return len(self._queued)

    @property
    def full(self) -> bool:
        """Whether the log takes no further decisions and starts."""
        return len(self.numbers) >= AUDIT_SEGMENTS.value

    @property
    def trouble(self) -> str:
        """Why entries are not stored, if a retry is unlikely to help or the attempts have taken long."""
        is_slow = self._trying_since is not None and time.monotonic() - self._trying_since >= SLOW_SECONDS
        if self.error is not None and (self.error.refused or is_slow):
            return str(self.error)
        return f"the API server has not answered within {SLOW_SECONDS:.0f} s" if is_slow else ""

    def add(self, sighting: Sighting) -> int:
        """Queue a sighting, and return its serial."""
        self._serial += 1
        self._queued.append(_Queued(self._serial, datetime.now(UTC), sighting))
        self._work.set()
        return self._serial

    def has(self, serial: int) -> bool:
        """Return whether the sighting with this serial is stored."""
        return not self._queued or serial < self._queued[0].serial

    def open_run(self, uid: str) -> int:
        """Return the run of a SiteJob whose start is stored and whose end is not, 0 if none is known."""
        return self._tail.open_run(uid) if self._tail is not None else 0

    def look_for_deletions(self) -> None:
        """Queue the deletion of each recorded SiteJob that the store lacks. Takes time for every SiteJob."""
        if self._tail is not None:  # else reading the log does this
            for deletion in self._tail.find_deletions(self._store.uids(names.SITE_JOB.name, self._namespace)):
                self.add(deletion)

    def forget_segment(self, number: int) -> None:
        """Note that a segment was deleted."""
        was_full = self.full
        self.numbers.discard(number)
        if was_full and not self.full:
            self._work.set()

    async def flush(self) -> None:
        """Wait until the sightings that are queued now are stored."""
        serial = self._serial
        while not self.has(serial):
            await self._progress.wait()

    async def find_oldest_needed(self) -> int:
        """Return the number of the oldest segment that a new leader needs, once the log is read."""
        while self._tail is None:
            self._work.set()
            await self._progress.wait()
        return self._tail.oldest_needed

    async def run(self) -> None:
        """Store what is queued, until cancelled. Raises only LeadershipLost."""
        pause_seconds = 1.0
        while True:
            await self._wait_for_work()
            error = await self._try_to_write()
            if error is None:
                self.error, self._trying_since, pause_seconds = None, None, 1.0
                self._progress.set()
                self._progress.clear()
                await asyncio.sleep(0)  # passes without I/O must not delay the lease
                continue
            if str(error) != str(self.error):
                facts = {"namespace": self._namespace, "error": str(error)}
                log.warning("cannot store the audit log; retrying", extra=facts)
            self.error = error
            pause_seconds = RETRY_SECONDS if error.refused else pause_seconds
            await asyncio.sleep(max(pause_seconds * random.uniform(1.0, 1.2), min(error.retry_after, RETRY_SECONDS)))
            pause_seconds = min(2 * pause_seconds, RETRY_SECONDS)

    # -------------------------------------------------------------------------------------------------- within

    @property
    def _is_crowded(self) -> bool:
        """Whether to keep counting the segments, as the site's administrator may be deleting some."""
        return len(self.numbers) >= status.NEARLY_FULL

    async def _wait_for_work(self) -> None:
        if not self._queued and self.error is None:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(RETRY_SECONDS if self._is_crowded else None):
                    await self._work.wait()
        while self._namespace in self._store.forbidden:
            await asyncio.sleep(1.0)
        await self._pace.wait(0)
        self._work.clear()

    async def _try_to_write(self) -> ApiError | None:
        if self._trying_since is None:
            self._trying_since = time.monotonic()
        try:
            await self._write(await self._find_tail())
        except LeadershipLost:
            raise
        except ApiError as e:
            return e
        except Exception as e:  # a bug that one log triggers must not stop the others
            log.exception("unexpected error in the audit log", extra={"namespace": self._namespace})
            self._tail = None
            return ApiError(422, type(e).__name__, "see the operator's log", "append entries")
        return None

    async def _find_tail(self) -> Tail:
        """Return the end of the log. Reads it only at first, and if a failed write may have met another version."""
        if self._attempted is not None and (self._site.is_abandoned or await self._has_changed(self._attempted)):
            self._tail = None
        self._attempted = None
        if self._tail is None:
            self._tail = await self._read_tail()
            self.look_for_deletions()
        elif self.full or (self._is_crowded and time.monotonic() - self._counted_at >= RETRY_SECONDS):
            await self._count_segments()
        return self._tail

    async def _has_changed(self, segment: Segment) -> bool:
        raw = await self._read_segment(segment.number)
        return segment.stored != (segments.stored_as(raw) if raw is not None else {})

    async def _write(self, tail: Tail) -> None:
        """Store as many of the queued sightings as the last segment takes. Raises ApiError."""
        if not self.numbers and self._site.is_abandoned:  # as in a namespace that is being deleted
            self._complete(_Write(self._serial, "", ends_gap=False))
            return
        was_full, lost = tail.last.recorded.full, self._find_lost_head(tail.last.head)
        draft = tail.draft()
        serial = self._fill(draft, lost)
        write = _Write(serial, draft.lines, ends_gap=lost is not None or (was_full and not draft.recorded.full))
        stored = await self._send(tail.finish(draft), write) if write.lines else None
        tail.advance(draft, stored)
        self._complete(write)

    def _find_lost_head(self, last: Head) -> Head | None:
        """Return the head that was stored, if the log does not reach it."""
        head = self._head
        return head if head is not None and (head.chain != last.chain or head.seq > last.seq) else None

    def _fill(self, draft: Draft, lost: Head | None) -> int:
        """Add entries to a draft until it is full. Return the serial of the last sighting that is complete in it."""
        now, serial = datetime.now(UTC), 0
        if lost is not None:
            draft.add(now, [news.News("anchor", {"reason": "EntriesLost", "head": vars(lost)})])
        draft.add(now, news.of_room(draft.recorded, full=self.full))
        for queued in self._queued:
            if not draft.add_sighting(queued.time, queued.sighting):
                break
            serial = queued.serial
        return serial

    async def _send(self, segment: Segment, write: _Write) -> Segment:
        """Write a segment, and return it as stored."""
        self._attempted = segment
        self._unsure[segment.head.hash] = write
        if len(self._unsure) > _UNSURE:
            del self._unsure[next(iter(self._unsure))]
        self._pace.spend(1)
        send = self._cluster.apply if segment.stored else self._cluster.create
        raw = await send(segments.manifest(self._namespace, segment))
        self._attempted, self._head = None, segment.head
        self._unsure.clear()
        self.numbers.add(segment.number)
        return replace(segment, stored=segments.stored_as(raw))

    def _complete(self, write: _Write) -> None:
        """Log the entries of a write that has arrived, and release what has waited for it."""
        for line in write.lines.splitlines():
            entry = json.loads(line)
            log.info("audit: %s", entry["event"], extra={LOG_FIELD: entry})
        serials = []
        while self._queued and self._queued[0].serial <= write.serial:
            serials.append(self._queued.popleft().serial)
        self._site.on_stored(serials)
        if write.ends_gap:
            self._site.on_gap()

    # -------------------------------------------------------------------------------------------------- reading

    async def _read_tail(self) -> Tail:
        """Read the end of the stored log, and note whether it has a write whose response was lost."""
        await self._count_segments()
        raw = await self._read_segment(max(self.numbers)) if self.numbers else None
        last = segments.read(raw, f"operator/{self._namespace}/{secrets.token_hex(4)}")
        if raw is not None and last.full and not last.sealed:  # of release 0.3.0, whose leader could still append
            await self._cluster.apply(segments.sealing(raw, last))
            last = replace(last, sealed=True)
        tail = Tail(last, await self._read_earlier_records(last))
        if last.head.hash in self._unsure:
            self._head = last.head
            self._complete(self._unsure.pop(last.head.hash))
        if self._head is None and last.head.seq:
            self._head = last.head
        return tail

    async def _read_earlier_records(self, last: Segment) -> dict[int, Recorded]:
        """Return the records of the segments that the last one refers to, back to the first that is unreadable.

        Those of older segments may have been superseded in that one.
        """
        found = {}
        for number in range(last.number - 1, (last.since or last.number) - 1, -1):
            raw = await self._read_segment(number) if number in self.numbers else None
            records = segments.read_records(raw) if raw is not None else None
            if records is None:
                break
            found[number] = records[0]
        return found

    async def _count_segments(self) -> None:
        pages = self._cluster.pages(names.CONFIG_MAP, self._namespace, segments.LABELS, accept=METADATA)
        listed = {segments.number_of(raw["metadata"]["name"]) async for page, _ in pages for raw in page}
        self.numbers, self._counted_at = listed - {0}, time.monotonic()

    async def _read_segment(self, number: int) -> Raw | None:
        return await self._cluster.find(names.CONFIG_MAP, self._namespace, segments.name_of(number))
