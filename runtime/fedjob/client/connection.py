"""Connection of a training process to its server: control stream, downloads and uploads.

The thread of the control stream stores the server's tasks in an inbox. Tensors travel on the script's own thread,
directly between the wire and their memory. The parts in `link` share one lock, that of `Changes`.
"""

from __future__ import annotations

import contextlib
import os
import threading
import time
import uuid
from collections.abc import Callable, Iterator, Sequence

from ..api.config import is_relayed
from ..api.limits import QUEUED_PACKETS
from ..base.releases import OLDEST_SUPPORTED
from ..errors import FedJobError, LocalProtocolError, ReceiveTimeout, RemoteProtocolError, TransportError, ended
from ..telemetry.counters import ClientCounters
from ..tensors.safetensors import Encoder
from ..transport.wire import wire_pb2 as wire
from ..transport.wire.channel import hello, say_final
from ..transport.wire.versions import UNSUPPORTED_VERSION, explain_unsupported_server
from ..trust.security.certificates import Credentials
from .link.changes import Changes
from .link.control_stream import ControlStream
from .link.download_cache import DownloadCache
from .link.downloader import Downloader, Take
from .link.endpoint import Endpoint
from .link.inbox import Inbox
from .link.log_sender import LogSender
from .link.outage import JobOver, Outage
from .link.site_deltas import SiteDeltas
from .link.uploader import Uploader

__all__ = ["JobOver", "ServerConnection", "Take"]

_DEPARTURE_SECONDS = 5.0  # for an unsupported server to take this site's notice, during which the script waits


