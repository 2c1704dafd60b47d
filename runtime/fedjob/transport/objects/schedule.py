"""Which chunk of a transfer travels on which connection.  PURE

Each chunk is a request of its own, so a fast connection carries more of them. When no new chunk may start, a late
one is requested again on an idle connection, so that the slowest connection does not decide when the transfer ends.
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

    before: no chunk from this offset on is requested, as the receiver waits for an earlier one.
    """

    def __init__(self, ranges: Iterable[Range]) -> None:
        self._waiting, self.before = deque(ranges), math.inf
        self.open: list[Request] = []
        self._durations: deque[float] = deque(maxlen=64)
        self._last: dict[int, tuple[float, float]] = {}  # duration and end of the last request, by connection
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
        if self._waiting and self._waiting[0].start < self.before:
            return self._start(self._take(), usable, usual, now)
        if len(self.open) > window / 2:  # the link is still busy
            return None
        idle = sorted(set(usable) - {request.connection for request in self.open})
        newest = {request.chunk: request.since for request in self.open}
        late = [chunk for chunk, since in newest.items() if now - since > _LATE * usual]
        return self._start(late[0], idle, usual, now) if late and idle else None

    def arrived(self, request: Request, now: float) -> None:
        """Close all requests for the chunk of this one."""
        for each in [each for each in self.open if each.chunk == request.chunk]:
            self.open.remove(each)
            if each.since <= request.since:
                self._last[each.connection] = (now - each.since, now)
        self._durations.append(now - request.since)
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

    def _start(self, chunk: Range, connections: list[int], usual: float, now: float) -> Request:
        """Put a chunk on the connection that should deliver it first."""
        load = Counter(request.connection for request in self.open)
        seconds = {each: took for each, (took, at) in self._last.items() if now - at < _FORGET * took}
        for request in self.open:
            seconds[request.connection] = max(seconds.get(request.connection, 0.0), now - request.since)
        best = min(connections, key=lambda each: (load[each] + 1) * max(seconds.get(each, 0.0) / usual, 1.0) ** 3)
        self.open.append(Request(chunk, best, now))
        return self.open[-1]
