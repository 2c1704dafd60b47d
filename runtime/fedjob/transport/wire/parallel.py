"""One transfer over several connections: a call for each chunk, within what the server grants."""

from __future__ import annotations

import contextlib
import math
import queue
import threading
import time
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from concurrent.futures import Future
from functools import partial
from typing import Any, Protocol, TypeVar

import grpc

from ...api.limits import STALL_SECONDS
from ...errors import TransportError
from ...tensors.safetensors import MAX_HEADER_BYTES
from ..objects.chunks import CHUNK_BYTES, Chunk, Range
from ..objects.parallelism import CHUNKS_PER_CONNECTION, PARALLEL_BYTES, Parallelism
from ..objects.schedule import Request, Schedule
from ..objects.windows import MOST_CHUNKS
from . import frames
from . import wire_pb2 as wire
from .decode import read_message
from .options import SERVICE, UPLOAD_KEY
from .status import Gone, PermissionDenied, error_of

T = TypeVar("T")
_NEAR_SECONDS = 0.02  # of a round trip, below which Linux's default buffers fill 1 Gbit/s
_PROBES = 8  # at most, to tell a busy machine from a long link
_PROBE_SECONDS, _PROBE_FAR_SECONDS = 0.5, 0.15
_RENEW_SECONDS = 0.5  # of a grant
_TICK_SECONDS = 0.05
_AHEAD_BYTES = 2 * MOST_CHUNKS * CHUNK_BYTES  # of a download, which may wait in memory for its header


class Connections(Protocol):
    """A site's connections with one certificate. channel: that of the control stream."""

    channel: grpc.Channel

    def numbered(self, number: int, *, far: bool = True) -> grpc.Channel:
        """Return a connection for chunks, which opens with its first call."""

    def keep(self, count: int) -> None:
        """Close the connections from this number on."""


class Link:
    """What a site has learned about the way to its server."""

    def __init__(self) -> None:
        self.far: bool | None = None  # whether the first answer took long; None before it
        self._round_trip = math.inf  # seconds, the least seen; 0 if the server takes no parallel transfers
        self._parallelism: dict[bool, Parallelism] = {}  # by whether it is that of uploads
        self._last: wire.Grant | None = None
        self._turns = {False: threading.Lock(), True: threading.Lock()}  # a site has one grant for each direction

    @contextlib.contextmanager
    def transfer(self, connections: Connections, size: int, *, upload: bool) -> Iterator[Transfer | None]:
        """Yield a transfer of `size` bytes; None if one stream serves it better. Raises TransportError."""
        if size < PARALLEL_BYTES or self._round_trip < _NEAR_SECONDS:
            yield None
            return
        with self._turns[upload], contextlib.closing(Lease(connections.channel, upload, self._measured)) as lease:
            if self._round_trip == math.inf:
                self._probe(lease)
            if self._round_trip >= _NEAR_SECONDS:
                parallelism = self._parallelism.setdefault(upload, Parallelism(self._round_trip))
                lease.renew(parallelism.window)
                # This saves a download a round trip, and the server's memory is safe: it sends only so much at once.
                lease.granted = None if upload else self._last
                yield Transfer(connections, lease, parallelism, self._turns[not upload], self._round_trip)
                self._last = lease.granted
                return
        yield None

    def _probe(self, lease: Lease) -> None:
        until = time.monotonic() + (_PROBE_FAR_SECONDS if self.far else _PROBE_SECONDS)
        for _ in range(_PROBES):
            began = time.monotonic()
            error = lease.ask(MOST_CHUNKS).exception()
            if error and error.code() != grpc.StatusCode.UNIMPLEMENTED:
                raise error_of(error)
            self._measured(0.0 if error else time.monotonic() - began)
            if self._round_trip < _NEAR_SECONDS or time.monotonic() > until:
                return

    def _measured(self, seconds: float) -> None:
        self._round_trip = min(self._round_trip, seconds)


class Lease:
    """The server's grant for one transfer, which lapses unless it is renewed. measured: takes each round trip."""

    def __init__(self, channel: grpc.Channel, upload: bool, measured: Callable[[float], None]) -> None:
        self._call = channel.unary_unary(
            f"/{SERVICE}/Reserve", wire.Demand.SerializeToString, partial(read_message, wire.Grant)
        )
        self._upload, self._measured = upload, measured
        self._asked_at = -math.inf
        self._answer: Any = None
        self.granted: wire.Grant | None = None

    def ask(self, window: int) -> Any:
        """Ask for a window, and return the future of the answer."""

        def answered(answer: Any) -> None:
            if answer.code() == grpc.StatusCode.OK:
                self._measured(time.monotonic() - began)
            elif answer.code() == grpc.StatusCode.UNIMPLEMENTED:
                self._measured(0.0)

        began = self._asked_at = time.monotonic()
        self._answer = self._call.future(wire.Demand(upload=self._upload, window=window), STALL_SECONDS.value)
        self._answer.add_done_callback(answered)  # which also keeps the call alive
        return self._answer

    def renew(self, window: int) -> None:
        """Ask again if that is due."""
        if self._answer is None and time.monotonic() - self._asked_at >= _RENEW_SECONDS:
            self.ask(window)

    def grant(self) -> wire.Grant:
        """Return the newest grant; waits only for the first. Raises TransportError."""
        if self.granted is None or (self._answer is not None and self._answer.done()):
            if error := self._answer.exception():
                raise error_of(error)
            self.granted, self._answer = self._answer.result(), None
        return self.granted

    def close(self) -> None:
        """Give the window back."""
        with contextlib.suppress(ValueError):  # the channel is closed
            self.ask(0)


