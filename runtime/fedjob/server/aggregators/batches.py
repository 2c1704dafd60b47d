"""Batches of the items between a server and an aggregator: a message for each would cost more than its work."""

from __future__ import annotations

from asyncio import Queue, get_running_loop
from collections.abc import Callable
from queue import SimpleQueue

from ...api.limits import SMALL_MESSAGE_BYTES
from ...transport.wire import wire_pb2 as wire

Send = Callable[[wire.Item], object]
# No message of a site may make a batch too long, which would end the link for all sites.
EVENT_BYTES = SMALL_MESSAGE_BYTES.value // 2
_FULL_BYTES = SMALL_MESSAGE_BYTES.value // 4


def batch(first: wire.Item, waiting: Queue[wire.Item] | SimpleQueue[wire.Item]) -> wire.Batch:
    """Return an item together with those that wait behind it, as far as they fit."""
    items, size = [first], first.ByteSize()
    while size < _FULL_BYTES and not waiting.empty():
        items.append(waiting.get_nowait())
        size += items[-1].ByteSize()
    return wire.Batch(items=items)


def sender(waiting: Queue[wire.Item]) -> Send:
    """Return a function with which any thread adds to a queue of the running event loop."""
    loop = get_running_loop()
    return lambda item: loop.call_soon_threadsafe(waiting.put_nowait, item)
