"""The operator's HTTP ports, with bounds on the number of connections, their duration and their memory.

aiohttp has none of these, and does not see a connection before its TLS handshake ends. Every connection belongs to a
party. When a port is full, the party with the most connections loses one, so that no party can lock out another.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import socket
import ssl
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import cast

from aiohttp import web
from aiohttp.http_exceptions import HttpProcessingError

from fedjob.api import limits

log = logging.getLogger(__name__)
log.addFilter(lambda record: not (record.exc_info and isinstance(record.exc_info[1], HttpProcessingError)))

STRANGERS = ""
"""The party of all connections without a certificate."""

_BACKLOG = 1024  # all sites return at once after a restart
_ACCEPTS = 2  # per turn of the event loop: an overloaded hub that serves all callers at once is too late for each
_BUFFER_BYTES = 32_768  # also bounds what one connection costs per turn of the event loop
_RETRY_SECONDS = 0.1

Identify = Callable[[asyncio.Transport], str]


async def serve(
    application: web.Application,
    address: str | None,
    port: int,
    most: int,
    context: ssl.SSLContext | None = None,
    identify: Identify = lambda _: STRANGERS,
    *,
    most_headers: int = limits.HTTP_HEADERS.value,
    most_header_bytes: int = 8190,
) -> int:
    """Listen, by default on every address. Return the port.

    most: number of connections. identify: returns the party of a connection after its handshake.
    """
    application.middlewares.append(_tracked)
    runner = web.AppRunner(
        application, access_log=None, logger=log, handler_cancellation=True, auto_decompress=False,
        read_bufsize=_BUFFER_BYTES, max_headers=most_headers, max_field_size=most_header_bytes,
    )  # fmt: skip
    await runner.setup()
    assert runner.server is not None
    both = address is None and socket.has_dualstack_ipv6()
    family = socket.AF_INET6 if both or ":" in (address or "") else socket.AF_INET
    listener = socket.create_server((address or "", port), family=family, backlog=_BACKLOG, dualstack_ipv6=both)
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _BUFFER_BYTES)
    listener.setblocking(False)
    _Port(listener, runner.server, most, context, identify).listen()
    return int(listener.getsockname()[1])


def admitted(request: web.Request, party: str) -> None:
    """Count the connection of a request for a party, now that more than its certificate is known."""
    if (connection := _connection(request)) is not None:
        connection.port.move(connection, party)


@dataclass
class _Party:
    """The connections of a party, oldest first. held_bytes: of their requests and responses."""

    connections: list[_Connection] = field(default_factory=list)
    held_bytes: int = 0

    def least_needed(self) -> _Connection:
        return next((one for one in self.connections if not one.busy), self.connections[0])


@dataclass
class _Port:
    """A listening socket and its connections. handler: makes aiohttp's protocol for one."""

    listener: socket.socket
    handler: Callable[[], asyncio.Protocol]
    most: int
    context: ssl.SSLContext | None
    identify: Identify
    _parties: dict[str, _Party] = field(default_factory=dict)
    _party_of: dict[_Connection, str] = field(default_factory=dict)
    _held_bytes: int = 0
    _handshakes: set[asyncio.Task[None]] = field(default_factory=set)

    def listen(self) -> None:
        asyncio.get_running_loop().add_reader(self.listener, self._accept)

    def _accept(self) -> None:
        loop = asyncio.get_running_loop()
        for _ in range(_ACCEPTS):
            try:
                accepted, _ = self.listener.accept()
            except BlockingIOError, ConnectionError:
                return
            except OSError as e:  # out of file descriptors or memory
                log.warning("cannot accept a connection: %s; retrying", e, extra={"peer": "any"})
                loop.remove_reader(self.listener)
                loop.call_later(_RETRY_SECONDS, self.listen)
                self._make_room()
                return
            if len(self._party_of) >= self.most:
                self._make_room()
            connection = _Connection(self, accepted)
            self.move(connection, STRANGERS)
            task = loop.create_task(connection.begin())
            self._handshakes.add(task)
            task.add_done_callback(self._handshakes.discard)

    def _make_room(self) -> None:
        if self._parties:
            max(self._parties.values(), key=lambda party: len(party.connections)).least_needed().abort()

    def move(self, connection: _Connection, name: str) -> None:
        """Count a connection for a party, which may cost that party an older one."""
        if connection.closed or self._party_of.get(connection) == name:
            return
        held = connection.held_bytes
        self.forget(connection)
        party = self._parties.setdefault(name, _Party())
        most = limits.STRANGER_CONNECTIONS.value if name == STRANGERS else limits.PARTY_CONNECTIONS.value
        if len(party.connections) >= most:
            party.least_needed().abort()
        party.connections.append(connection)
        self._party_of[connection] = name
        self.hold(connection, held)

    def forget(self, connection: _Connection) -> None:
        self.hold(connection, 0)
        if (name := self._party_of.pop(connection, None)) is not None:
            self._parties[name].connections.remove(connection)
            if not self._parties[name].connections:
                del self._parties[name]

    def hold(self, connection: _Connection, size_bytes: int) -> None:
        """Set the size of what a connection may have in memory."""
        if connection not in self._party_of:
            return
        party, more = self._parties[self._party_of[connection]], size_bytes - connection.held_bytes
        connection.held_bytes = size_bytes
        party.held_bytes += more
        self._held_bytes += more
        if more > 0 and self._held_bytes > limits.PORT_BYTES.value and party.held_bytes > limits.PARTY_BYTES.value:
            max(party.connections, key=lambda one: one.held_bytes).abort()


