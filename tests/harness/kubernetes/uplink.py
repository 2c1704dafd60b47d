"""A user's link to the API server of a test, which breaks while it carries an upload."""

from __future__ import annotations

import contextlib
import socket
import socketserver
import threading
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import urlsplit

import yaml


@dataclass
class Uplink:
    """kubeconfig: leads through the link. sent: bytes towards the API server.

    cut_at: the value of `sent` at which a connection is closed. stall_at: from which one carries nothing more.
    """

    kubeconfig: Path
    cut_at: int | None = None
    stall_at: int | None = None
    sent: int = 0
    stalled: threading.Event = field(default_factory=threading.Event)

    def carry(self, near: socket.socket, far: socket.socket) -> None:
        """Copy one connection's bytes towards the API server."""
        while data := near.recv(1 << 16):
            self.sent += len(data)
            if self.cut_at is not None and self.sent > self.cut_at:
                self.cut_at = None
                return
            if self.stall_at is not None and self.sent > self.stall_at:
                self.stall_at = None
                self.stalled.set()
                while near.recv(1 << 16):
                    pass
                return
            far.sendall(data)


def _back(far: socket.socket, near: socket.socket) -> None:
    with contextlib.suppress(OSError):
        while data := far.recv(1 << 16):
            near.sendall(data)
        near.shutdown(socket.SHUT_RDWR)


@contextlib.contextmanager
def uplink(kubeconfig: Path, folder: Path) -> Iterator[Uplink]:
    """Relay to the API server of a kubeconfig inside the block. folder: gets the link's kubeconfig."""
    config, link = yaml.safe_load(kubeconfig.read_text()), Uplink(folder / "uplink.kubeconfig")
    cluster = config["clusters"][0]["cluster"]
    server = urlsplit(cluster["server"])

    class Relay(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            with socket.create_connection((server.hostname, server.port)) as far, contextlib.suppress(OSError):
                threading.Thread(target=_back, args=(far, self.request), daemon=True).start()
                try:
                    link.carry(self.request, far)
                finally:
                    far.shutdown(socket.SHUT_RDWR)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Relay) as relay:
        relay.daemon_threads = True
        threading.Thread(target=relay.serve_forever, daemon=True).start()
        cluster["server"] = f"https://127.0.0.1:{relay.server_address[1]}"
        link.kubeconfig.write_text(yaml.safe_dump(config))
        try:
            yield link
        finally:
            relay.shutdown()
