"""The gRPC service of a job's server: admits sites, and translates between wire messages and site events."""

from __future__ import annotations

import asyncio
import logging
from collections import Counter, defaultdict
from collections.abc import AsyncIterator

from .. import __version__
from ..api.limits import FLUSH_SECONDS, LOGGED_KEYS, LOGGED_VALUES, NAME, QUEUED_PACKETS
from ..errors import TransportError
from ..objects.windows import Windows
from ..rounds.coordinator import Push
from ..rounds.site_events import SiteEvents
from ..rounds.task_files import task_key
from ..telemetry.events import ChunksReceived, ChunksSent, Emit, ValueLogged
from ..telemetry.records import LoggedValue
from ..text.formatting import plural
from ..text.sanitize import one_line
from ..wire import versions
from ..wire import wire_pb2 as wire
from ..wire.server import Refused
from .transfers import Transfers

log = logging.getLogger(__name__)


class JobService(Transfers):
    """Implements `wire.server.Service` for one job. emit: takes what happens."""

    def __init__(
        self, sites: SiteEvents, uid: str, trust_domain: str, emit: Emit, windows: Windows | None = None
    ) -> None:
        super().__init__(sites, uid, trust_domain, emit, windows)
        self._sites: SiteEvents
        self._noted: Counter[tuple[str, int]] = Counter()  # logged values by site and round
        self._dropped: Counter[str] = Counter()  # logged values by site, on its current control stream
        self._keys: defaultdict[str, set[str]] = defaultdict(set)  # of logged values, by site

    async def attend(self, peer: str | None, events: AsyncIterator[wire.Upward]) -> AsyncIterator[wire.Downward]:
        """See wire.proto."""
        site = self._admit(peer)
        hello = await anext(aiter(events), None)
        if hello is None or not hello.HasField("hello"):
            raise Refused("invalid control stream: expected hello as its first message")
        said = hello.hello
        try:
            protocol = versions.common(said.newest_protocol, said.oldest_protocol, "client", said.version)
        except TransportError as e:
            log.warning("refused %s: %s", site, e, extra={"site": site})
            raise Refused(str(e)) from None
        outbox: asyncio.Queue[wire.Downward | None] = asyncio.Queue()
        loop = asyncio.get_running_loop()

        def push(event: wire.Downward) -> None:
            if protocol > 1 or not (event.task.key.HasField("sender") or event.task.note):
                loop.call_soon_threadsafe(self._queue, site, outbox, event)

        push(wire.Downward(welcome=wire.Welcome(version=__version__, protocol=protocol)))
        self._sites.connect(site, said.attempt, push)
        reader = asyncio.create_task(self._read(site, push, events, outbox))
        reader.add_done_callback(lambda _: outbox.put_nowait(None))  # the site has closed the stream
        try:
            while (event := await outbox.get()) is not None:
                yield event
                if size := sum(len(part.data) for part in event.task.parts):
                    self._sites.sent(site, size, size, size)
                    self._emit(ChunksSent(site, size))
                if event.HasField("end"):  # messages that are on their way still count
                    await asyncio.wait({reader}, timeout=FLUSH_SECONDS.value)
                    return
            if not reader.cancelled() and isinstance(problem := reader.exception(), OSError):
                raise TransportError(f"cannot record the farewell of {site}: {problem}")
        finally:
            renews = reader.done() and not reader.cancelled() and reader.exception() is None and reader.result()
            reader.cancel()
            self._sites.disconnect(site, push, renews=renews)
            if dropped := self._dropped.pop(site, 0):
                log.warning("%s: %s dropped; see docs/reference/limits.md", site, plural(dropped, "logged value"),
                            extra={"site": site})  # fmt: skip

    def _queue(self, site: str, outbox: asyncio.Queue[wire.Downward | None], event: wire.Downward) -> None:
        if event.HasField("packet"):
            if outbox.qsize() >= QUEUED_PACKETS.value:
                return
            self._emit(ChunksSent(site, len(event.packet.data)))
        outbox.put_nowait(event)

    async def _read(
        self, site: str, push: Push, events: AsyncIterator[wire.Upward], outbox: asyncio.Queue[wire.Downward | None]
    ) -> bool:
        """Handle what a site says until it closes the stream; return whether it reconnects with a renewed certificate."""
        renews = False
        async for event in events:
            if self._sites.is_revoked(site):  # this task outlives a call whose replies the site does not read
                break
            if event.HasField("value"):
                self._note(site, event.value)
            elif event.HasField("farewell"):
                f = event.farewell
                self._sites.farewell(site, push, one_line(f.reason, 60), f.message, f.final)
            elif event.HasField("result"):
                outbox.put_nowait(wire.Downward(receipt=self._deliver(site, event.result)))
            elif event.HasField("done"):
                self._sites.forgo(site, task_key(event.done))
            elif event.HasField("packet"):
                self._emit(ChunksReceived(site, len(event.packet.data), 0))
                self._sites.forward(site, event.packet)
            renews = event.HasField("renewed")
        return renews

    def _deliver(self, site: str, announce: wire.Announce) -> wire.Receipt:
        """Take a small result, on the event loop: a worker thread would cost more than the work."""
        try:
            self._check_kind(announce)
            verdict = self._verdict(site, self._sites.deliver(site, announce))
        except (TransportError, OSError, Refused) as e:
            log.debug("%s submits a small result as an upload: %s", site, e, extra={"site": site})
            return wire.Receipt(upload=announce.upload)
        self._emit(ChunksReceived(site, sum(len(part.data) for part in announce.parts), 0))
        return wire.Receipt(upload=announce.upload, verdict=verdict)

    def _note(self, site: str, v: wire.Value) -> None:
        """Record a scalar that a script logged. Limited per site and round, since a loop in a script could fill the disk."""
        key, keys = one_line(v.key, NAME.value), self._keys[site]
        self._noted[site, self._sites.round] += 1
        known = key in keys or len(keys) < LOGGED_KEYS.value
        if self._noted[site, self._sites.round] > LOGGED_VALUES.value or not known:
            self._dropped[site] += 1
            if self._dropped[site] == 1:
                which = f"values of keys beyond its first {len(keys)}" if not known else "further values of this round"
                log.warning("%s: dropping %s; see docs/reference/limits.md", site, which, extra={"site": site})
            return
        keys.add(key)
        step = v.step if v.step >= 0 else None
        try:
            self._emit(ValueLogged(LoggedValue(site, v.round, step, key, v.value)))
        except OSError as e:
            self._dropped[site] += 1
            log.warning("lost a value that %s logged: %s", site, e, extra={"site": site})
