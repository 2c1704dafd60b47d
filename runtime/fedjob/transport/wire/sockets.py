"""The TCP connections of this process's gRPC server. gRPC has no call that lists them, or that closes one."""

from __future__ import annotations

import contextlib
import ipaddress
import os
import socket
import struct
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import unquote

Address = tuple[ipaddress.IPv4Address | ipaddress.IPv6Address, int]
_TCP_INFO = struct.Struct("=52xI64xQQ")  # of Linux's tcp_info: last_data_recv, bytes_acked and bytes_received


@dataclass(frozen=True)
class Traffic:
    """The kernel's account of a connection. silent_seconds: since data last arrived. delivered_bytes: acknowledged."""

    silent_seconds: float
    delivered_bytes: int
    received_bytes: int


def parse_peer(peer: str) -> Address | None:
    """Return the address in gRPC's name of a peer, such as ipv4:10.0.0.7:51234; None if it is no TCP address."""
    scheme, _, rest = unquote(peer).partition(":")
    host, _, port = rest.rpartition(":")
    return _make_address(host.strip("[]"), int(port)) if scheme in ("ipv4", "ipv6") else None


def list_connected() -> set[Address]:
    """Return the remote addresses of all open connections."""
    return {address for address, _ in _open_sockets()}


def read_traffic() -> dict[Address, Traffic]:
    """Return the traffic of all open connections, by remote address; none on other systems than Linux."""
    if not hasattr(socket, "TCP_INFO"):
        return {}
    found = {}
    for address, connection in _open_sockets():
        with contextlib.suppress(OSError):  # it is not TCP
            info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
            silent_milliseconds, delivered, received = _TCP_INFO.unpack(info.ljust(_TCP_INFO.size, b"\0"))
            found[address] = Traffic(silent_milliseconds / 1000, delivered, received)
    return found


def disconnect(address: Address) -> None:
    """Shut down the connection from an address. gRPC sees its end, and closes the descriptor."""
    for remote, connection in _open_sockets():
        if remote == address:
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)


def _open_sockets() -> Iterator[tuple[Address, socket.socket]]:
    for path in list(Path("/dev/fd").iterdir()):
        if (connection := _duplicate(path)) is None:
            continue
        with connection:
            if connection.family not in (socket.AF_INET, socket.AF_INET6):
                continue
            try:
                host, port, *_ = connection.getpeername()
            except OSError:  # it listens, or has just ended
                continue
            yield _make_address(host, port), connection


def _duplicate(path: Path) -> socket.socket | None:
    """Return a socket for a descriptor, None if it is none. As a duplicate, it is safe from reuse of the number."""
    try:
        if not path.is_socket():  # closing the duplicate of a file would release its locks
            return None
        descriptor = os.dup(int(path.name))
    except OSError:
        return None
    try:
        return socket.socket(fileno=descriptor)
    except OSError:
        os.close(descriptor)
        return None


def _make_address(host: str, port: int) -> Address:
    address = ipaddress.ip_address(host.partition("%")[0])
    return getattr(address, "ipv4_mapped", None) or address, port
