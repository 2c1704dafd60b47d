"""The client's gRPC channel to its job's server."""

from __future__ import annotations

import contextlib
import os
import threading
import time
from collections.abc import Iterator, Sequence
from functools import partial
from typing import Any

import grpc

from ... import __version__
from ...base.text.sanitize import legible
from ...errors import TransportError
from ...trust.security.certificates import Credentials
from ..objects.chunks import CHUNK_BYTES, Chunk, Range
from ..objects.windows import MOST_CHUNKS
from . import frames
from . import wire_pb2 as wire
from .decode import read_message
from .download import Download
from .link import Link
from .options import CLIENT_OPTIONS, SERVICE
from .status import error_of
from .transfer import Transfer
from .versions import PROTOCOL

_CLIENT_OPTIONS = [
    *CLIENT_OPTIONS,
    ("grpc.initial_reconnect_backoff_ms", 100),
    # Despite its name, the timeout of one attempt: TCP, TLS and HTTP/2 settings take several round trips.
    ("grpc.min_reconnect_backoff_ms", 10_000),
    ("grpc.max_reconnect_backoff_ms", 2_000),
]
# Downloads have a connection of their own: behind an upload, TCP would take the far end's queue for congestion.
_CHUNK_OPTIONS = [*_CLIENT_OPTIONS, ("grpc.use_local_subchannel_pool", 1)]
# gRPC closes an idle connection for chunks after this time, or up to twice as long. If the server closed them first,
# gRPC would write a line to the script's log for each.
_IDLE_SECONDS = 25
# On a far link, only the transfer's own window limits what is in flight. A connection may also get a small share.
_FAR_OPTIONS = [("grpc.http2.lookahead_bytes", MOST_CHUNKS * CHUNK_BYTES), ("grpc.http2.ping_timeout_ms", 20_000)]
_FAR_SECONDS = 0.0625  # of a round trip
_OPENING_ROUND_TRIPS = 4  # until the first answer on a new connection
_EXEMPT = "no_grpc_proxy"  # hosts that gRPC dials directly, even with a proxy in its options; unset, it reads no_proxy
_HEARTBEAT = wire.Downward()
_environment = threading.Lock()