class ServerConnection:
    """The connection of one training process to its server. Its errors are worded for the author of the script."""

    def __init__(
        self,
        address: str,
        server_name: str,
        credentials: Credentials,
        attempt: int,
        server_lost_seconds: float,
        on_unraised_failure: Callable[[FedJobError], None] | None = None,
        proxy: str = "",
        introduce: Callable[[Credentials], bytes] = lambda _: b"",
        *,
        wants_model: bool = False,
        deltas: SiteDeltas | None = None,
        oldest_server: tuple[int, int] = OLDEST_SUPPORTED,
    ) -> None:
        """Start to connect in the background.

        on_unraised_failure: Called with the error that ended the connection, unless a call of the script raises it.
        proxy: URL of an HTTP proxy, or "" for a direct connection.
        introduce: Returns `Hello.introduction`.
        wants_model: Whether the site asks for the final model.
        deltas: None if all transfers are plain.
        oldest_server: The release that the job requires of its server.
        """
        self.counters = ClientCounters()
        self._attempt = attempt
        self._introduce = introduce
        self._wants_model = wants_model
        self._deltas = deltas
        self._oldest_server = oldest_server
        self._pid = os.getpid()
        self._changes = Changes()
        self._inbox = Inbox()
        self._serving = threading.local()  # kind: of the tasks that this thread serves

        self._endpoint = Endpoint(address, server_name, credentials, proxy)
        self._stream = ControlStream(
            self._endpoint,
            self._changes,
            server_lost_seconds,
            outgoing=self._outgoing_events,
            on_event=self._dispatch,
            on_connect=self._count_connection,
            on_unraised_failure=on_unraised_failure,
        )
        channel = self._endpoint.channel
        self._logs = LogSender(self._stream, self._changes)
        self._downloader = Downloader(channel, self.counters, deltas)
        self._uploader = Uploader(channel, self._stream, self._inbox, self._changes, self.counters, deltas)
        self._stream.start()

    # ------------------------------------------------------------------------------------------ tasks

    def next_task(self, timeout: float | None = None) -> wire.Task | None:
        """Return the current task of the script, waiting for one; None once the job is complete.

        timeout: seconds. Raises ReceiveTimeout, or the error from `errors.ended` if the job ended otherwise.
        """
        try:
            return self.wait_for(Inbox.next_for_script, timeout)
        except FedJobError as error:
            self._stream.note_raised(error)
            raise

    def wait_for[T](self, ready: Callable[[Inbox], T | None], timeout: float | None = None) -> T | None:
        """Return what `ready` finds in the inbox, waiting for it; None once the job is complete. Raises as `next_task`."""
        self._check_process()
        deadline = None if timeout is None else time.monotonic() + timeout
        with self._changes:
            while True:
                if (end := self._stream.end) is not None:
                    if end.state != "Complete":
                        raise ended(end.reason, end.message)
                    return None
                if (found := ready(self._inbox)) is not None:
                    return found
                if self._stream.failure is not None:
                    raise self._stream.failure
                if self._stream.is_closing:
                    raise LocalProtocolError("this process has left the job")
                seconds_left = None if deadline is None else deadline - time.monotonic()
                if seconds_left is not None and seconds_left <= 0:
                    raise ReceiveTimeout(f"no task within {timeout} s; the job continues, call again")
                self._condition_of(getattr(self._serving, "kind", "")).wait(seconds_left)

    def serve(self, kind: str, work: Callable[[], None]) -> None:
        """Leave tasks of a kind to `work`, beside the script. It must end when `wait_for` returns None or raises."""

        def run() -> None:
            self._serving.kind = kind
            work()

        with self._changes:
            self._inbox.served.add(kind)
        threading.Thread(target=run, name=f"fedjob-{kind}", daemon=True).start()

    def is_over(self, key: wire.Key) -> bool:
        """Return whether the server has cancelled this task."""
        with self._changes:
            return self._inbox.is_over(key)

    def admits(self, site: str) -> bool:
        """See `Inbox.admits`."""
        with self._changes:
            return self._inbox.admits(site)

    def done(self, key: wire.Key) -> None:
        """See `Inbox.done`."""
        with self._changes:
            self._inbox.done(key)

    def deliver(self, packet: wire.Packet) -> None:
        """Put a packet in the inbox that has come directly from another site."""
        with self._changes:
            self.counters.bytes_down += len(packet.data)
            self._inbox.deliver(packet, relayed=False)
            self._changes.notify_all()

    def now(self) -> float:
        """Return the seconds of the clock by which `wait_for` times out."""
        return time.monotonic()

    def _condition_of(self, served_kind: str) -> threading.Condition:
        """Return the condition for the tasks of a served kind, or for "" the one that wakes every thread."""
        if served_kind:
            return self._changes.about(served_kind)
        return self._changes

    # -------------------------------------------------------------------------------------- transfers

    def fetch(self, part: wire.Part, take: Take, kept: DownloadCache | None = None) -> None:
        """Download a part: each chunk once and verified; after an interruption, only the missing ones.

        take: called with the offset and bytes of each chunk, in order up to the end of the header.
        kept: chunks that an earlier process has cached.
        Raises ServerLost, JobOver, CodecError, Gone if the round has closed, and whatever `take` raises.
        """
        self._downloader.fetch(part, take, kept, Outage(self._stream, self._changes))

    def submit(self, announce: wire.Announce, parts: Sequence[Encoder]) -> wire.Verdict:
        """Upload a result and return its receipt. After each interruption, send only what the server lacks.

        Raises ServerLost, or PermissionDenied if the server does not admit this site.
        """
        self._check_process()
        announce.attempt = self._attempt
        announce.upload = uuid.uuid4().hex
        return self._uploader.submit(announce, parts)

    # --------------------------------------------------------------------------------- control stream

    @property
    def end(self) -> wire.End | None:
        """The server's last message, once it has arrived."""
        return self._stream.end

    def is_connected(self) -> bool:
        """Return whether the control stream is up."""
        return self._stream.is_connected

    def send_event(self, event: wire.Upward) -> None:
        """Queue an event for the control stream, or for the next one if it is down. A packet may be dropped."""
        self._check_process()
        with self._changes:
            if event.HasField("value") or event.HasField("log"):
                self._logs.add(event)
            elif not event.HasField("packet") or self._stream.queued_events < QUEUED_PACKETS.value:
                self.counters.bytes_up += len(event.packet.data)
                self._stream.send(event)

    def credentials(self) -> Credentials:
        """Return the site's newest credentials."""
        return self._endpoint.credentials

    def renew(self, credentials: Credentials) -> None:
        """Switch to renewed credentials: the control stream at once, a transfer when it ends or is interrupted.

        Raises TransportError if the server does not answer on a connection with them; nothing has changed then.
        """
        self._endpoint.renew(credentials)
        self._stream.reopen()

    def close(self, farewell: wire.Farewell | None = None) -> None:
        """Send the server this process's reason to leave, wait briefly until that is sent, and close the connection."""
        if self._pid != os.getpid():
            return
        if farewell is not None:
            self._logs.drain()
        if not self._stream.close(farewell):
            return
        self._endpoint.channel.close()
        if self._deltas:
            self._deltas.close()
        self._logs.warn_of_lost_values()

    def _outgoing_events(self, queued: Iterator[wire.Upward]) -> Iterator[wire.Upward]:
        """Yield all that one call of the control stream sends."""
        first = hello(self._attempt, self._introduce(self.credentials()), script_log=is_relayed())
        first.hello.wants_model = self._wants_model and self.end is None
        yield first
        yield from self._logs.insert_batches(queued)

    def _dispatch(self, event: wire.Downward) -> None:
        """Pass an event of the server to the part that it concerns, and wake the threads that may wait for it."""
        if event.HasField("held_receipt"):  # it accompanies another event
            self._uploader.accept_receipt(event.held_receipt)

        if event.HasField("welcome"):
            self._check_server(event.welcome)
            self._logs.flush()
            self._changes.notify_all()
        elif event.HasField("logged"):
            self._logs.acknowledge(event.logged)
        elif event.HasField("receipt"):
            self._uploader.accept_receipt(event.receipt)
        elif event.HasField("end"):
            self._changes.notify_all()
        else:
            self._put_in_inbox(event)

    def _check_server(self, welcome: wire.Welcome) -> None:
        """Raise RemoteProtocolError if the server's release is not supported, after departing from its job."""
        why = explain_unsupported_server(welcome, self._oldest_server)
        if why is None:
            return
        # The site may withhold the script's error, but this text has only the two versions.
        with contextlib.suppress(TransportError):
            say_final(self._endpoint.channel, self._attempt, UNSUPPORTED_VERSION, why, _DEPARTURE_SECONDS)
        raise RemoteProtocolError(why)

    def _put_in_inbox(self, event: wire.Downward) -> None:
        parts = event.task.parts or event.relayed.parts
        self.counters.bytes_down += sum(len(part.data) for part in parts) + len(event.packet.data)
        served_kind = self._inbox.served_kind(event, self._stream.number)
        self._inbox.take(event, self._stream.number)
        self._condition_of(served_kind).notify_all()

    def _count_connection(self) -> None:
        self.counters.connections += 1

    def _check_process(self) -> None:
        if self._pid != os.getpid():
            raise LocalProtocolError(
                "this process was forked after fedjob.init(); call fedjob only in the process that called init()"
            )