class _Connection(asyncio.Protocol):
    """A connection in front of aiohttp's protocol. It always has a deadline. busy: a request is being handled."""

    def __init__(self, port: _Port, accepted: socket.socket) -> None:
        self.port, self._socket = port, accepted
        self.busy = self.closed = self._idle = self._refused = False
        self.held_bytes = self._lines = 0
        self._transport: asyncio.Transport | None = None
        self._handler = asyncio.Protocol()
        self._deadline = asyncio.get_running_loop().call_later(limits.HTTP_START.value, self.abort)

    async def begin(self) -> None:
        try:
            await asyncio.get_running_loop().connect_accepted_socket(lambda: self, self._socket, ssl=self.port.context)
        except OSError:  # a failed handshake is the caller's problem
            self._end()

    def abort(self) -> None:
        self._end()
        if self._transport is not None:
            self._transport.abort()
        else:
            with contextlib.suppress(OSError):
                self._socket.shutdown(socket.SHUT_RDWR)  # fails the handshake, which closes the socket

    def _end(self) -> None:
        self.closed = True
        self._deadline.cancel()
        self.port.forget(self)

    def _allow(self, seconds: float) -> None:
        self._deadline.cancel()
        if not self.closed:
            self._deadline = asyncio.get_running_loop().call_later(seconds, self.abort)

    def request_began(self) -> None:
        self.busy, self._idle = True, False
        self._allow(limits.HTTP_REQUEST.value)

    def request_ended(self, size_bytes: int, *, refused: bool) -> None:
        self.busy, self._idle, self._refused, self._lines = False, True, refused, 0
        self._allow(limits.HTTP_START.value if refused else limits.HTTP_IDLE.value)
        self.port.hold(self, size_bytes)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        if self.closed:
            self._transport.abort()
            return
        self._allow(limits.HTTP_START.value)
        self.port.move(self, self.port.identify(self._transport))
        self._handler = self.port.handler()
        self._handler.connection_made(transport)

    def data_received(self, data: bytes) -> None:
        if self._idle and not self._refused:
            self._idle = False
            self._allow(limits.HTTP_START.value)
            self.port.hold(self, 0)
        if not self._refused:  # aiohttp discards the rest of a refused request
            self.port.hold(self, self.held_bytes + len(data))
        self._lines += data.count(b"\n")
        if self._lines > limits.HTTP_LINES.value:
            self.abort()
        if not self.closed:
            self._handler.data_received(data)

    def connection_lost(self, exc: Exception | None) -> None:
        self._end()
        self._handler.connection_lost(exc)

    def pause_writing(self) -> None:
        self._handler.pause_writing()

    def resume_writing(self) -> None:
        self._handler.resume_writing()


def _connection(request: web.Request) -> _Connection | None:
    found = request.transport.get_protocol() if request.transport is not None else None
    return found if isinstance(found, _Connection) else None


@web.middleware
async def _tracked(
    request: web.Request, handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
) -> web.StreamResponse:
    """Tell a connection about its requests. An error ends it, so that each further one costs the caller a handshake."""
    if (connection := _connection(request)) is None or connection.closed:
        return web.Response(status=503)
    connection.request_began()
    try:
        response = await handler(request)
    except web.HTTPException as e:
        response = web.Response(status=e.status, text=e.text)
    except ConnectionError:
        response = web.Response(status=400)
    except Exception:
        log.exception("unexpected error in a request", extra={"peer": request.remote})
        response = web.Response(status=500)
    if response.status >= 400:
        response.force_close()
    connection.request_ended(response.content_length or 0, refused=response.status >= 400)
    return response
