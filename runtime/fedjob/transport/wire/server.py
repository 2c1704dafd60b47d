"""gRPC server: authentication, limits on connections and calls, and mapping of errors to status codes."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import threading
import time
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Any, Protocol, cast, runtime_checkable

import grpc
import grpc.aio

from ...api.limits import (
    CHUNK_CALLS,
    CONNECTIONS,
    FIRST_MESSAGE_SECONDS,
    HANDSHAKE_SECONDS,
    IDLE_SECONDS,
    OPEN_CALLS,
    SPARE_CONNECTIONS,
    STALL_SECONDS,
)
from ...errors import TransportError
from ...trust.security.certificates import Credentials, not_after
from ..objects.chunks import Chunk
from . import frames
from . import wire_pb2 as wire
from .calls import REVOKED, OpenCalls
from .liveness import Liveness
from .options import CONNECTION_OPTIONS, PATIENT_MILLISECONDS, SERVICE, UPLOAD_KEY
from .peer_connections import PeerConnections

log = logging.getLogger(__name__)

_READ_BYTES = 256 << 10
SERVER_OPTIONS = [
    *CONNECTION_OPTIONS,
    ("grpc.http2.ping_timeout_ms", PATIENT_MILLISECONDS),
    ("grpc.http2.min_recv_ping_interval_without_data_ms", 2_000),
    # A busy machine sends delayed pings in bursts. Closing its connection for that would make things worse.
    ("grpc.http2.max_ping_strikes", 0),
    ("grpc.so_reuseport", 0),
    # Each connection keeps its read buffer, which gRPC would let grow to 4 MiB.
    ("grpc.experimental.tcp_max_read_buffer_size", _READ_BYTES),
    # Limits on unauthenticated peers; docs/reference/limits.md has the reasons.
    ("grpc.max_allowed_incoming_connections", CONNECTIONS.value),
    ("grpc.server_handshake_timeout_ms", HANDSHAKE_SECONDS.value * 1000),
    ("grpc.max_connection_idle_ms", IDLE_SECONDS.value * 1000),
    ("grpc.max_concurrent_streams", OPEN_CALLS.value),
]


class Refused(Exception):  # noqa: N818 - a response, not a fault
    """The peer may not make this call."""


class NotThere(Exception):  # noqa: N818
    """The requested object does not exist, or no longer."""


class Unreadable(Exception):  # noqa: N818
    """The peer sent an invalid message."""


class Service(Protocol):
    """Handlers of the three calls. peer: the URI SAN of the caller's certificate; None unless it has exactly one."""

    def attend(self, peer: str | None, events: AsyncIterator[wire.Upward]) -> AsyncIterator[wire.Downward]:
        """Serve a site's control stream."""

    def fetch(self, peer: str | None, wanted: wire.Wanted) -> AsyncIterator[bytes]:
        """Send chunks of an object, encoded: each copy of them counts when many sites download."""

    def submit(self, peer: str | None, frames: AsyncIterator[wire.Frame | Chunk]) -> AsyncIterator[wire.Reply]:
        """Receive a result."""


@runtime_checkable
class ParallelService(Protocol):
    """Handlers of the calls that stream ranges on one or more connections."""

    @property
    def granted_connections(self) -> int:
        """Connections that a peer may have for its transfers."""

    def reserve(self, peer: str | None, demand: wire.Demand) -> wire.Grant:
        """Grant a window and connections."""

    def fetch_ranges(self, peer: str | None, requests: AsyncIterator[wire.Wanted]) -> AsyncIterator[bytes]:
        """Send the chunks of each range, encoded."""

    def submit_ranges(self, peer: str | None, upload: str, pieces: AsyncIterator[Chunk]) -> AsyncIterator[wire.Ack]:
        """Receive chunks of an open upload."""


def _is_news(record: logging.LogRecord) -> bool:
    """Drop gRPC's records of peers that disconnected in mid-stream; the end of the control stream is logged already."""
    return "ExecuteBatchError" not in record.getMessage()


logging.getLogger("grpc._cython.cygrpc").addFilter(_is_news)


