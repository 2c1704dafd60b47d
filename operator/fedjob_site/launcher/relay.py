"""A container's one way out: a Unix socket that leads to the hub, through the site's proxy if it has one.

The relay only moves bytes, so TLS stays end to end. Each connection to the socket gets a TCP connection of its own,
which keeps the parallel connections of large transfers apart. It needs only the standard library.
"""

from __future__ import annotations

import base64
import contextlib
import fcntl
import ipaddress
import json
import os
import socket
import threading
import time
from collections.abc import Callable
from dataclasses import asdict, dataclass
from pathlib import Path
from urllib.parse import unquote, urlsplit

MOST_CONNECTIONS = 256
_CONNECT_SECONDS = 10.0
_LINGER_SECONDS = 5.0  # for the other direction to finish, once one has ended
_UNACKNOWLEDGED_MILLISECONDS = 60_000
_BUFFER_BYTES = 1 << 20
_PROXY_REPLY_BYTES = 16_384


@dataclass(frozen=True)
class Route:
    """The way to the hub.

    address: host:port, at which the hub has proved its identity to the service. A job cannot choose another.
    proxy: URL, "" for none. blocks: the addresses that may be dialled; empty for any.
    """

    address: str
    proxy: str = ""
    blocks: tuple[str, ...] = ()

    def to_json(self) -> bytes:
        """Return the content of its file."""
        return json.dumps(asdict(self)).encode()


def read_route(path: Path) -> Route:
    """Read a route from its file. Raises OSError."""
    stored = json.loads(path.read_bytes())
    return Route(stored["address"], stored["proxy"], tuple(stored["blocks"]))


def serve(
    listener: socket.socket, route_file: Path, complain: Callable[[str], None], is_cut: Callable[[], bool]
) -> None:
    """Relay the connections of a listening socket, for as long as the process runs.

    route_file: read for each connection, as the hub may move. complain: called with why one has failed.
    is_cut: asked before each connection and each block of bytes. Once it is true, nothing more passes.
    """
    room = threading.BoundedSemaphore(MOST_CONNECTIONS)

    def relay(inner: socket.socket) -> None:
        try:
            with inner:
                if is_cut():
                    return
                with dial(read_route(route_file)) as outer:
                    _exchange(inner, outer, is_cut)
        except OSError as e:
            complain(f"the relay cannot reach the hub: {e.strerror or e}")
        finally:
            room.release()

    while True:
        room.acquire()
        try:
            threading.Thread(target=relay, args=(listener.accept()[0],), daemon=True).start()
        except (OSError, RuntimeError) as e:  # out of descriptors or threads
            complain(f"the relay cannot take a connection: {e}")
            room.release()
            time.sleep(1.0)


def dial(route: Route) -> socket.socket:
    """Return a connection to the hub. Raises OSError."""
    first_hop = urlsplit(route.proxy or f"//{route.address}")
    connection = _connect(first_hop.hostname or "", first_hop.port or 0, route.blocks)
    try:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, _UNACKNOWLEDGED_MILLISECONDS)
        if route.proxy:
            _open_tunnel(connection, route)
        connection.settimeout(None)
    except OSError:
        connection.close()
        raise
    return connection


def _connect(host: str, port: int, blocks: tuple[str, ...]) -> socket.socket:
    networks = [ipaddress.ip_network(block) for block in blocks]
    error = OSError(f"no address of {host} is in networkPolicy.hubCIDRs")
    for *_, address in socket.getaddrinfo(host, port, type=socket.SOCK_STREAM):
        if networks and not any(ipaddress.ip_address(address[0]) in network for network in networks):
            continue
        try:
            return socket.create_connection((str(address[0]), port), _CONNECT_SECONDS)
        except OSError as e:
            error = e
    raise error


def _open_tunnel(connection: socket.socket, route: Route) -> None:
    proxy = urlsplit(route.proxy)
    lines = [f"CONNECT {route.address} HTTP/1.1", f"Host: {route.address}"]
    if proxy.username is not None:
        credentials = f"{unquote(proxy.username)}:{unquote(proxy.password or '')}"
        lines.append(f"Proxy-Authorization: Basic {base64.b64encode(credentials.encode()).decode()}")
    connection.sendall("\r\n".join([*lines, "", ""]).encode())

    reply = b""
    while b"\r\n\r\n" not in reply:  # nothing follows it: in TLS, the client speaks first
        data = connection.recv(_PROXY_REPLY_BYTES)
        reply += data
        if not data or len(reply) > _PROXY_REPLY_BYTES:
            raise OSError("the proxy has not answered CONNECT")
    status = reply.partition(b" ")[2][:3]
    if not status.startswith(b"2"):
        raise OSError(
            f"the proxy answers CONNECT with {int(status) if status.isdigit() else 'something else than HTTP'}"
        )


def _exchange(inner: socket.socket, outer: socket.socket, is_cut: Callable[[], bool]) -> None:
    """Move bytes both ways until one side closes."""
    inner.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _BUFFER_BYTES)
    ended = threading.Semaphore(0)
    pumps = [
        threading.Thread(target=_pump, args=(source, target, ended, is_cut), daemon=True)
        for source, target in ((inner, outer), (outer, inner))
    ]
    for pump in pumps:
        pump.start()
    ended.acquire()
    ended.acquire(timeout=_LINGER_SECONDS)
    for each in (inner, outer):
        with contextlib.suppress(OSError):
            each.shutdown(socket.SHUT_RDWR)
    for pump in pumps:
        pump.join()


def _pump(source: socket.socket, target: socket.socket, ended: threading.Semaphore, is_cut: Callable[[], bool]) -> None:
    """Move bytes through a pipe, within the kernel."""
    with contextlib.suppress(OSError), contextlib.ExitStack() as stack:
        read_end, write_end = os.pipe()
        stack.callback(os.close, read_end)
        stack.callback(os.close, write_end)
        with contextlib.suppress(OSError):  # beyond the account's allowance, a pipe keeps its 64 KiB
            fcntl.fcntl(write_end, fcntl.F_SETPIPE_SZ, _BUFFER_BYTES)
        while (count := os.splice(source.fileno(), write_end, _BUFFER_BYTES)) and not is_cut():
            while count:
                count -= os.splice(read_end, target.fileno(), count)
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_WR)
    ended.release()
