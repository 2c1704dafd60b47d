"""One download or upload: a stream of ranges on each of one or more connections, within a window of bytes."""

from __future__ import annotations

import contextlib
import queue
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import Protocol

import grpc

from ...base.idle_cores import IdleCores
from ...errors import TransportError
from ..objects.chunks import CHUNK_BYTES, WINDOW_CHUNKS, Range
from ..objects.link_speed import LinkSpeed
from ..objects.parallelism import CHUNKS_PER_CONNECTION, Parallelism
from ..objects.schedule import Request, Schedule
from ..objects.windows import MOST_CHUNKS
from .lease import Lease
from .status import Gone, PermissionDenied
from .streams import REQUEST_CHUNKS, Event, Method, Stream, drain

_TICK_SECONDS = 0.05
_NEWEST_WEIGHT = 0.25  # in the moving average of a chunk's size


class Connections(Protocol):
    """A site's connections with one certificate. channel: that of the control stream. submit: its call Submit."""

    channel: grpc.Channel
    submit: Method

    def numbered(self, number: int, *, far: bool = True) -> grpc.Channel:
        """Return a connection for chunks, which opens with its first call."""

    def keep(self, count: int) -> None:
        """Close the connections from this number on."""


@dataclass(frozen=True)
class Spread:
    """What a transfer over several connections obeys. opposite: held by such a transfer in the other direction."""

    lease: Lease
    parallelism: Parallelism
    opposite: threading.Lock
    is_upload: bool


class Transfer:
    """Assigns ranges to streams, on the calling thread. Its methods raise TransportError once no connection works.

    window: of a single connection, in plain chunks. chunk_bytes: that recent chunks took of the window.
    """

    def __init__(self, connections: Connections, speed: LinkSpeed, spread: Spread | None, *, is_far: bool) -> None:
        self.connections = connections
        self.is_parallel = spread is not None
        self.schedule = Schedule(())
        self.window = WINDOW_CHUNKS
        self.chunk_bytes = CHUNK_BYTES
        self.streams: dict[int, Stream] = {}  # by connection
        self._speed = speed
        self._idle = IdleCores()
        self._spread = spread
        self._is_far = is_far or self.is_parallel
        # Whatever the server sends, only so many replies wait in memory.
        self._events: queue.Queue[Event | None] = queue.Queue(MOST_CHUNKS if spread else WINDOW_CHUNKS)
        self._failure = TransportError("no connection works")
        self._is_closed = False

    @property
    def even_chunks(self) -> int:
        """The number of chunks that take as long as a plain one. Requests of that size spread evenly."""
        return min(max(round(CHUNK_BYTES / self.chunk_bytes), 1), REQUEST_CHUNKS)

    def begin(self, ranges: Iterable[Range]) -> None:
        """Replace the ranges that are to travel."""
        self.schedule = Schedule(ranges)
        if self._spread:
            self._spread.parallelism.begin(time.monotonic())

    def open(self, method: Method) -> Stream:
        """Start a call whose replies `wait` returns."""
        return Stream(method, self._report)

    def assign(
        self, find_method: Callable[[grpc.Channel], Method] | None, chunks: int, chunk_bytes: int
    ) -> Iterator[tuple[Stream, Request]]:
        """Yield the requests that fit in the window, each with the stream on which the caller must send it.

        find_method: for a connection that has no stream; None if the caller has opened the only one.
        chunks, chunk_bytes: see `Schedule.next`.
        """
        count, window = self._find_limits(self._spread) if self._spread else (1, self.window)
        if not (self.schedule.done or self.schedule.open or self.schedule.usable(count, time.monotonic())):
            raise self._failure
        while request := self.schedule.next(count, window * CHUNK_BYTES, time.monotonic(), chunks, chunk_bytes):
            if find_method:
                channel = self.connections.numbered(request.connection, far=self._is_far)
                if request.connection not in self.streams:
                    self.streams[request.connection] = self.open(find_method(channel))
            stream = self.streams[request.connection]
            stream.requests.append(request)
            yield stream, request

    def wait(self) -> Event | None:
        """Return the next event of an open stream; None if it is time to call `assign` again."""
        try:
            event = self._events.get(timeout=_TICK_SECONDS if self.is_parallel else None)
        except queue.Empty:
            return None
        return event if event and not event.stream.is_closed else None

    def wake(self) -> None:
        """End `wait` from another thread, as the window has more room."""
        with contextlib.suppress(queue.Full):
            self._events.put_nowait(None)

    def count_chunk(self, window_bytes: int) -> None:
        """Note the size of a chunk. Any thread may call this, as a lost update only delays an estimate."""
        self.chunk_bytes += round(_NEWEST_WEIGHT * (window_bytes - self.chunk_bytes))

    def finish_request(self, stream: Stream, size: int, now: float) -> None:
        """Close the oldest request of a stream, whose `size` bytes on the wire have all arrived."""
        request = stream.requests.popleft()
        stream.chunks += request.range.chunk_count
        # Work that a slow link causes, for coding or for further connections, must not make the link look fast.
        is_light = not self.is_parallel and self.chunk_bytes == CHUNK_BYTES
        self._speed.count(size, request.since, now, self._idle.read() if is_light else 1.0)
        if request not in self.schedule.open:  # another connection was faster
            return
        self.schedule.arrived(request, now)
        if self._spread and request.range.stop - request.range.start >= CHUNK_BYTES:
            self._spread.parallelism.arrived(now, request.window_bytes)

    def fail(self, stream: Stream, error: TransportError) -> None:
        """Leave the requests of a stream that has ended to other connections."""
        if isinstance(error, PermissionDenied | Gone):
            raise error
        self._failure = error
        self.streams = {number: each for number, each in self.streams.items() if each is not stream}
        stream.close()
        for request in stream.requests:
            if request in self.schedule.open:
                self.schedule.failed(request, time.monotonic())
            if self._spread:
                self._spread.parallelism.failed(request.connection, request.since, time.monotonic())

    def close(self) -> None:
        """End all streams, and drop their replies."""
        self._is_closed = True
        for stream in self.streams.values():
            stream.close()
        self.streams.clear()
        drain(self._events)

    def _report(self, event: Event) -> None:
        if not self._is_closed:
            self._events.put(event)

    def _find_limits(self, spread: Spread) -> tuple[int, int]:
        """Return the number of connections and the window to use now, and close further connections once idle."""
        parallelism = spread.parallelism
        overshot = parallelism.overshot(time.monotonic())
        grant = spread.lease.grant()
        spread.lease.renew(parallelism.window)
        window = max(min(grant.window, parallelism.window), 1)
        count = max(min(grant.connections, parallelism.connections, window // CHUNKS_PER_CONNECTION), 1)
        # The chunks of a dropped upload would still drain from the buffers of a proxy, and then travel again.
        drops_busy = overshot and not spread.is_upload
        busy = () if drops_busy else (request.connection + 1 for request in self.schedule.open)
        if spread.opposite.acquire(blocking=False):
            try:
                self.connections.keep(max([parallelism.connections, *busy]))
            finally:
                spread.opposite.release()
        return count, window
