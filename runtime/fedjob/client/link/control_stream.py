"""A client's control stream, and the thread that keeps it open.

                      first event
        CONNECTING ─────────────────► CONNECTED
            │      ◄─────────────────
            │       the call ends, or the credentials are renewed
            ▼
         STOPPED    the process closes the stream, the job has ended, or the stream has failed for good

While the stream is open, the server detects a dead process within seconds.
"""

from __future__ import annotations

import contextlib
import enum
import logging
import queue
import random
import threading
import time
from collections.abc import Callable, Iterator

from ...api.limits import FLUSH_SECONDS
from ...base.text.formatting import cause
from ...base.text.last_error import RETRY_LINE
from ...errors import FedJobError, NotAdmitted, RemoteProtocolError, ServerLost, TransportError
from ...transport.wire import wire_pb2 as wire
from ...transport.wire.options import HEARTBEAT_SECONDS
from ...transport.wire.status import PermissionDenied
from ...trust.security import tls
from .changes import Changes
from .endpoint import Endpoint
from .validation import validate_task

log = logging.getLogger("fedjob")
_random = random.SystemRandom()  # the global generator belongs to the script, which may have seeded it
_FIRST_BACKOFF_SECONDS = 0.1
MAX_BACKOFF_SECONDS = 2.0
_QUIET_SECONDS = 1.0  # of an outage, before it is logged
_RAISE_SECONDS = 5.0  # for a fedjob call to raise the failure; after that, the script is busy with its own code
_FAREWELL_SECONDS = 5.0  # to connect for a farewell, and again to send it
_JOIN_SECONDS = 0.2  # for the thread to stop, if it has nothing to send

_Outbox = queue.SimpleQueue[wire.Upward | None]  # None ends the call


class State(enum.Enum):
    """The states of a control stream."""

    CONNECTING = enum.auto()
    CONNECTED = enum.auto()
    STOPPED = enum.auto()


