"""The one place that everything passes before it leaves a site.

It decides by the site's own configuration, never by what a task says.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, TypeVar

from ...errors import PeerFailed
from ...wire import wire_pb2 as wire
from .purposes import Purpose, purpose_of, purposes

if TYPE_CHECKING:
    from ...config import SiteConfig
    from ...tensors.safetensors import Encoder
    from ..connection import Take
    from ..download_cache import DownloadCache
    from ..inbox import Inbox
    from ..line import Connection

T = TypeVar("T")
NOT_ALLOWED = "NotAllowed"
log = logging.getLogger("fedjob")


class Gate:
    """A `Connection` that lets out only what has a purpose in the job's workflow. Implements `Line`."""

    def __init__(self, connection: Connection, config: SiteConfig) -> None:
        self._inner, self._config, self._workflow = connection, config, config.workflow["type"]
        self._purposes = purposes(self._workflow)
        self.counters = connection.counters

    # ------------------------------------------------------------------------------------------------ outbound

    def submit(self, announce: wire.Announce, parts: Sequence[Encoder]) -> wire.Verdict:
        """See `ServerConnection.submit`. A result that may not leave is declined in its place."""
        result = not announce.HasField("rule")
        if not announce.declined and purpose_of(self._workflow, announce.key.kind, result=result) is None:
            why = f"{announce.key.kind} has no purpose in the workflow {self._workflow}"
            if result:
                self._inner.submit(wire.Announce(key=announce.key, declined=why), ())
            return wire.Verdict(reason=NOT_ALLOWED, message=why)
        return self._inner.submit(announce, parts)

    def release(self, purpose: Purpose, receiver: str, round: int, digest: str, size_bytes: int) -> None:  # noqa: A002, ARG002
        """Admit a held file or a batch for another site, before its first byte leaves. Raises PeerFailed."""
        if purpose not in self._purposes:
            raise PeerFailed(receiver, NOT_ALLOWED, f"{purpose} has no purpose in the workflow {self._workflow}")

    def tell(self, event: wire.Upward) -> None:
        """See `ServerConnection.tell`."""
        self._inner.tell(event)

    def close(self, farewell: wire.Farewell | None = None) -> None:
        """See `ServerConnection.close`."""
        self._inner.close(farewell)

    # ------------------------------------------------------------------------------------------------- inbound

    def next_task(self, timeout: float | None = None) -> wire.Task | None:
        """See `ServerConnection.next_task`."""
        return self._inner.next_task(timeout)

    def fetch(self, part: wire.Part, take: Take, kept: DownloadCache | None = None) -> None:
        """See `ServerConnection.fetch`."""
        self._inner.fetch(part, take, kept)

    def wait_for(self, ready: Callable[[Inbox], T | None], timeout: float | None = None) -> T | None:
        """See `ServerConnection.wait_for`."""
        return self._inner.wait_for(ready, timeout)

    def serve(self, kind: str, work: Callable[[], None]) -> None:
        """See `ServerConnection.serve`."""
        self._inner.serve(kind, work)

    def is_over(self, key: wire.Key) -> bool:
        """See `ServerConnection.is_over`."""
        return self._inner.is_over(key)

    def admits(self, site: str) -> bool:
        """See `ServerConnection.admits`."""
        return self._inner.admits(site)

    def done(self, key: wire.Key) -> None:
        """See `ServerConnection.done`."""
        self._inner.done(key)

    def deliver(self, packet: wire.Packet) -> None:
        """See `ServerConnection.deliver`."""
        self._inner.deliver(packet)

    def now(self) -> float:
        """See `ServerConnection.now`."""
        return self._inner.now()
