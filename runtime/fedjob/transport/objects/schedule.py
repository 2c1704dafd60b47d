"""Which range of a transfer travels on which connection.  PURE

Each range is a request of its own, so a fast connection carries more of them. When no new range may start, a late
one is requested again on an idle connection, so that the slowest connection does not decide when the transfer ends.
A request that only waits for its turn on a slow link is not late, and a second one would take the link's time.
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


@dataclass(eq=False)
class Request:
    """A range on a connection, since a time in seconds. window_bytes: that it takes, as far as they are known."""

    range: Range
    connection: int
    since: float
    window_bytes: int


class Schedule:
    """The requests for some ranges. open: those without an outcome, oldest first.

    before: no chunk from this offset on is requested, as the receiver waits for an earlier one.
    """

    def __init__(self, ranges: Iterable[Range]) -> None:
        self._waiting, self.before = deque(ranges), math.inf
        self.open: list[Request] = []
        self._durations: deque[float] = deque(maxlen=64)
        self._last: dict[int, tuple[float, float]] = {}  # duration and end of the last request, by connection
        self._began_at, self._last_arrival_at = math.inf, -math.inf
        self._arrived_bytes = 0
        self._failures = Counter[int]()
        self._rests_until: dict[int, float] = {}

    @property
    def done(self) -> bool:
        """Whether every chunk has arrived."""
        return not (self._waiting or self.open)

    @property
    def is_all_requested(self) -> bool:
        """Whether every chunk has arrived or is on its way."""
        return not self._waiting

    def usable(self, connections: int, now: float) -> list[int]:
        """Return those of the first connections that have not just failed."""
        return [each for each in range(connections) if self._rests_until.get(each, now) <= now]

    def next(
        self, connections: int, window: int, now: float, chunks: int = 1, chunk_bytes: int = CHUNK_BYTES
    ) -> Request | None:
        """Return a request for at most `chunks` chunks to make now, if any.

        window: in bytes. chunk_bytes: that each chunk is expected to take of it.
        """
        chunks = min(chunks, window // chunk_bytes)
        in_flight = sum(request.window_bytes for request in self.open)
        if in_flight + chunks * chunk_bytes > window or not (usable := self.usable(connections, now)):
            return None
        usual = statistics.median(self._durations) if self._durations else math.inf
        if self._waiting and self._waiting[0].start < self.before:
            return self._start(self._take(chunks), chunk_bytes, usable, usual, now)
        if in_flight > window / 2 or self._may_be_draining(in_flight, now):  # the link is still busy
            return None
        idle = sorted(set(usable) - {request.connection for request in self.open})
        newest = {request.range: request.since for request in self.open}
        late = [wanted for wanted, since in newest.items() if now - since > _LATE * usual]
        return self._start(late[0], chunk_bytes, idle, usual, now) if late and idle else None

    def _may_be_draining(self, in_flight: int, now: float) -> bool:
        """Return whether the bytes in flight may still be on their way, at the rate of the transfer so far."""
        if not self._arrived_bytes:
            return True
        seconds_per_byte = (self._last_arrival_at - self._began_at) / self._arrived_bytes
        return now - self._last_arrival_at < _LATE * in_flight * seconds_per_byte

    def arrived(self, request: Request, now: float) -> None:
        """Close all requests for the range of this one."""
        for each in [each for each in self.open if each.range == request.range]:
            self.open.remove(each)
            if each.since <= request.since:
                self._last[each.connection] = (now - each.since, now)
        self._durations.append(now - request.since)
        self._began_at = min(self._began_at, request.since)
        self._last_arrival_at = now
        self._arrived_bytes += request.window_bytes
        del self._failures[request.connection]

    def failed(self, request: Request, now: float) -> None:
        """Close a request, and leave its range to another connection."""
        self.open.remove(request)
        if self._rests_until.get(request.connection, now) <= now:
            self._rests_until[request.connection] = now + _REST_SECONDS * 2 ** self._failures[request.connection]
            self._failures[request.connection] += 1
        if all(other.range != request.range for other in self.open):
            self._waiting = deque(sorted([request.range, *self._waiting], key=lambda each: (each.part, each.start)))

    def _take(self, chunks: int) -> Range:
        first = self._waiting.popleft()
        stop = min(first.start + chunks * CHUNK_BYTES, first.stop)
        if stop < first.stop:
            self._waiting.appendleft(Range(first.part, stop, first.stop))
        return Range(first.part, first.start, stop)

    def _start(self, wanted: Range, chunk_bytes: int, connections: list[int], usual: float, now: float) -> Request:
        """Put a range on the connection that should deliver it first."""
        load = Counter(request.connection for request in self.open)
        seconds = {each: took for each, (took, at) in self._last.items() if now - at < _FORGET * took}
        for request in self.open:
            seconds[request.connection] = max(seconds.get(request.connection, 0.0), now - request.since)
        best = min(connections, key=lambda each: (load[each] + 1) * max(seconds.get(each, 0.0) / usual, 1.0) ** 3)
        self.open.append(Request(wanted, best, now, wanted.chunk_count * chunk_bytes))
        return self.open[-1]
