"""Which chunk of a transfer travels on which connection.  PURE

Each chunk is a request of its own, so a fast connection carries more of them. A late chunk is requested again on
another connection, so that the slowest one holds up neither the receiver nor the end of the transfer.
"""

from __future__ import annotations

import math
import statistics
from collections import Counter, deque
from collections.abc import Iterable
from dataclasses import dataclass

from .chunks import CHUNK_BYTES, Range

_LATE = 1.5  # times the usual duration of a request
_FORGET = 10  # times its duration, after which a slow request no longer counts against its connection
_REST_SECONDS = 2.0  # of a connection after a failure; doubled with each further one in a row


@dataclass(frozen=True)
class Request:
    """A chunk on a connection, since a time in seconds."""

    chunk: Range
    connection: int
    since: float


class Schedule:
    """The requests for some ranges. open: those without an outcome, oldest first.

    ahead: bytes beyond the first missing chunk from which none is requested.
    """

    def __init__(self, ranges: Iterable[Range], ahead: float = math.inf) -> None:
        self._waiting, self._ahead = deque(ranges), ahead
        self.open: list[Request] = []
        self._durations: deque[float] = deque(maxlen=64)
        self._last: dict[int, tuple[float, float]] = {}  # duration and end of the last request, by connection
        self._overtaken = -math.inf  # the start of the newest request that has succeeded
        self._failures = Counter[int]()
        self._rests_until: dict[int, float] = {}

    @property
    def done(self) -> bool:
        """Whether every chunk has arrived."""
        return not (self._waiting or self.open)

    def usable(self, connections: int, now: float) -> list[int]:
        """Return those of the first connections that have not just failed."""
        return [each for each in range(connections) if self._rests_until.get(each, now) <= now]

    def next(self, connections: int, window: int, now: float) -> Request | None:
        """Return a request to make now, if any."""
        if len(self.open) >= window or not (usable := self.usable(connections, now)):
            return None
        usual = statistics.median(self._durations) if self._durations else math.inf
        if chunk := self._late(now - _LATE * usual):
            tried = {request.connection for request in self.open if request.chunk == chunk}
            if others := [each for each in usable if each not in tried]:
                return self._start(chunk, others, usual, now)
        return self._start(self._take(), usable, usual, now) if self._room() > 0 else None

    def arrived(self, request: Request, now: float) -> None:
        """Close all requests for the chunk of this one."""
        for each in [each for each in self.open if each.chunk == request.chunk]:
            self.open.remove(each)
            if each.since <= request.since:
                self._last[each.connection] = (now - each.since, now)
        self._durations.append(now - request.since)
        self._overtaken = max(self._overtaken, request.since)
        del self._failures[request.connection]

    def failed(self, request: Request, now: float) -> None:
        """Close a request, and leave its chunk to another connection."""
        self.open.remove(request)
        if self._rests_until.get(request.connection, now) <= now:
            self._rests_until[request.connection] = now + _REST_SECONDS * 2 ** self._failures[request.connection]
            self._failures[request.connection] += 1
        if all(other.chunk != request.chunk for other in self.open):
            self._waiting = deque(sorted([request.chunk, *self._waiting], key=lambda each: (each.part, each.start)))

    def _take(self) -> Range:
        first = self._waiting.popleft()
        stop = min(first.start + CHUNK_BYTES, first.stop)
        if stop < first.stop:
            self._waiting.appendleft(Range(first.part, stop, first.stop))
        return Range(first.part, first.start, stop)

    def _room(self) -> float:
        """Return how many more bytes may be requested before the first missing chunk arrives."""
        if not self._waiting:
            return 0
        start = self._waiting[0].start
        return min((request.chunk.start for request in self.open), default=start) + self._ahead - start

    def _late(self, due: float) -> Range | None:
        """Return a chunk that was last requested before `due`, if the transfer is about to wait for it."""
        if self._waiting:
            if self._room() >= self._ahead / 4:
                return None
            due = min(due, self._overtaken)  # if all are late, the link is to blame
        newest = {request.chunk: request.since for request in self.open}
        return next((chunk for chunk, since in newest.items() if since < due), None)

    def _start(self, chunk: Range, connections: list[int], usual: float, now: float) -> Request:
        """Put a chunk on the connection that should deliver it first."""
        load = Counter(request.connection for request in self.open)
        seconds = {each: took for each, (took, at) in self._last.items() if now - at < _FORGET * took}
        for request in self.open:
            seconds[request.connection] = max(seconds.get(request.connection, 0.0), now - request.since)
        best = min(connections, key=lambda each: (load[each] + 1) * max(seconds.get(each, 0.0) / usual, 1.0) ** 3)
        self.open.append(Request(chunk, best, now))
        return self.open[-1]