class Channel:
    """A site's channel to its job's server. Every method raises TransportError if the connection fails.

    gRPC clients cannot reload a certificate, so a renewed one requires another connection. New calls use
    it; the old connection closes after its last call.
    """

    def __init__(self, address: str, server_name: str, credentials: Credentials, proxy: str = "") -> None:
        """proxy: URL of an HTTP proxy that allows CONNECT to the address, "" for a direct connection."""
        self._where = (address, server_name, proxy)
        self._lock = threading.Lock()
        self._connections = [_Connection(*self._where, credentials)]  # the newest is the last
        self._closed = False
        self.link = Link()

    def attend(self, events: Iterator[wire.Upward], timeout_seconds: float | None = None) -> Iterator[wire.Downward]:
        """Open the control stream and yield the server's messages. timeout_seconds: for the whole call."""
        began = time.monotonic()
        with self._connection() as connection:
            # After a failed call, as when the server starts last, gRPC has connected before the next one succeeds.
            round_trips = 1 if connection.tried else _OPENING_ROUND_TRIPS
            connection.tried = True
            for event in mapped(connection.attend(events, timeout=timeout_seconds)):
                if event == _HEARTBEAT:
                    continue
                if self.link.far is None:
                    self.link.far = time.monotonic() - began > round_trips * _FAR_SECONDS
                yield event

    def fetch(self, digest: str, *ranges: Range) -> Iterator[Chunk]:
        """Download the plain chunks of an object in ascending ranges. After its header, they may come in any order."""
        with self.download(digest, ranges) as download:
            yield from download.receive()
            download.acknowledge()

    def fetch_range(self, digest: str, wanted: Range) -> Iterator[Chunk]:
        """Download one range in order, with the call Fetch: the only one that a server has for its aggregators."""
        request = wire.Wanted(digest=digest, start=wanted.start, stop=wanted.stop)
        with self._connection() as connection, connection.transferring():
            channel = connection.numbered(0, far=bool(self.link.far))
            method = channel.unary_stream(f"/{SERVICE}/Fetch", wire.Wanted.SerializeToString, frames.read_chunk)
            yield from mapped(method(request))

    @contextlib.contextmanager
    def download(self, digest: str, ranges: Sequence[Range]) -> Iterator[Download]:
        """Yield the download of ascending ranges of an object."""
        with self.transfer(sum(each.stop - each.start for each in ranges), upload=False) as transfer:
            yield Download(transfer, digest, ranges)

    @contextlib.contextmanager
    def transfer(self, size: int, *, upload: bool) -> Iterator[Transfer]:
        """Yield a transfer of `size` bytes."""
        with (
            self._connection() as connection,
            connection.transferring(),
            self.link.transfer(connection, size, upload=upload) as transfer,
        ):
            yield transfer

    def submit(self, messages: Iterator[bytes]) -> Iterator[wire.Reply]:
        """Upload a result, as encoded Frames. Yields Wants and Acks, and finally a Verdict."""
        with self._connection() as connection:
            yield from mapped(connection.submit(messages))

    def reconnect(self, credentials: Credentials) -> None:
        """Use a new connection for new calls, which connects immediately.

        A connection whose host name did not resolve waits up to two minutes before it asks name servers
        again, and no call shortens this back-off.
        """
        with self._lock:
            self._connections.append(_Connection(*self._where, credentials))
            self._close_idle()

    def renew(self, credentials: Credentials, seconds: float) -> None:
        """Use renewed credentials for new calls.

        Raises TransportError if no connection with them is ready within `seconds`; the current ones then
        stay in use.
        """
        fresh = _Connection(*self._where, credentials)
        try:
            grpc.channel_ready_future(fresh.channel).result(seconds)
        except grpc.FutureTimeoutError:
            fresh.close()
            raise TransportError(
                f"could not connect to {self._where[0]} with the renewed certificate within {seconds:.0f} s"
            ) from None
        with self._lock:
            self._connections.append(fresh)
            self._close_idle()

    def close(self) -> None:
        """Close all connections and cancel their calls."""
        with self._lock:
            self._closed = True
            for connection in self._connections:
                connection.close()

    @contextlib.contextmanager
    def _connection(self) -> Iterator[_Connection]:
        """Lease the newest connection for one call."""
        with self._lock:
            connection = self._connections[-1]
            connection.calls += 1
        try:
            yield connection
        except ValueError as e:  # what gRPC raises for a call on a closed channel
            if not self._closed:
                raise
            raise TransportError("this process has closed its connection to the server") from e
        finally:
            with self._lock:
                connection.calls -= 1
                self._close_idle()

    def _close_idle(self) -> None:
        *older, newest = self._connections
        for connection in older:
            if not connection.calls:
                connection.close()
        self._connections = [*(c for c in older if c.calls), newest]


