"""Calls between sites: Fetch and Post of wire.proto, served by a training process on threads of its own."""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import UTC, datetime
from itertools import islice
from typing import Any, Protocol

import grpc

from ...api.limits import OPEN_FETCHES, STALL_SECONDS, WINDOW_PACKETS
from ...errors import IdentityError, PeerFailed, StateError, TransportError
from ...trust.security.certificates import Credentials
from ...trust.security.spiffe import Identity
from ..objects.chunks import CHUNK_BYTES, Chunk, Range
from ..objects.windows import MOST_CHUNKS
from . import frames
from . import wire_pb2 as wire
from .channel import mapped
from .options import CLIENT_OPTIONS, PATIENT_MILLISECONDS, SERVICE
from .server import SERVER_OPTIONS, peer_of, peers_end, server_tls

NAME = "peer.fedjob.invalid"  # in the certificate of every listening site
_PEER_SERVICE = "fedjob.v1.Peer"
_THREADS, _CALLS = 32, 256
_CONNECT_SECONDS = 5


class Served(Protocol):
    """A file for one download. size: bytes, without encryption."""

    size: int

    def chunk(self, index: int) -> Chunk:
        """Return a chunk as it travels."""


Find = Callable[[str, str, str], Served | None]
"""Returns a file by its digest, for a site and its challenge. Raises PeerFailed if the site may not have it so."""


class PeerServer:
    """Serves files to other sites. Raises TransportError if it cannot listen on `address`.

    credentials: returns the current ones. admit: returns the site of a URI SAN, or raises IdentityError; it is
    asked again for each chunk and packet, since a site may be revoked during a call.
    deliver: takes a packet, whose site is its sender.
    sent: takes the size of each chunk that leaves, in bytes.
    """

    def __init__(
        self,
        address: str,
        credentials: Callable[[], Credentials],
        admit: Callable[[str | None], Identity],
        find: Find,
        deliver: Callable[[wire.Packet], None],
        sent: Callable[[int], None],
    ) -> None:
        self._admit, self._find, self._deliver, self._sent = admit, find, deliver, sent
        self._lock, self._calls = threading.Lock(), Counter[str | None]()
        # Read as a stream, so that a caller is admitted before a thread waits for its message.
        calls = {"Fetch": grpc.stream_stream_rpc_method_handler(self._fetch)}
        handlers, threads = [grpc.method_handlers_generic_handler(SERVICE, calls)], ThreadPoolExecutor(_THREADS, "peer")
        post = {"Post": grpc.stream_unary_rpc_method_handler(self._post)}
        handlers.append(grpc.method_handlers_generic_handler(_PEER_SERVICE, post))
        self._server = grpc.server(threads, handlers, options=SERVER_OPTIONS, maximum_concurrent_rpcs=_CALLS)
        try:
            self.port: int = self._server.add_secure_port(address, server_tls(credentials(), credentials))
        except RuntimeError as e:
            raise TransportError(f"cannot listen on {address}: {e}") from e
        self._server.start()

    def close(self) -> None:
        """Stop listening, and cancel all calls."""
        self._server.stop(None).wait(_CONNECT_SECONDS)

    def _fetch(self, requests: Iterator[bytes], context: Any) -> Iterator[bytes]:
        peer = peer_of(context)
        try:
            with self._admitted(context) as site:
                wanted = frames.read_small(wire.Wanted, next(requests, b""))
                if (stored := self._find(wanted.digest, site, wanted.challenge)) is None:
                    context.abort(grpc.StatusCode.NOT_FOUND, "this site does not hold the file")
                    return
                for index in range(wanted.start // CHUNK_BYTES, -(-min(wanted.stop, stored.size) // CHUNK_BYTES)):
                    self._admit(peer)
                    self._sent(len((chunk := stored.chunk(index)).data))
                    yield frames.chunk(chunk)
        except (IdentityError, PeerFailed) as e:
            context.abort(grpc.StatusCode.PERMISSION_DENIED, str(e))
        except (TransportError, StateError, OSError) as e:
            context.abort(grpc.StatusCode.UNAVAILABLE, str(e))

    def _post(self, requests: Iterator[bytes], context: Any) -> bytes:
        peer = peer_of(context)
        try:
            with self._admitted(context) as site:
                for request in islice(requests, WINDOW_PACKETS.value):
                    self._admit(peer)
                    packet = frames.read_small(wire.Packet, request)
                    packet.site = site
                    self._deliver(packet)
        except IdentityError as e:
            context.abort(grpc.StatusCode.PERMISSION_DENIED, str(e))
        except TransportError as e:
            context.abort(grpc.StatusCode.UNAVAILABLE, str(e))
        return b""

    @contextmanager
    def _admitted(self, context: Any) -> Iterator[str]:
        """Count a call of a site of this job; yield its name. Its deadline frees the thread, whatever the site does."""
        caller = self._admit(peer := peer_of(context))
        if peers_end(context) < datetime.now(UTC):
            raise IdentityError("the certificate has expired; reconnect with a renewed one")
        if context.time_remaining() > 2 * STALL_SECONDS.value:
            raise TransportError(f"a download needs a deadline of at most {STALL_SECONDS.value} s")
        with self._lock:
            if self._calls[peer] == OPEN_FETCHES.value:
                raise TransportError(f"this site already has {OPEN_FETCHES.value} open downloads")
            self._calls[peer] += 1
        try:
            yield caller.site or ""
        finally:
            with self._lock:
                self._calls[peer] -= 1


def fetch(address: str, credentials: Credentials, digest: str, wanted: Range, challenge: str = "") -> Iterator[Chunk]:
    """Yield chunks of a file of another site, for at most `STALL_SECONDS`. Raises TransportError, or Gone."""
    with _channel(address, credentials) as channel:
        call = channel.unary_stream(f"/{SERVICE}/Fetch", wire.Wanted.SerializeToString, frames.read_chunk)
        request = wire.Wanted(digest=digest, start=wanted.start, stop=wanted.stop, challenge=challenge)
        yield from mapped(call(request, timeout=STALL_SECONDS.value))


class PacketChannel:
    """A connection to another site that stays open: a handshake for each batch would cost more than the batch."""

    def __init__(self, address: str, credentials: Credentials) -> None:
        # No heartbeats answer packets, so a ping may wait behind them. The deadline of each call detects a dead site.
        self._channel = _channel(address, credentials, ("grpc.http2.ping_timeout_ms", PATIENT_MILLISECONDS))
        self._post = self._channel.stream_unary(f"/{_PEER_SERVICE}/Post", wire.Packet.SerializeToString)

    def post(self, packets: Sequence[wire.Packet]) -> None:
        """Deliver up to one window of packets. Raises TransportError."""
        try:
            self._post(iter(packets), timeout=STALL_SECONDS.value)
        except grpc.RpcError as e:
            raise TransportError(f"{e.code().name}: {e.details()}") from None

    def close(self) -> None:
        """Close the connection."""
        self._channel.close()


def _channel(address: str, credentials: Credentials, *overrides: tuple[str, int]) -> grpc.Channel:
    tls = grpc.ssl_channel_credentials(credentials.ca_pem, credentials.key_pem, credentials.cert_pem)
    options = [
        *CLIENT_OPTIONS,
        ("grpc.http2.lookahead_bytes", MOST_CHUNKS * CHUNK_BYTES),
        ("grpc.min_reconnect_backoff_ms", _CONNECT_SECONDS * 1000),
        ("grpc.ssl_target_name_override", NAME),
        ("grpc.enable_http_proxy", 0),
        *overrides,
    ]
    return grpc.secure_channel(address, tls, list(dict(options).items()))
