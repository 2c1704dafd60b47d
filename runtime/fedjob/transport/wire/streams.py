"""The calls that carry a transfer, one on each connection. Their replies meet in one queue."""

from __future__ import annotations

import contextlib
import itertools
import queue
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Any, NamedTuple

import grpc

from ...errors import TransportError
from ..objects.schedule import Request
from . import frames
from . import wire_pb2 as wire
from .decode import read_message
from .options import SERVICE, UPLOAD_KEY
from .status import error_of

Method = Callable[[Iterator[bytes]], Any]
"""Starts a call with its encoded messages. The call iterates over its replies, and has `cancel`."""
REQUEST_CHUNKS = 4  # at most, in one request


def fetch_method(channel: grpc.Channel) -> Method:
    """Return the method that answers each Wanted with its Chunks."""
    method: Method = channel.stream_stream(f"/{SERVICE}/FetchRanges", None, frames.read_chunk)
    return method


def submit_method(upload: str, channel: grpc.Channel) -> Method:
    """Return the method that answers the Chunks of a parallel upload with Acks."""
    method = channel.stream_stream(f"/{SERVICE}/SubmitRanges", None, partial(read_message, wire.Ack))
    return partial(method, metadata=[(UPLOAD_KEY, upload)])


class Event(NamedTuple):
    """A reply, or the error that has ended a stream. at: when it came, in seconds."""

    stream: Stream
    reply: Any
    at: float


class Stream:
    """One call. requests: that it has yet to answer, oldest first. chunks: of the requests that it has answered."""

    def __init__(self, method: Method, report: Callable[[Event], None]) -> None:
        self.requests: deque[Request] = deque()
        self.chunks = 0
        self.is_closed = False
        self._outbox: queue.SimpleQueue[Iterable[bytes]] = queue.SimpleQueue()
        self._call = method(itertools.chain.from_iterable(iter(self._outbox.get, ())))
        threading.Thread(target=self._read, args=(report,), name="fedjob-stream", daemon=True).start()

    def send(self, messages: Iterable[bytes]) -> None:
        """Queue messages. gRPC iterates over them on the stream's own thread."""
        self._outbox.put(iter(messages))

    def close(self) -> None:
        """End the call: at once if it still carries chunks, else after its last message."""
        self.is_closed = True
        if self.requests:
            self._call.cancel()
            drain(self._outbox)  # its iterators refer to their sender, and that cycle would keep the sender's tensors
        self._outbox.put(())

    def _read(self, report: Callable[[Event], None]) -> None:
        error = TransportError("the server has ended the transfer")
        try:
            for reply in self._call:
                report(Event(self, reply, time.monotonic()))
        except grpc.RpcError as e:
            error = error_of(e)
            e.with_traceback(None)  # the error is the call itself, so its frames would form a cycle
        finally:
            report(Event(self, error, time.monotonic()))


def drain(waiting: queue.Queue[Any] | queue.SimpleQueue[Any]) -> None:
    """Discard everything in a queue."""
    with contextlib.suppress(queue.Empty):
        while True:
            waiting.get_nowait()
