"""The gRPC service of a job's server: admits sites, and translates between wire messages and site events."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from .. import __version__
from ..api.limits import DRAIN_SECONDS, FLUSH_SECONDS, INLINE_BYTES, QUEUED_CARDS, QUEUED_PACKETS
from ..base.text.sanitize import one_line
from ..errors import TransportError
from ..telemetry.events import ChunksReceived, ChunksSent, Emit
from ..transport.objects.enclosed import Pieces
from ..transport.objects.windows import Windows
from ..transport.wire import versions
from ..transport.wire import wire_pb2 as wire
from ..transport.wire.server import Refused
from .held_receipt import HeldReceipt
from .logged import Logged
from .rounds.site_events import SiteEvents
from .rounds.site_table import Push
from .rounds.task_files import task_key
from .script_logs import ScriptLogs
from .transfers import Transfers

log = logging.getLogger(__name__)
_Outbox = asyncio.Queue[wire.Downward | None]  # the messages for a site; None ends its control stream


@dataclass
class _Taken:
    """How many values and warnings of a site's process have come on a control stream, or before it."""

    values: int = 0
    warnings: int = 0
    changed: asyncio.Event = field(default_factory=asyncio.Event)


class JobService(Transfers):
    """Implements `wire.server.Service` for one job. emit: takes what happens. folder: of the run's files."""

    def __init__(
        self,
        sites: SiteEvents,
        uid: str,
        trust_domain: str,
        emit: Emit,
        windows: Windows | None = None,
        folder: Path | None = None,
        script_logs: ScriptLogs | None = None,
    ) -> None:
        super().__init__(sites, uid, trust_domain, emit, windows)
        self._sites: SiteEvents
        self._logged = Logged(sites.job, emit, folder)
        self._script_logs = script_logs

    async def attend(self, peer: str | None, events: AsyncIterator[wire.Upward]) -> AsyncIterator[wire.Downward]:
        """See wire.proto."""
        site = self._admit(peer)
        first = await anext(aiter(events), None)
        if first is not None and first.HasField("script_log") and self._script_logs:
            if not self._sites.is_revoked(site):
                self._script_logs.take(site, first.script_log)
            return
        hello = _expect_hello(first)
        if why := versions.explain_unsupported_client(hello, self._sites.job.limits.oldest_client):
            self._sites.reject_unsupported(site, hello.attempt, why)
            raise Refused(why)
        outbox: _Outbox = asyncio.Queue()
        push = self._connect(site, hello, outbox)

        taken = _Taken()
        held = HeldReceipt(outbox.put_nowait)
        reader = asyncio.create_task(self._read(site, push, events, outbox, taken, held))
        acknowledger = asyncio.create_task(self._acknowledge(taken, outbox))
        reader.add_done_callback(lambda _: outbox.put_nowait(None))  # the site has closed the stream
        closer = None
        try:
            while (event := await outbox.get()) is not None:
                yield held.attach(event)
                self._count_inline_parts(site, event)
                if event.HasField("end") and closer is None:
                    closer = _schedule_close(outbox, event.end)
            if closer is None:
                _check_farewell_recorded(site, reader)
        finally:
            renews = _is_renewing(reader)
            reader.cancel()
            acknowledger.cancel()
            held.take()
            if closer is not None:
                closer.cancel()
            self._sites.disconnect(site, push, renews=renews)
            self._logged.tell_dropped(site)

    def _connect(self, site: str, hello: wire.Hello, outbox: _Outbox) -> Push:
        """Welcome a site and register its control stream; return how any thread sends a message on it."""
        loop = asyncio.get_running_loop()

        def send(event: wire.Downward) -> None:
            loop.call_soon_threadsafe(self._queue, site, outbox, event)

        job = self._sites.job
        push: Push = send
        if hello.attempt == job.attempt:
            push = job.deliveries.stream(site, send, wants=hello.wants_model)
        push(wire.Downward(welcome=wire.Welcome(version=__version__, protocol=versions.PROTOCOL)))
        self._sites.connect(site, hello.attempt, push, hello.introduction)
        if self._script_logs:
            self._script_logs.connected(site, sends=hello.script_log)
        return push

    def _count_inline_parts(self, site: str, event: wire.Downward) -> None:
        """Count the tensors that have traveled within a task's message as a complete download."""
        if size := sum(len(part.data) for part in event.task.parts):
            self._sites.sent(site, size, size, size)
            self._emit(ChunksSent(site, size))

    def _queue(self, site: str, outbox: _Outbox, event: wire.Downward) -> None:
        if event.HasField("packet"):
            if outbox.qsize() >= QUEUED_PACKETS.value:
                return
            self._emit(ChunksSent(site, len(event.packet.data)))
        if event.HasField("key_card") and outbox.qsize() >= QUEUED_CARDS.value:
            while not outbox.empty():  # the site's next stream gets all that still matters
                outbox.get_nowait()
            outbox.put_nowait(None)
            return
        outbox.put_nowait(event)

    async def _read(
        self,
        site: str,
        push: Push,
        events: AsyncIterator[wire.Upward],
        outbox: _Outbox,
        taken: _Taken,
        held: HeldReceipt,
    ) -> bool:
        """Handle what a site says until it closes the stream; return whether it reconnects with a renewed certificate."""
        renews = False
        pieces = Pieces(self._sites.job.dispatcher.largest_sum)
        async for event in events:
            if self._sites.is_revoked(site):  # this task outlives a call whose replies the site does not read
                break
            if event.HasField("log"):
                taken.values = await self._logged.take(site, event.log)
                taken.warnings = max(taken.warnings, len(event.log.warnings))
                taken.changed.set()
            elif event.HasField("farewell"):
                f = event.farewell
                self._sites.farewell(site, push, one_line(f.reason, 60), f.message, f.final)
            elif event.HasField("piece"):
                pieces.add(event.piece)
            elif event.HasField("result"):
                receipt = self._deliver(site, event.result, pieces.take())
                if event.result.receipt_may_wait and receipt.verdict.accepted:
                    held.hold(receipt)
                else:
                    outbox.put_nowait(wire.Downward(receipt=receipt))
            elif event.HasField("delivered"):
                self._sites.job.deliveries.settle(site, one_line(event.delivered.reason, 60))
            elif event.HasField("done"):
                self._sites.forgo(site, task_key(event.done))
            elif event.HasField("packet"):
                self._emit(ChunksReceived(site, len(event.packet.data), 0))
                self._sites.forward(site, event.packet)
            renews = event.HasField("renewed")
        return renews

    async def _acknowledge(self, taken: _Taken, outbox: _Outbox) -> None:
        """Tell a site what it has logged, whenever that is on disk. Its results do not wait for the disk."""
        while await taken.changed.wait():
            taken.changed.clear()
            logged = wire.Logged(values=taken.values, warnings=taken.warnings)
            await self._logged.flush()
            outbox.put_nowait(wire.Downward(logged=logged))
            while outbox.qsize() > QUEUED_PACKETS.value:  # the site does not read
                await asyncio.sleep(1.0)

    def _deliver(self, site: str, announce: wire.Announce, pieces: Sequence[bytes]) -> wire.Receipt:
        """Take a small result, on the event loop: a worker thread would cost more than the work."""
        size = sum(part.size for part in announce.parts)
        try:
            self._check_kind(announce)
            if size > INLINE_BYTES.value:
                receipt = self._sites.deliver_sum(site, announce, [*pieces, announce.parts[-1].data])
            else:
                receipt = self._sites.deliver(site, announce)
            verdict = self._verdict(site, receipt)
        except (TransportError, OSError, Refused) as e:
            log.debug("%s submits a small result as an upload: %s", site, e, extra={"site": site})
            return wire.Receipt(upload=announce.upload)
        self._emit(ChunksReceived(site, size, 0))
        return wire.Receipt(upload=announce.upload, verdict=verdict)


def _expect_hello(first: wire.Upward | None) -> wire.Hello:
    """Return the hello with which a control stream begins. Raises Refused if it does not."""
    if first is None or not first.HasField("hello"):
        raise Refused("invalid control stream: expected hello as its first message")
    return first.hello


def _schedule_close(outbox: _Outbox, end: wire.End) -> asyncio.TimerHandle:
    """End a control stream some time after the job's end, since the script may still log."""
    seconds = DRAIN_SECONDS if end.state == "Complete" else FLUSH_SECONDS
    return asyncio.get_running_loop().call_later(seconds.value, outbox.put_nowait, None)


def _check_farewell_recorded(site: str, reader: asyncio.Task[bool]) -> None:
    """Raise TransportError if the stream has ended because the site's farewell could not be written."""
    if reader.cancelled():
        return
    problem = reader.exception()
    if isinstance(problem, OSError):
        raise TransportError(f"cannot record the farewell of {site}: {problem}")


def _is_renewing(reader: asyncio.Task[bool]) -> bool:
    """Return whether the site has closed its stream in order to reconnect with a renewed certificate."""
    has_returned = reader.done() and not reader.cancelled() and reader.exception() is None
    return has_returned and reader.result()
