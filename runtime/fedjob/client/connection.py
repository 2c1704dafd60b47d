"""Connection of a training process to its server: control stream, downloads and uploads.

A thread keeps the control stream open, so that the server detects a dead process within seconds, and stores
the newest task in an inbox of one. Tensors travel on the script's own thread, directly between the wire and
their memory.
"""

from __future__ import annotations

import contextlib
import itertools
import logging
import os
import queue
import random
import threading
import time
import uuid
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import TypeVar

from ..api.config import is_relayed
from ..api.limits import DRAIN_SECONDS, FLUSH_SECONDS, QUEUED_PACKETS
from ..api.result import JobResult
from ..base.text.formatting import cause, plural, round_text
from ..base.text.last_error import RETRY_LINE
from ..errors import (
    CodecError,
    FedJobError,
    LocalProtocolError,
    NotAdmitted,
    ReceiveTimeout,
    RemoteProtocolError,
    ServerLost,
    TransportError,
    ended,
)
from ..telemetry.counters import ClientCounters
from ..tensors.dtypes import Bytes
from ..tensors.safetensors import MAX_HEADER_BYTES, Encoder
from ..transport.objects import chunks
from ..transport.objects.chunks import Chunk, ChunkTable, Range
from ..transport.wire import wire_pb2 as wire
from ..transport.wire.channel import Channel, hello
from ..transport.wire.status import Gone, PermissionDenied
from ..trust.security import tls
from ..trust.security.certificates import Credentials
from .link.backlog import Backlog, Sent
from .link.changes import Changes
from .link.download_cache import DownloadCache
from .link.enclosing import fits_one_message, in_pieces
from .link.inbox import Inbox
from .link.site_deltas import PART, SiteDeltas
from .link.upload import Outgoing, Upload
from .link.validation import protocol_of, validate_task

log = logging.getLogger("fedjob")
_jitter = random.SystemRandom()  # the global generator belongs to the script, which may have seeded it
_RENEW_SECONDS = 10.0
_QUIET_SECONDS = 1.0
_NOTICE_SECONDS = 5.0  # for a fedjob call to raise ServerLost; after that, the script is busy with its own code
_WARN_SECONDS = 2.0  # that a warning waits for its acknowledgement, as the script may be about to die
_LOG = wire.Upward(log=wire.Log())  # in the queue of a control stream, it stands for the backlog
_RECEIPT = object()  # a topic of `Changes`; the others are kinds of tasks
T = TypeVar("T")
Take = Callable[[int, Bytes], object]  # called with an offset and the bytes there


class JobOver(Exception):  # noqa: N818
    """The job ended during a transfer."""


@dataclass
class Outage:
    """Back-off of one interrupted transfer."""

    since: float = field(default_factory=time.monotonic)
    backoff: float = 0.05

    def end(self) -> None:
        """Start over, as the transfer has made progress."""
        self.since, self.backoff = time.monotonic(), Outage.backoff