async def serve(
    service: Service,
    address: str,
    credentials: Credentials,
    newest: Callable[[], Credentials] | None = None,
    sharers: int = 1,
    calls: OpenCalls | None = None,
) -> tuple[grpc.aio.Server, int]:
    """Start a server on `address` ("host:port"; port 0 for any free one); return it and its port.

    Clients need a certificate from a CA in `credentials`, and are disconnected when it expires. newest:
    returns the current credentials, called before each handshake. sharers: number of processes that call
    with one certificate. calls: through which to revoke peers. Raises TransportError if the address cannot be bound.
    """
    server = grpc.aio.server(options=SERVER_OPTIONS)
    calls = calls or OpenCalls()
    liveness = Liveness()
    handlers = _handlers(service, calls, liveness, sharers * OPEN_CALLS.value)
    if isinstance(service, ParallelService):
        handlers |= _parallel_handlers(service, calls, liveness)
        calls.connections = PeerConnections(service.granted_connections + SPARE_CONNECTIONS.value)
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler(SERVICE, handlers),))
    tls = server_tls(credentials, newest or (lambda: credentials))
    try:
        port = server.add_secure_port(address, tls)
    except RuntimeError as e:
        raise TransportError(f"cannot listen on {address}: {e}") from e
    await server.start()
    return server, port


def server_tls(credentials: Credentials, newest: Callable[[], Credentials]) -> Any:
    """Return gRPC's credentials for a server that requires client certificates. newest: as in `serve`."""
    return grpc.dynamic_ssl_server_credentials(_configuration(credentials), _Changes(credentials, newest), True)


def _configuration(credentials: Credentials) -> Any:
    return grpc.ssl_server_certificate_configuration([(credentials.key_pem, credentials.cert_pem)], credentials.ca_pem)


class _Changes:
    """Callback through which gRPC fetches credentials before each handshake, on its own threads; None if unchanged."""

    def __init__(self, credentials: Credentials, newest: Callable[[], Credentials]) -> None:
        self._used, self._newest = credentials, newest
        self._lock = threading.Lock()

    def __call__(self) -> Any:
        with self._lock:
            newest = self._newest()
            if newest == self._used:
                return None
            self._used = newest
            return _configuration(newest)


def _handlers(
    service: Service, calls: OpenCalls, liveness: Liveness, most_calls: int
) -> dict[str, grpc.RpcMethodHandler]:
    counted = partial(_counted, calls, most_calls)

    async def attend(_requests: object, context: Any) -> AsyncIterator[wire.Downward]:
        replies = service.attend(peer_of(context), _messages(context, float("inf")))
        replies = _until(peers_end(context), replies)
        replies = liveness.watch(replies, context, peer_of(context), wire.Downward(), is_control=True)
        async for event in _answered(counted(replies, context), context):
            yield event

    async def fetch(_requests: object, context: Any) -> AsyncIterator[bytes]:
        pieces = _while(peers_end(context), _fetched(service, context))
        pieces = liveness.watch(pieces, context, peer_of(context), None)
        async for piece in _answered(counted(_not_stalled(calls, pieces, context), context), context):
            yield piece

    async def submit(_requests: object, context: Any) -> AsyncIterator[wire.Reply]:
        replies = service.submit(peer_of(context), _messages(context, STALL_SECONDS.value, liveness=liveness))
        replies = liveness.watch(_until(peers_end(context), replies), context, peer_of(context), wire.Reply())
        async for reply in _answered(counted(replies, context), context):
            yield reply

    streams = grpc.stream_stream_rpc_method_handler
    return {
        "Attend": streams(attend, _reading(partial(frames.read_small, wire.Upward)), wire.Downward.SerializeToString),
        # Clients send one message. It is read as a stream here, so that waiting for it has a deadline.
        "Fetch": streams(fetch, _reading(partial(frames.read_small, wire.Wanted)), None),
        "Submit": streams(submit, _reading(frames.read_frame), wire.Reply.SerializeToString),
    }