class _Connection:
    """gRPC channels with one certificate. calls: number of open calls, guarded by the lock of `Channel`."""

    def __init__(self, address: str, server_name: str, proxy: str, credentials: Credentials) -> None:
        self._tls = grpc.ssl_channel_credentials(credentials.ca_pem, credentials.key_pem, credentials.cert_pem)
        # HTTPS_PROXY and no_proxy are for the script's own connections, and do not apply to this one.
        self._proxy = proxy
        through = ("grpc.http_proxy", proxy) if proxy else ("grpc.enable_http_proxy", 0)
        self._address, self._options = address, [("grpc.ssl_target_name_override", server_name), through]
        self.calls = 0
        self.tried = False  # whether a control stream has been opened, or has failed to
        self.channel = self._open([*_CLIENT_OPTIONS, *self._options])
        self._lock = threading.Lock()
        self._numbered: dict[int, grpc.Channel] = {}
        self._last_calls: dict[int, float] = {}  # when the last call on each of them began
        self._transfers = 0
        self._closed = False
        self.attend = self.channel.stream_stream(
            f"/{SERVICE}/Attend", wire.Upward.SerializeToString, partial(read_message, wire.Downward)
        )
        self.submit = self.channel.stream_stream(f"/{SERVICE}/Submit", None, partial(read_message, wire.Reply))

    def _open(self, options: list[tuple[str, Any]]) -> grpc.Channel:
        with _no_host_exempt() if self._proxy else contextlib.nullcontext():
            return grpc.secure_channel(self._address, self._tls, options)

    def numbered(self, number: int, *, far: bool = True) -> grpc.Channel:
        """Return a connection for chunks, which opens with its first call. far: whether the round trip is long."""
        with self._lock:
            if self._closed:
                return self.channel  # on which every call fails
            if number not in self._numbered:
                options = dict([*_CHUNK_OPTIONS, *(_FAR_OPTIONS if far else ()), *self._options])
                options["grpc.client_idle_timeout_ms"] = _IDLE_SECONDS * 1000
                self._numbered[number] = self._open(list(options.items()))
            self._last_calls[number] = time.monotonic()
            return self._numbered[number]

    @contextlib.contextmanager
    def transferring(self) -> Iterator[None]:
        """Enclose a transfer. Unless another one is running, it gets new channels in place of idle ones.

        gRPC's idle timeout works only once for each channel: https://github.com/grpc/grpc/issues/38454
        """
        with self._lock:
            if not self._transfers:
                cutoff = time.monotonic() - _IDLE_SECONDS
                for number in [number for number in self._numbered if self._last_calls[number] <= cutoff]:
                    self._numbered.pop(number).close()
            self._transfers += 1
        try:
            yield
        finally:
            with self._lock:
                self._transfers -= 1

    def keep(self, count: int) -> None:
        """Close the connections for chunks from this number on, and cancel their calls."""
        with self._lock:
            for number in [number for number in self._numbered if number >= count]:
                self._numbered.pop(number).close()

    def close(self) -> None:
        """Close the channels and cancel their calls."""
        self.channel.close()
        self._closed = True
        self.keep(0)


@contextlib.contextmanager
def _no_host_exempt() -> Iterator[None]:
    """Hide the script's exemptions from the proxy while a channel is made, which is when gRPC reads them."""
    with _environment:
        before, os.environ[_EXEMPT] = os.environ.get(_EXEMPT), ""
        try:
            yield
        finally:
            if before is None:
                del os.environ[_EXEMPT]
            else:
                os.environ[_EXEMPT] = before


def mapped(call: Any) -> Iterator[Any]:
    """Yield the replies of a call. Raises its failure as a TransportError."""
    try:
        yield from call
    except grpc.RpcError as e:
        raise error_of(e if isinstance(e, grpc.Call) else call) from None
    finally:
        call.cancel()


def wake_rarely() -> None:
    """Let gRPC's waiting threads sleep for a second, not a tenth. They wake only so that Python can handle signals."""
    if common := vars(grpc).get("_common"):  # private to grpcio
        common.MAXIMUM_WAIT_TIMEOUT = 1.0


def hello(attempt: int, introduction: bytes = b"", *, script_log: bool = False) -> wire.Upward:
    """Return the first message of a control stream."""
    said = wire.Hello(attempt=attempt, version=__version__, introduction=introduction, script_log=script_log)
    said.newest_protocol = PROTOCOL
    said.oldest_protocol = PROTOCOL
    return wire.Upward(hello=said)


def say_final(channel: Channel, attempt: int, reason: str, message: str, timeout_seconds: float | None = None) -> None:
    """Report on behalf of a site that it has no restarts left.

    Returns once the server has recorded it or the job has ended. Raises TransportError if neither is certain.
    """
    farewell = wire.Farewell(reason=reason, message=legible(message), final=True)
    said = (hello(attempt), wire.Upward(farewell=farewell))
    for _ in channel.attend(iter(said), timeout_seconds):
        pass  # the server closes the stream once it has read everything
