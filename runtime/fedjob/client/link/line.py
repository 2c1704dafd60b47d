"""What a `Gate` needs of its connection: a `ServerConnection`, or a site in memory."""

from __future__ import annotations

from typing import Protocol

from ...telemetry.counters import ClientCounters
from ...transport.wire import wire_pb2 as wire
from ..connection import Take
from ..peers.site_peers import Messaging
from .download_cache import DownloadCache


class Connection(Messaging, Protocol):
    """`Messaging` that also carries the script's own tasks."""

    counters: ClientCounters

    def next_task(self, timeout: float | None = None) -> wire.Task | None:
        """See `ServerConnection.next_task`."""

    def fetch(self, part: wire.Part, take: Take, kept: DownloadCache | None = None) -> None:
        """See `ServerConnection.fetch`."""

    def close(self, farewell: wire.Farewell | None = None) -> None:
        """See `ServerConnection.close`."""