def _parallel_handlers(
    service: ParallelService, calls: OpenCalls, liveness: Liveness
) -> dict[str, grpc.RpcMethodHandler]:
    async def reserve(context: Any) -> AsyncIterator[bytes]:
        yield service.reserve(peer_of(context), await _only(context, FIRST_MESSAGE_SECONDS.value)).SerializeToString()

    def fetch_ranges(context: Any) -> AsyncIterator[bytes]:
        return service.fetch_ranges(peer_of(context), _messages(context, STALL_SECONDS.value))

    async def submit_ranges(context: Any) -> AsyncIterator[bytes]:
        upload = dict(context.invocation_metadata()).get(UPLOAD_KEY, "")
        pieces = _messages(context, STALL_SECONDS.value, STALL_SECONDS.value, liveness)
        async for ack in service.submit_ranges(peer_of(context), upload, pieces):
            yield ack.SerializeToString()

    def handler(
        answer: Callable[..., AsyncIterator[bytes]],
        read: Callable[[bytes], Any],
        *,
        chunk: bool,
        heartbeat: bytes | None = None,
    ) -> Any:
        async def guarded(_requests: object, context: Any) -> AsyncIterator[bytes]:
            replies = liveness.watch(_while(peers_end(context), answer(context)), context, peer_of(context), heartbeat)
            replies = _not_stalled(calls, replies, context)
            most = CHUNK_CALLS.value if chunk else OPEN_CALLS.value
            async for reply in _answered(_counted(calls, most, replies, context, chunk=chunk), context):
                yield reply

        return grpc.stream_stream_rpc_method_handler(guarded, _reading(read))  # a stream, as Fetch is

    return {
        "Reserve": handler(reserve, partial(frames.read_small, wire.Demand), chunk=False),
        "FetchRanges": handler(fetch_ranges, partial(frames.read_small, wire.Wanted), chunk=True),
        "SubmitRanges": handler(submit_ranges, frames.read_chunk, chunk=True, heartbeat=b""),
    }


def _reading(read: Callable[[bytes], Any]) -> Callable[[bytes], Any]:
    """Return a deserializer that returns errors instead of raising them.

    gRPC would log a raised error as a traceback and not tell the peer the reason.
    """

    def deserialize(message: bytes) -> Any:
        try:
            return read(message)
        except TransportError as e:
            return Unreadable(str(e))

    return deserialize


async def _messages(
    context: Any, stall_seconds: float, first_seconds: float = 0.0, liveness: Liveness | None = None
) -> AsyncIterator[Any]:
    """Yield a peer's messages. Raises Unreadable for an invalid one, and TransportError if the next one is late.

    liveness: for an upload, whose messages are not late while the peer's data arrives.
    """
    timeout = partial(liveness.stall_timeout, peer_of(context)) if liveness else asyncio.timeout
    seconds: float = first_seconds or FIRST_MESSAGE_SECONDS.value
    while True:
        try:
            async with timeout(seconds) if seconds < float("inf") else contextlib.nullcontext():
                # Unless it is exhausted, gRPC's request iterator keeps the call in a reference cycle, and a call
                # counts against `max_concurrent_streams` until it is freed.
                message = await context.read()
        except TimeoutError:
            raise TransportError(f"received no message for {seconds:.0f} s") from None
        if message is grpc.aio.EOF:
            return
        if isinstance(message, Unreadable):
            raise message
        yield message
        seconds = stall_seconds


async def _only(context: Any, seconds: float) -> Any:
    """Return the one message of a call. Raises as `_messages`."""
    async with contextlib.aclosing(cast(AsyncGenerator[Any], _messages(context, seconds, seconds))) as messages:
        message, further = await anext(messages, None), await anext(messages, None)
    if message is None or further is not None:
        raise TransportError("expected exactly one message in this call")
    return message


async def _fetched(service: Service, context: Any) -> AsyncIterator[bytes]:
    wanted = await anext(_messages(context, FIRST_MESSAGE_SECONDS.value), None)
    if wanted is None:
        raise Unreadable("invalid download: expected the name of an object")
    async for piece in service.fetch(peer_of(context), wanted):
        yield piece


async def _counted(
    calls: OpenCalls, most: int, replies: AsyncIterator[Any], context: Any, *, chunk: bool = False
) -> AsyncIterator[Any]:
    """Yield the replies of a call. Raises Refused if the peer is revoked, TransportError if it has too many calls."""
    peer = peer_of(context)
    # While a first reply that carries the headers is being written, an abort fails and leaves the peer waiting.
    await context.send_initial_metadata(())
    if not calls.admit_connection(peer, context, chunk=chunk):
        raise TransportError("this site has more connections than it was granted")
    if peer in calls.revoked:
        raise Refused(REVOKED)
    if calls.count(peer, chunk=chunk) >= most:
        raise TransportError(f"{most} calls of this site are already open; retry later")
    with calls.opened(peer, context, chunk=chunk):
        async with contextlib.aclosing(cast(AsyncGenerator[Any], replies)):
            async for reply in replies:
                yield reply


