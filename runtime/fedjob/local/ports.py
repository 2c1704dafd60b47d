"""Ports of the loopback for processes that have yet to start."""

from __future__ import annotations

import socket
import sys

ADDRESS = "127.0.0.1"


def reserve_port() -> int:
    """Return a free port, which for a minute only a server that names it can take.

    A connection that this port has closed first stays in TIME_WAIT. Meanwhile, the kernel does not give the port to
    programs that ask for any. A server can bind it with SO_REUSEADDR, as it does after its own restart.
    """
    both = socket.has_dualstack_ipv6()
    with socket.socket(socket.AF_INET6 if both else socket.AF_INET) as probe:
        # It never listens. A port that is free on the loopback alone fails a server that listens on all addresses.
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if both:
            probe.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        probe.bind(("", 0))
        port = int(probe.getsockname()[1])
        if sys.platform != "linux":  # only Linux is known to let a second socket bind it meanwhile
            probe.close()
        with socket.create_server((ADDRESS, port)) as listener, socket.create_connection((ADDRESS, port)):
            listener.accept()[0].close()
            return port