class Transfer:
    """Moves chunks on the calling thread. Its methods raise TransportError once no connection works.

    opposite: held by a transfer in the other direction, which uses the same connections. round_trip: in seconds.
    """

    def __init__(
        self,
        connections: Connections,
        lease: Lease,
        parallelism: Parallelism,
        opposite: threading.Lock,
        round_trip: float,
    ) -> None:
        self._connections, self._lease, self._parallelism, self._opposite = connections, lease, parallelism, opposite
        self.round_trip = round_trip
        self.window = 1  # chunks that may be in flight now
        self.server_backlog_seconds = 0.0  # see `Grant` in wire.proto

    def get(
        self, digest: str, ranges: Sequence[Range], ask_for_delta: Callable[[], wire.Deltas] | None = None
    ) -> Iterator[Chunk]:
        """Yield the chunks in ascending ranges of a tensor file: in order to the end of its header, then as they come.

        ask_for_delta: is called for each chunk but the first, which has the length of the header and must be plain.
        """

        def prepare(chunk: Range) -> wire.Wanted:
            deltas = ask_for_delta() if ask_for_delta and chunk.start else None
            return wire.Wanted(digest=digest, start=chunk.start, stop=chunk.stop, deltas=deltas)

        def start(channel: grpc.Channel, request: wire.Wanted) -> Any:
            return channel.unary_unary(f"/{SERVICE}/GetChunk", None, frames.read_chunk).future(
                request.SerializeToString(), 2 * STALL_SECONDS.value
            )

        schedule, early, header_end = Schedule(ranges), dict[int, Chunk](), 8 + MAX_HEADER_BYTES
        with contextlib.closing(self._replies(schedule, prepare, start)) as replies:
            for at in (at for each in ranges for at in range(each.start, each.stop, CHUNK_BYTES)):
                if at >= header_end:
                    break
                schedule.before = at + _AHEAD_BYTES
                while at not in early:
                    chunk, reply = next(replies)
                    early[chunk.start] = reply
                if at == 0:
                    header_end = min(header_end, 8 + int.from_bytes(early[0].data[:8], "little"))
                yield early.pop(at)
            schedule.before = math.inf
            yield from (early.pop(at) for at in sorted(early))
            yield from (reply for _, reply in replies)

    def put(
        self,
        upload: str,
        ranges: Iterable[Range],
        read: Callable[[Range], Chunk | Future[Chunk]],
        count: Callable[[Chunk], None],
    ) -> Generator[object]:
        """Send the ranges of an announced upload; yield whenever the server has written a chunk.

        read: returns a chunk, or its future while a worker codes it. count: is called for each chunk that leaves.
        """

        def start(channel: grpc.Channel, piece: Chunk) -> Any:
            count(piece)
            return channel.unary_unary(f"/{SERVICE}/PutChunk").future(
                frames.chunk(piece), 2 * STALL_SECONDS.value, [(UPLOAD_KEY, upload)]
            )

        return self._replies(Schedule(ranges), read, start)

    def _replies(
        self, schedule: Schedule, prepare: Callable[[Range], T | Future[T]], start: Callable[[grpc.Channel, T], Any]
    ) -> Generator[tuple[Range, Any]]:
        """Make a call for each chunk, and yield the replies. prepare: returns the message for `start`, or its future."""
        calls: dict[Request, Any] = {}  # or the futures of their messages
        ended: queue.SimpleQueue[Request] = queue.SimpleQueue()

        def advance(request: Request, message: T | Future[T]) -> None:
            if isinstance(message, Future):
                calls[request] = message
            else:
                calls[request] = start(self._connections.numbered(request.connection), message)
            calls[request].add_done_callback(lambda _: ended.put(request))

        failure = TransportError("no connection works")
        self._parallelism.begin(time.monotonic())
        try:
            while not schedule.done:
                count, window = self._limits(schedule)
                if not schedule.usable(count, time.monotonic()) and not schedule.open:
                    raise failure
                while request := schedule.next(count, window, time.monotonic()):
                    advance(request, prepare(request.chunk))
                try:
                    request = ended.get(timeout=_TICK_SECONDS)
                except queue.Empty:
                    continue
                if (call := calls.pop(request, None)) is None:  # another request for its chunk was faster
                    continue
                if isinstance(call, Future):
                    advance(request, call.result())
                    continue
                if call.code() != grpc.StatusCode.OK:
                    if isinstance(failure := error_of(call), PermissionDenied | Gone):
                        raise failure
                    schedule.failed(request, time.monotonic())
                    self._parallelism.failed(request.connection, request.since, time.monotonic())
                    continue
                schedule.arrived(request, time.monotonic())
                if request.chunk.stop - request.chunk.start == CHUNK_BYTES:
                    self._parallelism.arrived(time.monotonic())
                for other in [other for other in calls if other.chunk == request.chunk]:
                    calls.pop(other).cancel()
                yield request.chunk, call.result()
        finally:
            for call in calls.values():
                call.cancel()

    def _limits(self, schedule: Schedule) -> tuple[int, int]:
        """Return the number of connections and the window to use now, and close further connections once idle."""
        overshot = self._parallelism.overshot(time.monotonic())
        grant = self._lease.grant()
        self._lease.renew(self._parallelism.window)
        window = max(min(grant.window, self._parallelism.window), 1)
        self.window, self.server_backlog_seconds = window, grant.backlog_seconds
        count = max(min(grant.connections, self._parallelism.connections, window // CHUNKS_PER_CONNECTION), 1)
        busy = () if overshot else (request.connection + 1 for request in schedule.open)
        if self._opposite.acquire(blocking=False):
            try:
                self._connections.keep(max([self._parallelism.connections, *busy]))
            finally:
                self._opposite.release()
        return count, window
