"""A receipt that waits for the next message to its site, as a message of its own costs as much as a small task."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from ..transport.wire import wire_pb2 as wire

_HOLD_SECONDS = 0.25


class HeldReceipt:
    """At most one receipt of a control stream. send: queues a message. Only the event loop uses it."""

    def __init__(self, send: Callable[[wire.Downward], None]) -> None:
        self._send = send
        self._held: tuple[wire.Receipt, asyncio.TimerHandle] | None = None

    def hold(self, receipt: wire.Receipt) -> None:
        """Keep a receipt for the next message, or send it alone if none comes soon."""
        self._send_alone()
        self._held = receipt, asyncio.get_running_loop().call_later(_HOLD_SECONDS, self._send_alone)

    def attach(self, event: wire.Downward) -> wire.Downward:
        """Return a message with the held receipt, if there is one."""
        if (receipt := self.take()) is None:
            return event
        joined = wire.Downward(held_receipt=receipt)  # a copy, since other sites may share the event
        joined.MergeFrom(event)
        return joined

    def take(self) -> wire.Receipt | None:
        """Remove the held receipt, and return it."""
        if self._held is None:
            return None
        (receipt, timer), self._held = self._held, None
        timer.cancel()
        return receipt

    def _send_alone(self) -> None:
        if (receipt := self.take()) is not None:
            self._send(wire.Downward(receipt=receipt))