async def _not_stalled(calls: OpenCalls, pieces: AsyncIterator[Any], context: Any) -> AsyncIterator[Any]:
    """Yield the chunks; end the call, and free its buffers, if the peer does not take one in time."""
    loop, call = asyncio.get_running_loop(), asyncio.current_task()
    assert call is not None
    why = f"the site took no chunk for {STALL_SECONDS.value:.0f} s"
    async with contextlib.aclosing(cast(AsyncGenerator[Any], pieces)):
        async for piece in pieces:
            stalled = loop.call_later(STALL_SECONDS.value, calls.end, context, call, grpc.StatusCode.UNAVAILABLE, why)
            try:
                yield piece
            finally:
                stalled.cancel()


async def _answered(replies: AsyncIterator[Any], context: Any) -> AsyncIterator[Any]:
    """Yield the replies, and abort the call with a status code if they raise."""
    try:
        async with contextlib.aclosing(cast(AsyncGenerator[Any], replies)):
            async for reply in replies:
                yield reply
    except _Expired as e:
        why = f"the certificate of {peer_of(context)} expired at {e}; reconnect with a renewed one"
        if e.begun:  # calls that never began are retried over and over
            log.warning("call aborted: %s", why, extra={"site": peer_of(context)})
        await _abort(context, e, grpc.StatusCode.UNAUTHENTICATED, why)
    except Refused as e:
        await _abort(context, e, grpc.StatusCode.PERMISSION_DENIED, str(e))
    except NotThere as e:
        await _abort(context, e, grpc.StatusCode.NOT_FOUND, str(e))
    except Unreadable as e:
        await _abort(context, e, grpc.StatusCode.INVALID_ARGUMENT, str(e))
    except TransportError as e:
        await _abort(context, e, grpc.StatusCode.UNAVAILABLE, str(e))
    except OSError as e:  # out of disk space or file descriptors, which may be temporary
        await _abort(context, e, grpc.StatusCode.RESOURCE_EXHAUSTED, f"the server cannot accept data now: {e.strerror}")


async def _abort(context: Any, error: BaseException | None, code: grpc.StatusCode, why: str) -> None:
    """End a call for an error. gRPC keeps that in a reference cycle, where its frames would hold a round's files open."""
    while error is not None:
        error.__traceback__, error = None, error.__context__
    try:
        await context.abort(code, why)
    except grpc.aio.AbortError as aborted:
        # In grpcio 1.80, the call holds this error, whose frames hold the call, and so one of the connection's streams.
        asyncio.get_running_loop().call_soon(aborted.with_traceback, None)
        raise


class _Expired(Exception):  # noqa: N818 - an event, not a fault
    """The peer's certificate has expired. TLS checks it only in the handshake, so each call checks it again."""

    def __init__(self, end: datetime, begun: bool) -> None:
        super().__init__(f"{end:%Y-%m-%dT%H:%M:%SZ}")
        self.begun = begun


async def _until(end: datetime, replies: AsyncIterator[Any]) -> AsyncIterator[Any]:
    """Yield replies that may be far apart, until `end`. Raises _Expired."""
    left = (end - datetime.now(UTC)) / timedelta(seconds=1)
    if left <= 0:
        raise _Expired(end, begun=False)
    deadline = asyncio.get_running_loop().time() + left
    async with contextlib.aclosing(cast(AsyncGenerator[Any], replies)):
        while True:
            try:
                async with asyncio.timeout_at(deadline) as wait:
                    reply = await anext(replies)
            except StopAsyncIteration:
                return
            except TimeoutError:
                if not wait.expired():  # raised by the service, for instance by the disk
                    raise
                raise _Expired(end, begun=True) from None
            yield reply


async def _while(end: datetime, pieces: AsyncIterator[Any]) -> AsyncIterator[Any]:
    """Yield frequent chunks until `end`. Reading the clock for each costs less than a timeout. Raises _Expired."""
    limit = end.timestamp()
    if time.time() >= limit:
        raise _Expired(end, begun=False)
    async with contextlib.aclosing(cast(AsyncGenerator[Any], pieces)):
        async for piece in pieces:
            if time.time() >= limit:
                raise _Expired(end, begun=True)
            yield piece


def peers_end(context: Any) -> datetime:
    """Return when the peer's certificate expires."""
    return not_after(context.auth_context()["x509_pem_cert"][0])


def peer_of(context: Any) -> str | None:
    """Return the URI SAN of the peer's certificate; None unless it has exactly one."""
    found = context.auth_context().get("peer_spiffe_id", [])
    return found[0].decode() if len(found) == 1 else None
