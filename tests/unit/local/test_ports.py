"""Runs that start at the same time get different ports."""

from __future__ import annotations

import contextlib
import socket

from fedjob.local.ports import ADDRESS, reserve_port


def test_a_reserved_port_is_not_given_out_again_and_its_server_can_listen() -> None:
    ports = {reserve_port() for _ in range(400)}  # of as many that were only free, some would be equal
    assert len(ports) == 400
    socket.create_server((ADDRESS, ports.pop())).close()


def test_a_reserved_port_is_free_on_every_address() -> None:
    """The operator listens on all of them, while this machine's connections have ports of other addresses."""
    with contextlib.ExitStack() as stack:
        for _ in range(500):
            other = stack.enter_context(socket.socket())
            with contextlib.suppress(OSError):  # macOS lacks this address
                other.bind(("127.0.0.2", 0))
        for _ in range(400):
            socket.create_server(("", reserve_port())).close()