class ControlStream:
    """A call to the server that is opened again whenever it breaks.

    The lock of `changes` guards the attributes. All threads that wait on it wake when a call connects or ends.

    number: Number of the newest call, from 1.
    connections: Number of calls on which the server has answered.
    end: The server's last message, once it has arrived.
    failure: The error that stopped the stream for good.
    is_closing: Whether this process is leaving the job. The stream may still be connected, to send what is queued.
    """

    def __init__(
        self,
        endpoint: Endpoint,
        changes: Changes,
        server_lost_seconds: float,
        *,
        outgoing: Callable[[Iterator[wire.Upward]], Iterator[wire.Upward]],
        on_event: Callable[[wire.Downward], None],
        on_connect: Callable[[], None],
        on_unraised_failure: Callable[[FedJobError], None] | None,
    ) -> None:
        """Create the stream, which `start` opens.

        outgoing: Returns all that one call sends, given the events that are queued for it. It runs on gRPC's thread.
        on_event: Called with each event of the server, under the lock. It may raise RemoteProtocolError.
        on_connect: Called whenever the stream becomes connected, under the lock.
        on_unraised_failure: Called with `failure`, unless a call of the script raises it in time.
        """
        self.state = State.CONNECTING
        self.number = 0
        self.connections = 0
        self.end: wire.End | None = None
        self.failure: FedJobError | None = None
        self.is_closing = False
        self._endpoint = endpoint
        self._changes = changes
        self._server_lost_seconds = server_lost_seconds
        self._outgoing = outgoing
        self._on_event = on_event
        self._on_connect = on_connect
        self._on_unraised_failure = on_unraised_failure
        self._outbox: _Outbox = queue.SimpleQueue()
        self._disconnected_at = time.monotonic()
        self._heartbeat_at = time.monotonic()
        self._logged_cause = ""  # of the current outage
        self._is_failure_raised = False
        self._thread = threading.Thread(target=self._run, name="fedjob-control", daemon=True)

    @property
    def is_connected(self) -> bool:
        """Whether the server has answered on the current call."""
        return self.state is State.CONNECTED

    @property
    def is_stopped(self) -> bool:
        """Whether no further call will open."""
        return self.state is State.STOPPED

    @property
    def queued_events(self) -> int:
        """The number of events that wait to be sent."""
        return self._outbox.qsize()

    def start(self) -> None:
        """Start the thread that opens the stream."""
        self._thread.start()

    def send(self, event: wire.Upward) -> None:
        """Queue an event. If the call breaks before it is sent, only a `done` moves on to the next call."""
        self._outbox.put(event)

    def reopen(self) -> None:
        """Move to a new call, which uses the endpoint's renewed credentials."""
        with self._changes:
            if not self.is_connected:
                return  # the next call uses them anyway
            previous = self._outbox
            self._outbox = queue.SimpleQueue()
            previous.put(wire.Upward(renewed=wire.Renewed()))
            previous.put(None)
            self._mark_disconnected()  # waiting threads wake when the previous call ends

    def close(self, farewell: wire.Farewell | None) -> bool:
        """Send the farewell, and wait briefly for the stream to stop. Returns False if it was closing already."""
        with self._changes:
            if farewell is not None:  # a process that ends before it is connected still reports why
                self._changes.wait_for(lambda: self.is_connected or self.end or self.failure, _FAREWELL_SECONDS)
            if self.is_closing:
                return False
            self.is_closing = True
            self._changes.notify_all()

        if farewell is not None and self.end is None:
            self._outbox.put(wire.Upward(farewell=farewell))
        self._outbox.put(None)

        if farewell is None or self.failure is not None:
            self._thread.join(_JOIN_SECONDS)
        elif self.end is None:
            self._thread.join(_FAREWELL_SECONDS)
        else:
            self._thread.join(FLUSH_SECONDS.value)
        return True

    def note_raised(self, error: FedJobError) -> None:
        """Record that a call of the script raises this error, which may be the stream's failure."""
        if error is self.failure:
            self._is_failure_raised = True

    def is_server_lost(self, failing_seconds: float = float("inf")) -> bool:
        """Return whether the stream has been down for too long, and a transfer has been failing as long."""
        return min(self._disconnected_seconds(), failing_seconds) > self._server_lost_seconds

    def explain_lost_server(self, error: TransportError) -> ServerLost:
        """Return the error for a server that is lost. This tries one more connection, to find the cause."""
        why = self._endpoint.diagnose() or str(error)
        return ServerLost(
            f"server {self._endpoint.address} unreachable for {self._server_lost_seconds:.0f} s "
            f"(failurePolicy.serverLostSeconds): {why}"
        )

    # ------------------------------------------------------------------------------------- the stream's own thread

    def _run(self) -> None:
        self._run_control_stream()
        with self._changes:
            self.state = State.STOPPED
            self._changes.notify_all()
            if self.failure is None or self._on_unraised_failure is None or self.end is not None:
                return
            is_handled = self._changes.wait_for(lambda: self._is_failure_raised or self.is_closing, _RAISE_SECONDS)
        if not is_handled:
            self._on_unraised_failure(self.failure)

    def _run_control_stream(self) -> None:
        """Open one call after another, until the stream is to stop."""
        backoff_seconds = _FIRST_BACKOFF_SECONDS
        # The stream outlives a complete job, as the script may still log.
        while not self.is_closing and (self.end is None or self.end.state == "Complete"):
            self.number += 1
            outbox = self._outbox
            try:
                for event in self._open_call(outbox):
                    backoff_seconds = _FIRST_BACKOFF_SECONDS
                    self._receive(event)
                if self.end is not None and outbox is self._outbox:
                    return
            except RemoteProtocolError as error:
                self._fail(error)
                return
            except PermissionDenied as error:
                self._fail(NotAdmitted(f"the server refuses this site: {error}"))
                return
            except TransportError as error:
                if self.end is not None:  # only logs are left to send
                    if self._disconnected_seconds() > FLUSH_SECONDS.value:
                        return
                elif self.is_server_lost():
                    self._fail(self.explain_lost_server(error))
                    return
                elif not self.is_closing:
                    self._diagnose_outage(error)
            finally:
                outbox.put(None)
                with self._changes:
                    self._mark_disconnected()
                    self._changes.notify_all()

            is_renewed = outbox is not self._outbox
            if not is_renewed:
                self._back_off(backoff_seconds)
                backoff_seconds = min(backoff_seconds * 2, MAX_BACKOFF_SECONDS)

    def _open_call(self, outbox: _Outbox) -> Iterator[wire.Downward]:
        """Return the server's events on a new call, which sends those of the outbox. Raises TransportError."""
        if not self.connections and not self._endpoint.proxy:
            # Resolve the name first, since a channel that finds no address is slow to retry.
            why = tls.look_up(self._endpoint.address, self._log_outage)
            if why:
                raise TransportError(why)
        return self._endpoint.channel.attend(self._outgoing(_read_until_none(outbox)))

    def _receive(self, event: wire.Downward) -> None:
        validate_task(event)
        if event.HasField("packet"):
            self._send_heartbeat()
        with self._changes:
            if event.HasField("end") and self.end is None:
                self.end = event.end
            self._on_event(event)
            # An acknowledgement of logs may come on a call that a renewal has replaced.
            if not self.is_connected and not event.HasField("logged"):
                self._mark_connected()

    def _send_heartbeat(self) -> None:
        """Show the server that this site is alive, while its ping waits behind a window of packets."""
        if time.monotonic() - self._heartbeat_at >= HEARTBEAT_SECONDS:
            self._heartbeat_at = time.monotonic()
            self.send(wire.Upward())

    def _mark_connected(self) -> None:
        self.state = State.CONNECTED
        self.connections += 1
        self._logged_cause = ""
        self._on_connect()
        self._changes.notify_all()

    def _mark_disconnected(self) -> None:
        if self.is_connected:
            self._disconnected_at = time.monotonic()
            self.state = State.CONNECTING

    def _disconnected_seconds(self) -> float:
        if self.is_connected:
            return 0.0
        return time.monotonic() - self._disconnected_at

    def _fail(self, error: FedJobError) -> None:
        with self._changes:
            self.failure = error
            self._changes.notify_all()

    def _diagnose_outage(self, error: TransportError) -> None:
        """Find and log the cause of an outage, once it has lasted long enough."""
        if self._disconnected_seconds() < _QUIET_SECONDS:
            return
        diagnosis = self._endpoint.diagnose()
        if not diagnosis:  # the server is reachable, but the channel has not noticed
            self._endpoint.reconnect()
        self._log_outage(diagnosis or str(error))

    def _log_outage(self, why: str) -> None:
        """Log an outage once, and again whenever its cause changes."""
        if cause(why) != self._logged_cause:
            self._logged_cause = cause(why)
            log.warning(RETRY_LINE, self._endpoint.address, why)

    def _back_off(self, seconds: float) -> None:
        """Give the next call a new outbox, and wait before it opens. Wakes at once when the process closes."""
        with self._changes:
            unsent = _take_unsent(self._outbox)
            self._outbox = queue.SimpleQueue()
            for event in unsent:
                if event.HasField("done"):
                    self._outbox.put(event)
            self._changes.wait_for(lambda: self.is_closing, with_jitter(seconds))


def with_jitter(seconds: float) -> float:
    """Return a random part of a back-off, which keeps a thousand sites from retrying together."""
    return seconds * _random.uniform(0.5, 1.0)


def _read_until_none(outbox: _Outbox) -> Iterator[wire.Upward]:
    while (event := outbox.get()) is not None:
        yield event


def _take_unsent(outbox: _Outbox) -> list[wire.Upward]:
    """Empty the outbox of a call that has ended, and return its events."""
    unsent = []
    with contextlib.suppress(queue.Empty):
        while True:
            if (event := outbox.get_nowait()) is not None:
                unsent.append(event)
    outbox.put(None)  # gRPC's thread may still wait for it
    return unsent
