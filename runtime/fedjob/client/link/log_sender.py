"""Sends a process's logged values and warnings on the control stream, until the server acknowledges them."""

from __future__ import annotations

import logging
import time
import uuid
from collections.abc import Iterator

from ...api.limits import DRAIN_SECONDS, FLUSH_SECONDS
from ...base.text.formatting import plural
from ...transport.wire import wire_pb2 as wire
from .backlog import Backlog, Sent
from .changes import Changes
from .control_stream import ControlStream

log = logging.getLogger("fedjob")
_WARNING_SECONDS = 2.0  # that a warning waits for its acknowledgement, as the script may be about to die
_FLUSH = wire.Upward(log=wire.Log())  # in the queue of the control stream, it stands for the backlog


class LogSender:
    """Keeps what a process logs in a backlog, and sends it in batches. The lock of `changes` guards the backlog."""

    def __init__(self, stream: ControlStream, changes: Changes) -> None:
        self._stream = stream
        self._changes = changes
        self._backlog = Backlog(uuid.uuid4().hex[:16])
        self._is_flush_queued = False

    def add(self, event: wire.Upward) -> None:
        """Add a value or warnings to the backlog. For a warning, wait briefly until the server has stored it."""
        with self._changes:
            had_dropped = self._backlog.dropped > 0
            self._backlog.add(event)
            if self._backlog.dropped and not had_dropped:
                waiting = plural(self._backlog.unsent[0], "logged value")
                log.warning("%s wait for the server; dropping the oldest", waiting)
            if self._stream.is_connected and not self._is_flush_queued:
                self._is_flush_queued = True
                self.flush()
            if event.log.warnings:
                self._changes.wait_for(lambda: self._stream.is_stopped or not self._backlog.unsent[1], _WARNING_SECONDS)

    def flush(self) -> None:
        """Make the current call of the control stream send all of the backlog that it has not sent."""
        self._stream.send(_FLUSH)

    def insert_batches(self, queued: Iterator[wire.Upward]) -> Iterator[wire.Upward]:
        """Yield the queued events of one call, with batches from the backlog in place of each flush."""
        sent = Sent()
        for event in queued:
            if event is _FLUSH:
                yield from self._batches(sent)
            else:
                yield event

    def _batches(self, sent: Sent) -> Iterator[wire.Upward]:
        """Yield what has been logged until now and this call has not sent."""
        with self._changes:
            self._is_flush_queued = False
            logged_values = self._backlog.values
        while True:
            with self._changes:
                batch = self._backlog.next(sent)
            if batch is not None:
                yield wire.Upward(log=batch)
            if sent.values >= logged_values:
                return

    def acknowledge(self, logged: wire.Logged) -> None:
        """Drop from the backlog what the server has stored."""
        with self._changes:
            self._backlog.acknowledge(logged.values, logged.warnings)
            self._changes.notify_all()

    def drain(self) -> None:
        """Wait until the server has acknowledged all that was logged, for as long as it makes progress."""
        stream = self._stream
        deadline = time.monotonic() + DRAIN_SECONDS.value
        with self._changes:
            while any(before := self._backlog.unsent) and not (stream.is_stopped or stream.is_closing):
                seconds = min(FLUSH_SECONDS.value, deadline - time.monotonic())
                if not self._changes.wait_for(lambda: stream.is_stopped or self._backlog.unsent != before, seconds):
                    return

    def warn_of_lost_values(self) -> None:
        """Log how many values the server has not acknowledged, if any. Call this once the stream is closed."""
        if lost := self._backlog.unsent[0]:
            log.warning("%s did not reach the server: it had ended or was unreachable", plural(lost, "logged value"))
