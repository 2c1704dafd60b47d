"""Liveness at a server: a connection is alive for as long as it moves bytes. Only the event loop uses this.

gRPC's own test, a ping that must be answered in time, fails on a slow link: the answer waits behind the data in every
buffer on the way. The server therefore lets its pings wait, and asks the kernel what has arrived.

A client pings only after it has read nothing for some seconds. While its data is on the way, the server sends it
*heartbeats*, empty messages, so that it has no reason to ping.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections.abc import AsyncGenerator, AsyncIterator
from dataclasses import dataclass
from typing import Any, cast

from ...api.limits import SILENT_SECONDS
from . import sockets
from .options import HEARTBEAT_SECONDS
from .sockets import Address, Traffic

_DATA_BYTES = 2048  # between two checks: more than pings and heartbeats take


@dataclass(eq=False)
class _Call:
    """An open call. heartbeat: its empty reply, None if it takes none.

    quiet_since: when its last reply was written, on the loop's clock; infinite while no heartbeat may be written.
    """

    context: Any
    peer: str | None
    address: Address | None
    heartbeat: object
    is_control: bool
    quiet_since: float
    beating: asyncio.Task[None] | None = None


class Liveness:
    """Sends heartbeats to peers that send data, and closes the connections of control streams that are silent."""

    def __init__(self) -> None:
        self._calls: set[_Call] = set()
        self._traffic: dict[Address, Traffic] = {}  # at the last check
        self._checked_at = 0.0
        self._moved_at: dict[str | None, float] = {}  # by peer: data has moved since then, in either direction
        self._stalls: dict[asyncio.Timeout, tuple[str | None, float]] = {}  # each with its peer and its seconds
        self._timer: asyncio.TimerHandle | None = None

    async def watch(
        self,
        replies: AsyncIterator[Any],
        context: Any,
        peer: str | None,
        heartbeat: object,
        *,
        is_control: bool = False,
    ) -> AsyncIterator[Any]:
        """Yield the replies of a call. heartbeat: an empty reply, or None for a download, which needs none."""
        loop = asyncio.get_running_loop()
        quiet_since = math.inf if is_control else loop.time()  # a control stream begins with its Welcome
        call = _Call(context, peer, sockets.parse_peer(context.peer()), heartbeat, is_control, quiet_since)
        self._calls.add(call)
        if self._timer is None:
            self._schedule()
        try:
            async with contextlib.aclosing(cast(AsyncGenerator[Any], replies)):
                async for reply in replies:
                    await _stop_beating(call)
                    yield reply
                    call.quiet_since = loop.time()
            await _stop_beating(call)
        finally:
            self._calls.remove(call)

    @contextlib.asynccontextmanager
    async def stall_timeout(self, peer: str | None, seconds: float) -> AsyncIterator[None]:
        """Raise TimeoutError once the block has lasted this long, and the peer has sent no data for as long."""
        async with asyncio.timeout(seconds) as timeout:
            self._stalls[timeout] = (peer, seconds)
            try:
                yield
            finally:
                del self._stalls[timeout]

    def _schedule(self) -> None:
        loop = asyncio.get_running_loop()
        self._checked_at = loop.time()
        self._timer = loop.call_later(HEARTBEAT_SECONDS, self._check)

    def _check(self) -> None:
        self._timer = None
        if not self._calls:
            return
        since = self._checked_at
        self._schedule()
        now = self._checked_at
        try:
            traffic = sockets.read_traffic()
        except OSError:  # out of file descriptors
            return
        senders, receivers = self._find_movers(traffic)
        self._traffic = traffic
        self._moved_at |= dict.fromkeys(senders | receivers, since)
        for timeout, (peer, seconds) in self._stalls.items():
            if peer in senders and not timeout.expired():
                timeout.reschedule(now + seconds)

        self._send_heartbeats(senders, now)
        was_suspended = now - since > 2 * HEARTBEAT_SECONDS  # this process has then sent no pings
        if not was_suspended:
            self._close_silent(now)

    def _find_movers(self, traffic: dict[Address, Traffic]) -> tuple[set[str | None], set[str | None]]:
        """Return the peers that have sent data since the last check, and those that have received some."""
        senders, receivers = set(), set()
        for call in self._calls:
            if call.address not in traffic or call.address not in self._traffic:
                continue
            current, previous = traffic[call.address], self._traffic[call.address]
            if current.received_bytes - previous.received_bytes >= _DATA_BYTES:
                senders.add(call.peer)
            if current.delivered_bytes - previous.delivered_bytes >= _DATA_BYTES:
                receivers.add(call.peer)
        return senders, receivers

    def _send_heartbeats(self, senders: set[str | None], now: float) -> None:
        """Write to the quiet calls of peers that send. All of them, as the connections of a peer share its link."""
        uploading = {call.peer for call in self._calls if call.heartbeat is not None and not call.is_control}
        for call in self._calls:
            is_due = call.heartbeat is not None and now - call.quiet_since >= HEARTBEAT_SECONDS / 2
            is_writing = call.beating is not None and not call.beating.done()
            if is_due and not is_writing and (call.peer in senders or call.peer in uploading):
                call.beating = asyncio.create_task(_beat(call.context, call.heartbeat))

    def _close_silent(self, now: float) -> None:
        """Close the connections of silent control streams, unless their peer's data may be what holds them up."""
        for call in self._calls:
            if not call.is_control or call.address not in self._traffic:
                continue
            idle_seconds = now - self._moved_at.get(call.peer, -math.inf)
            if min(self._traffic[call.address].silent_seconds, idle_seconds) >= SILENT_SECONDS.value:
                sockets.disconnect(call.address)


async def _stop_beating(call: _Call) -> None:
    """Make way for a reply: gRPC allows a call one write at a time."""
    call.quiet_since = math.inf
    if call.beating is not None:
        await call.beating
        call.beating = None


async def _beat(context: Any, heartbeat: object) -> None:
    with contextlib.suppress(Exception):  # the call has ended, for which gRPC has several errors, some of them private
        await context.write(heartbeat)