class ServerConnection:
    """The connection of one training process to its server. Its errors are worded for the author of the script."""

    def __init__(
        self,
        address: str,
        server_name: str,
        credentials: Credentials,
        attempt: int,
        server_lost_seconds: float,
        unheard: Callable[[FedJobError], None] | None = None,
        proxy: str = "",
        introduce: Callable[[Credentials], bytes] = lambda _: b"",
        *,
        wants_model: bool = False,
        deltas: SiteDeltas | None = None,
    ) -> None:
        """unheard: called with the error that ended the connection for good, unless a call of the script raises it.

        proxy: URL of an HTTP proxy, "" for a direct connection. introduce: returns `Hello.introduction`.
        deltas: None if all transfers are plain.
        """
        self._deltas = deltas
        self._introduce, self._wants_model = introduce, wants_model
        self.end: wire.End | None = None  # the server's last message
        self._channel = Channel(address, server_name, credentials, proxy)
        self._proxy = proxy
        self._where = (address, credentials, server_name)
        self._attempt = attempt
        self._patience = server_lost_seconds
        self.counters = ClientCounters()
        self._pid = os.getpid()
        self._changed = Changes()
        self._serving = threading.local()  # kind: of the tasks that this thread serves
        self._inbox = Inbox()
        self._lines = 0
        self._protocol = 1  # until the server's welcome
        self._receipts: dict[str, wire.Receipt | None] = {}  # of small results, by upload; None: awaited
        self._complaint = ""
        self._ended: JobResult | None = None
        self._broken: FedJobError | None = None
        self._raised = False  # whether a call of the script has raised it
        self._unheard = unheard
        self._alive_at = time.monotonic()
        self._line: queue.SimpleQueue[wire.Upward | None] = queue.SimpleQueue()
        self._backlog = Backlog(uuid.uuid4().hex[:16])
        self._log_queued = False
        self._closing = self._silent = False  # silent: no further control stream will open
        self._thread = threading.Thread(target=self._live, name="fedjob-control", daemon=True)
        self._thread.start()

    # ------------------------------------------------------------------------------------------ tasks

    def next_task(self, timeout: float | None = None) -> wire.Task | None:
        """Return the current task of the script, waiting for one; None once the job is complete.

        timeout: seconds. Raises ReceiveTimeout, or the error from `errors.ended` if the job ended otherwise.
        """
        try:
            return self.wait_for(Inbox.next_for_script, timeout)
        except FedJobError as e:
            self._raised = self._raised or e is self._broken
            raise

    def wait_for(self, ready: Callable[[Inbox], T | None], timeout: float | None = None) -> T | None:
        """Return what `ready` finds in the inbox, waiting for it; None once the job is complete. Raises as `next_task`."""
        self._check_process()
        until = None if timeout is None else time.monotonic() + timeout
        with self._changed:
            while True:
                if self._ended is not None:
                    if self._ended.state != "Complete":
                        raise ended(self._ended.reason, self._ended.message)
                    return None
                if (found := ready(self._inbox)) is not None:
                    return found
                if self._broken is not None:
                    raise self._broken
                if self._closing:
                    raise LocalProtocolError("this process has left the job")
                left = None if until is None else until - time.monotonic()
                if left is not None and left <= 0:
                    raise ReceiveTimeout(f"no task within {timeout} s; the job continues, call again")
                kind = getattr(self._serving, "kind", "")
                (self._changed.about(kind) if kind else self._changed).wait(left)

    def serve(self, kind: str, work: Callable[[], None]) -> None:
        """Leave tasks of a kind to `work`, beside the script. It must end when `wait_for` returns None or raises."""

        def run() -> None:
            self._serving.kind = kind
            work()

        with self._changed:
            self._inbox.served.add(kind)
        threading.Thread(target=run, name=f"fedjob-{kind}", daemon=True).start()

    def is_over(self, key: wire.Key) -> bool:
        """Return whether the server has cancelled this task."""
        with self._changed:
            return self._inbox.is_over(key)

    def admits(self, site: str) -> bool:
        """See `Inbox.admits`."""
        with self._changed:
            return self._inbox.admits(site)

    def done(self, key: wire.Key) -> None:
        """See `Inbox.done`."""
        with self._changed:
            self._inbox.done(key)

    def deliver(self, packet: wire.Packet) -> None:
        """Put a packet in the inbox that has come directly from another site."""
        with self._changed:
            self.counters.bytes_down += len(packet.data)
            self._inbox.deliver(packet, relayed=False)
            self._changed.notify_all()

    def now(self) -> float:
        """Return the seconds of the clock by which `wait_for` times out."""
        return time.monotonic()

    def fetch(self, part: wire.Part, take: Take, kept: DownloadCache | None = None) -> None:
        """Download a part: each chunk once and verified; after an interruption, only the missing ones.

        take: called with the offset and bytes of each chunk, in order up to the end of the header.
        kept: chunks that an earlier process has cached.
        Raises ServerLost, JobOver, CodecError, Gone if the round has closed, and whatever `take` raises.
        """
        table, outage = ChunkTable(part.size), Outage()
        while not table.complete:
            try:
                for piece in self._arriving(part, table, kept):
                    index = chunks.accept(table, piece.offset, piece.data, piece.digest)
                    if index is None:
                        self.counters.chunks_down_again += 1
                        raise TransportError(f"chunk at {piece.offset} arrived damaged")
                    take(piece.offset, piece.data)
                    table.put(index, piece.digest)
                    outage.end()
                if not table.complete:
                    raise TransportError(f"the server ended {part.name} after {table.held} of {part.size} bytes")
            except TransportError as e:
                _drop_frames(e)
                self._back_off(outage, e)
        if table.object_digest() != part.digest:
            found = table.object_digest()
            raise CodecError(f"{part.name} arrived with digest {found[:12]}, expected {part.digest[:12]}")

    def _arriving(self, part: wire.Part, table: ChunkTable, kept: DownloadCache | None) -> Iterator[Chunk]:
        """Yield the chunks that the table lacks: cached ones from disk, the others from the server."""
        spans = [span for gap in table.missing() for span in (kept.spans(*gap) if kept else [(*gap, False)])]
        # Only a header must come in order. Beyond it, one transfer gets all that is not cached.
        spans.sort(key=lambda span: span[2] and span[0] > MAX_HEADER_BYTES)
        for cached, group in itertools.groupby(spans, key=lambda span: span[2]):
            ranges = [Range(0, start, stop) for start, stop, _ in group]
            if cached and kept:
                yield from (piece for each in ranges for piece in kept.pieces(each.start, each.stop))
                continue
            for piece in self._download(part, ranges, kept):
                self.counters.bytes_down += len(piece.data) - piece.saved_bytes
                self.counters.bytes_saved_down += piece.saved_bytes
                yield piece
                if kept:
                    kept.keep(piece)

    def _download(self, part: wire.Part, ranges: Sequence[Range], kept: DownloadCache | None) -> Iterator[Chunk]:
        if not (self._deltas and kept and part.name == PART):
            yield from self._channel.fetch(part.digest, *ranges)
            return
        with self._channel.download(part.digest, ranges) as download:
            yield from self._deltas.receive(download, part, kept, self._channel.link)

    def submit(self, announce: wire.Announce, parts: Sequence[Encoder]) -> wire.Verdict:
        """Upload a result and return its receipt. After each interruption, send only what the server lacks.

        Raises ServerLost, or PermissionDenied if the server does not admit this site.
        """
        self._check_process()
        announce.attempt, announce.upload, outage = self._attempt, uuid.uuid4().hex, Outage()
        if whole := self._send_whole(announce, parts):
            return whole
        result = Outgoing(announce, parts, self.counters)
        while True:
            try:
                return self._upload(result, parts, outage)
            except TransportError as e:
                _drop_frames(e)
                if result.failure is not None:
                    raise result.failure from None
                if self.is_over(announce.key):
                    return wire.Verdict(
                        reason="PastRound", message=f"{round_text(announce.key.round)} closed during the upload"
                    )
                try:
                    self._back_off(outage, e)
                except JobOver:
                    return wire.Verdict(reason="JobEnded", message="the job ended during the upload")

    def _upload(self, result: Outgoing, parts: Sequence[Encoder], outage: Outage) -> wire.Verdict:
        deltas = self._deltas.begin_upload(result.announce, parts, self._channel.link) if self._deltas else None
        with self._channel.transfer(sum(result.sizes), upload=True) as transfer:
            verdict = Upload(result, transfer, outage.end, deltas).run()
        with self._changed:
            self._inbox.answered(result.announce, self._lines)
        return verdict

    def _send_whole(self, announce: wire.Announce, parts: Sequence[Encoder]) -> wire.Verdict | None:
        """Send a small result on the control stream; return its receipt, or None if it must be uploaded.

        If the stream breaks meanwhile, the server may have taken the result. An upload of the same ID then gets
        the same receipt.
        """
        messages = self._messages_of(announce, parts)
        with self._changed:
            if not messages or self._protocol < 2 or not self.heard():
                return None
            upload, number = announce.upload, self._lines
            self._receipts[upload] = None
            for message in messages:
                self._line.put(message)
            self._changed.about(_RECEIPT).wait_for(
                lambda: self._receipts[upload] or number != self._lines or not self.heard()
            )
            receipt = self._receipts.pop(upload)
            if receipt is None or not receipt.HasField("verdict"):
                return None
            self._inbox.answered(announce, self._lines)
            self.counters.bytes_up += sum(part.size for part in announce.parts)
            return receipt.verdict

    def _messages_of(self, announce: wire.Announce, parts: Sequence[Encoder]) -> list[wire.Upward]:
        """Return a result with its data, for the control stream; nothing if it is too large."""
        with self._changed:
            granted = self._inbox.inline_bytes(announce.key)
        announce.receipt_may_wait = granted > 0  # the next request follows soon, and nothing else waits for it
        if fits_one_message(announce, parts):
            return [wire.Upward(result=with_data(announce, parts))]
        return in_pieces(announce, parts, granted)

    # --------------------------------------------------------------------------------- control stream

    def tell(self, event: wire.Upward) -> None:
        """Queue an event for the control stream, or for the next one if it is down. A packet may be dropped."""
        self._check_process()
        with self._changed:
            if event.HasField("value") or event.HasField("log"):
                self._log(event)
            elif not event.HasField("packet") or self._line.qsize() < QUEUED_PACKETS.value:
                self.counters.bytes_up += len(event.packet.data)
                self._line.put(event)

    def _log(self, event: wire.Upward) -> None:
        dropped = self._backlog.dropped
        self._backlog.add(event)
        if self._backlog.dropped and not dropped:
            log.warning("%s wait for the server; dropping the oldest", plural(self._backlog.unsent[0], "logged value"))
        if self.heard() and not self._log_queued:
            self._log_queued = True
            self._line.put(_LOG)
        if event.log.warnings:
            self._changed.wait_for(lambda: self._silent or not self._backlog.unsent[1], _WARN_SECONDS)

    def _upward(self, line: queue.SimpleQueue[wire.Upward | None]) -> Iterator[wire.Upward]:
        """Yield the events of one control stream, until None."""
        first = hello(self._attempt, self._introduce(self.credentials()), script_log=is_relayed())
        first.hello.wants_model = self._wants_model and self.end is None
        yield first
        sent = Sent()
        while (event := line.get()) is not None:
            yield from self._logged(sent) if event is _LOG else (event,)

    def _logged(self, sent: Sent) -> Iterator[wire.Upward]:
        """Yield what has been logged until now and this control stream has not sent."""
        with self._changed:
            self._log_queued, until = False, self._backlog.values
        while True:
            with self._changed:
                said, plain = self._backlog.next(sent), self._protocol < 3
                if plain:  # that server acknowledges nothing, and knows no warnings
                    self._backlog.acknowledge(sent.values, sent.warnings)
                    self._changed.notify_all()
            if said is not None:
                yield from (wire.Upward(value=value) for value in said.values) if plain else (wire.Upward(log=said),)
            if sent.values >= until:
                return

    def _drain(self) -> None:
        """Wait until the server has acknowledged all that was logged, for as long as it makes progress."""
        until = time.monotonic() + DRAIN_SECONDS.value
        with self._changed:
            while any(before := self._backlog.unsent) and not (self._silent or self._closing):
                seconds = min(FLUSH_SECONDS.value, until - time.monotonic())
                if not self._changed.wait_for(lambda: self._silent or self._backlog.unsent != before, seconds):
                    return

    def renew(self, credentials: Credentials) -> None:
        """Switch to renewed credentials: the control stream at once, a transfer when it ends or is interrupted.

        Raises TransportError if the server does not answer on a connection with them; nothing has changed then.
        """
        try:
            self._channel.renew(credentials, _RENEW_SECONDS)
        except TransportError as e:
            raise TransportError(self._diagnose(credentials) or str(e)) from e
        self._where = (self._where[0], credentials, self._where[2])
        with self._changed:
            if self.heard():  # else the next control stream uses them anyway
                self._line, old = queue.SimpleQueue(), self._line
                old.put(wire.Upward(renewed=wire.Renewed()))
                old.put(None)
                self._alive_at = time.monotonic()

    def close(self, farewell: wire.Farewell | None = None) -> None:
        """Tell the server why this process leaves, wait briefly until that is sent, and close the connection."""
        if self._pid != os.getpid():
            return
        if farewell is not None:
            self._drain()
        with self._changed:
            if farewell is not None:  # a process that ends before it is connected still reports why
                self._changed.wait_for(lambda: self.heard() or self._ended or self._broken, 5.0)
            already, self._closing = self._closing, True
            self._changed.notify_all()
        if already:
            return
        if farewell is not None and self._ended is None:
            self._line.put(wire.Upward(farewell=farewell))
        self._line.put(None)
        flush = FLUSH_SECONDS.value if self._ended is not None else 5.0
        self._thread.join(timeout=flush if farewell is not None and self._broken is None else 0.2)
        self._channel.close()
        if self._deltas:
            self._deltas.close()
        if lost := self._backlog.unsent[0]:
            log.warning("%s did not reach the server: it had ended or was unreachable", plural(lost, "logged value"))

    def _live(self) -> None:
        self._hold_line()
        with self._changed:
            self._silent = True
            self._changed.notify_all()
            if self._broken is None or self._unheard is None or self._ended is not None:
                return
            heard = self._changed.wait_for(lambda: self._raised or self._closing, _NOTICE_SECONDS)
        if not heard:
            self._unheard(self._broken)

    def _hold_line(self) -> None:
        backoff = 0.1
        while not self._closing and (self._ended is None or self._ended.complete):  # the script may still log
            self._lines += 1
            line = self._line
            try:
                if not self.counters.connections and not self._proxy:
                    self._look_up_server()
                for event in self._channel.attend(self._upward(line)):
                    backoff = 0.1
                    self._take(validate_task(event), self._lines)
                if self._ended is not None and line is self._line:
                    break
            except RemoteProtocolError as e:
                return self._break(e)
            except PermissionDenied as e:
                return self._break(NotAdmitted(f"the server refuses this site: {e}"))
            except TransportError as e:
                if self._ended is not None:
                    if time.monotonic() - self._alive_at > FLUSH_SECONDS.value:
                        break
                elif time.monotonic() - self._alive_at > self._patience:
                    return self._break(ServerLost(self._lost_message(e)))
                elif not self._closing:
                    self._complain(e)
            finally:
                line.put(None)
                with self._changed:
                    self._alive_at = min(self._alive_at, time.monotonic())
                    self._changed.notify_all()
            if line is not self._line:
                continue  # renewed
            with self._changed:
                self._line = queue.SimpleQueue()
                for unsent in _rest(line):
                    if unsent.HasField("done"):
                        self._line.put(unsent)
            # Wakes at once when the process closes; jitter keeps a thousand sites from reconnecting together.
            with self._changed:
                self._changed.wait_for(lambda: self._closing, backoff * _jitter.uniform(0.5, 1.0))
            backoff = min(backoff * 2, 2.0)
        return None

    def _look_up_server(self) -> None:
        """Resolve the server's name before the first connection: a channel that finds no address is slow to retry.

        Raises TransportError if it does not resolve.
        """
        if why := tls.look_up(self._where[0], self._warn):
            raise TransportError(why)

    def _complain(self, error: TransportError) -> None:
        """Diagnose and log an outage, once it has lasted a second and again when its cause changes."""
        if time.monotonic() - self._alive_at < _QUIET_SECONDS:
            return
        found = self._diagnose()
        if not found:  # the server is reachable, but the channel has not noticed
            self._channel.reconnect(self._where[1])
        self._warn(found or str(error))

    def _warn(self, why: str) -> None:
        if cause(why) != self._complaint:
            self._complaint = cause(why)
            log.warning(RETRY_LINE, self._where[0], why)

    def credentials(self) -> Credentials:
        """Return the site's newest credentials."""
        return self._where[1]

    def heard(self) -> bool:
        """Return whether the control stream is up."""
        return self._alive_at == float("inf")

    def _take(self, event: wire.Downward, line: int) -> None:
        with self._changed:
            if event.HasField("held_receipt"):
                self._take_receipt(event.held_receipt)
            if event.HasField("logged"):  # it may come on a stream that a renewal has replaced
                self._backlog.acknowledge(event.logged.values, event.logged.warnings)
                return self._changed.notify_all()
            woken = self._concerned(event, line)
            self.counters.connections += not self.heard()
            self._alive_at = float("inf")  # until the stream breaks
            self._complaint = ""
            if event.HasField("welcome"):
                self._protocol = protocol_of(event.welcome)
                self._inbox.welcomed(self._protocol)
                self._line.put(_LOG)
            elif event.HasField("receipt"):
                self._take_receipt(event.receipt)
            elif event.HasField("end"):
                self.end = self.end or event.end
                self._ended = self._ended or JobResult(
                    "Complete" if event.end.state == "Complete" else "Failed", event.end.reason, event.end.message
                )
            else:
                parts = event.task.parts or event.relayed.parts
                self.counters.bytes_down += sum(len(part.data) for part in parts) + len(event.packet.data)
                self._inbox.take(event, line)
            return woken.notify_all()

    def _take_receipt(self, receipt: wire.Receipt) -> None:
        if receipt.upload in self._receipts:
            self._receipts[receipt.upload] = receipt
            self._changed.about(_RECEIPT).notify_all()

    def _concerned(self, event: wire.Downward, line: int) -> threading.Condition:
        """Return the condition of the threads that may wait for an event."""
        topic = _RECEIPT if event.HasField("receipt") else self._inbox.served_kind(event, line)
        return self._changed.about(topic) if topic and self.heard() else self._changed

    def _break(self, error: FedJobError) -> None:
        with self._changed:
            self._broken = error
            self._changed.notify_all()

    def _back_off(self, outage: Outage, error: TransportError) -> None:
        """Wait before a retry.

        Raises JobOver, ServerLost, the error that ended the control stream, or `error` if a retry cannot help.
        """
        if isinstance(error, PermissionDenied | Gone):
            raise error
        with self._changed:
            if self._ended is not None:
                raise JobOver from error
            if self._closing:
                raise error
            if self._broken is not None:
                self._raised = True
                raise self._broken from error
            now = time.monotonic()
            if now - max(outage.since, min(self._alive_at, now)) > self._patience:
                raise ServerLost(self._lost_message(error)) from error
            log.info("transfer interrupted (%s); resuming", error)
            self._changed.wait_for(lambda: self._ended or self._broken, outage.backoff * _jitter.uniform(0.5, 1.0))
        outage.backoff = min(outage.backoff * 2, 2.0)

    def _lost_message(self, error: Exception) -> str:
        why = self._diagnose() or str(error)
        return (
            f"server {self._where[0]} unreachable for {self._patience:.0f} s (failurePolicy.serverLostSeconds): {why}"
        )

    def _diagnose(self, renewed: Credentials | None = None) -> str:
        """Return what is wrong with a connection that uses the current or renewed credentials; "" if nothing is."""
        address, credentials, server_name = self._where
        if self._proxy:
            return ""  # a direct connection would say nothing about the one through the proxy
        try:
            return tls.diagnose(address, renewed or credentials, server_name)
        except OSError as e:  # a full or read-only folder for its files, or an unreachable network
            return f"diagnosis failed: {e}"

    def _check_process(self) -> None:
        if self._pid != os.getpid():
            raise LocalProtocolError(
                "this process was forked after fedjob.init(); call fedjob only in the process that called init()"
            )


def with_data(announce: wire.Announce, parts: Sequence[Encoder]) -> wire.Announce:
    """Return an announcement that contains its parts."""
    result = wire.Announce()
    result.CopyFrom(announce)
    for part, encoder in zip(result.parts, parts, strict=True):
        part.data = bytes(encoder.read(0, encoder.layout.size))
        part.digest = chunks.whole_digest(part.data)
    return result


def _rest(line: queue.SimpleQueue[wire.Upward | None]) -> list[wire.Upward]:
    """Return the events that a control stream has not sent."""
    found = []
    with contextlib.suppress(queue.Empty):
        while True:
            if (event := line.get_nowait()) is not None:
                found.append(event)
    line.put(None)  # gRPC's thread may still wait for it
    return found


def _drop_frames(error: TransportError) -> None:
    """Break the cycle between an error and its transfer's frames, which holds a model until a garbage collection."""
    error.__traceback__ = None
