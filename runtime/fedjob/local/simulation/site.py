"""A site's connections, in memory."""

from __future__ import annotations

import math
import secrets
import shutil
import uuid
from collections.abc import Callable, Iterator, Sequence
from functools import partial

from greenlet import greenlet

from ...api.config import SiteConfig
from ...api.limits import INLINE_BYTES
from ...client.connection import Take
from ...client.link.enclosing import with_data
from ...client.link.inbox import Inbox
from ...client.link.validation import validate_task
from ...client.peers.identity import OwnKey
from ...client.peers.peer_link import Address, Deliver
from ...errors import PeerFailed, ReceiveTimeout, TransportError
from ...model.receipt import Receipt
from ...model.task_kinds import FOR_SCRIPTS
from ...server.rounds.site_events import SiteEvents
from ...server.rounds.task_files import task_key
from ...telemetry.counters import ClientCounters
from ...tensors.safetensors import Encoder
from ...transport.objects.chunks import CHUNK_BYTES, Chunk, Range, digest
from ...transport.wire import wire_pb2 as wire
from ...transport.wire.peer import Find
from ...transport.wire.status import Gone
from ...trust.security import cards
from .faults import Crash, Killed
from .network import Network


class Site:
    """A site in memory, which outlives its servers. Implements `Connection` and `Link` of the client."""

    redial_seconds = 0.0

    def __init__(self, config: SiteConfig, network: Network, silent: frozenset[int]) -> None:
        self.config, self._network, self._silent = config, network, silent
        self._inbox, self._stream, self._news = Inbox(), 0, 0
        self._events: SiteEvents | None = None
        self._push = partial(self._told, 0)
        self._threads: list[greenlet] = []  # none while it has no process
        self._ended = False  # the job
        self.counters = ClientCounters()
        self.find: Find | None = None
        private = secrets.token_bytes(32)
        card = cards.unsigned(config.site, config.uid, private) if config.has_keys else None
        self.key = OwnKey(private, card) if card else None
        network.sites[config.site] = self

    def start(self, script: Callable[[], None]) -> None:
        """Start a process."""
        self._restart = partial(self.start, script)
        self._threads.append(self._network.start(script))
        if self._events is not None:
            self._with_server(self.connect)

    def crash(self, crash: Crash) -> None:
        """End the process, if there is one."""
        threads, self._threads = self._threads, []
        if threads and self._events is not None:
            self._network.stop(threads)
            self._inbox, self.find = Inbox(), None
            if not crash.keeps_files:
                shutil.rmtree(self.config.work, ignore_errors=True)
            self._network.start(self._restart, crash.away_seconds)
            self._events.disconnect(self.config.site, self._push)

    def connect(self, events: SiteEvents) -> None:
        """Join a server."""
        self._events, self._stream = events, self._stream + 1
        self._push = partial(self._told, self._stream)
        if self._threads:
            introduction = self.key.introduction(None) if self.key else b""
            events.connect(self.config.site, self.config.attempt, self._push, introduction=introduction)

    def listen(self, find: Find, _: Deliver) -> Address:
        """See `Link.listen`."""
        self.find = find
        return {"site": self.config.site}

    def download(self, address: Address, digest: str, wanted: Range, challenge: str) -> Iterator[Chunk]:
        """See `Link.download`."""
        try:
            file = self._network.reach(address["site"])(digest, self.config.site, challenge)
        except PeerFailed as e:
            raise TransportError(str(e)) from None
        if file is None:
            raise Gone("this site does not hold the file")
        return (file.chunk(at // CHUNK_BYTES) for at in range(wanted.start, file.size, CHUNK_BYTES))

    def signed(self, address: Address) -> Address:
        """See `Link.signed`."""
        return address

    def post(self, site: str, _: Address, packets: Sequence[wire.Packet]) -> None:
        """See `Link.post`."""
        self._network.reach(site)
        for packet in packets:
            packet.site = self.config.site
            self._network.sites[site].deliver(packet)

    def _told(self, stream: int, event: wire.Downward) -> None:
        self._ended |= event.end.state == "Complete"  # other ends concern a stream that this site has replaced
        self._inbox.take(validate_task(event), stream)
        self._news += 1

    # ------------------------------------------------------------------------------------------ see `Connection`

    def next_task(self, timeout: float | None = None) -> wire.Task | None:
        """See `ServerConnection.next_task`. The script gets no task of a round in which the site is silent."""
        while task := self.wait_for(Inbox.next_for_script, timeout):
            kind = FOR_SCRIPTS.get(task.key.kind)
            if kind is None or kind.once or task.key.round not in self._silent:
                break
            self.done(task.key)
        return task

    def close(self, farewell: wire.Farewell | None = None) -> None:
        """See `ServerConnection.close`. Nothing restarts a script that ends before the job."""
        if farewell and self._threads and not (self._ended or self._network.closed):
            site, reason, message = self.config.site, farewell.reason, farewell.message
            self._with_server(lambda events: events.farewell(site, self._push, reason, message, final=True))
            self._with_server(lambda events: events.disconnect(site, self._push))
            self._threads = []

    def wait_for[T](self, ready: Callable[[Inbox], T | None], timeout: float | None = None) -> T | None:
        """See `ServerConnection.wait_for`."""
        until = math.inf if timeout is None else self._network.now() + timeout
        found = None
        while not self._ended and (found := ready(self._inbox)) is None:
            if self._network.now() >= until:
                raise ReceiveTimeout(f"nothing within {timeout} s")
            seen = self._news
            self._network.pause(lambda: self._news != seen, until)  # noqa: B023 - it is over before `seen` changes
        return found

    def serve(self, kind: str, work: Callable[[], None]) -> None:
        """See `ServerConnection.serve`."""
        self._inbox.served.add(kind)
        self._threads.append(self._network.start(work))

    def is_over(self, key: wire.Key) -> bool:
        """See `Inbox.is_over`."""
        return self._inbox.is_over(key)

    def admits(self, site: str) -> bool:
        """See `Inbox.admits`."""
        return self._inbox.admits(site)

    def done(self, key: wire.Key) -> None:
        """See `Inbox.done`."""
        self._inbox.done(key)

    def deliver(self, packet: wire.Packet) -> None:
        """See `ServerConnection.deliver`. It counts as a step, so that sites crash between batches too."""
        self._inbox.deliver(packet, relayed=False)
        self._news += 1
        self._network.steps += 1

    def now(self) -> float:
        """See `ServerConnection.now`."""
        return self._network.now()

    def send_event(self, event: wire.Upward) -> None:
        """See `ServerConnection.send_event`. Logged values go nowhere."""
        for warning in event.log.warnings:
            assert self._events is not None
            self._events.job.warnings.add(warning.reason, warning.message, self.config.site)
        if event.log.HasField("defect"):
            self._with_server(lambda events: events.job.take_site_defect(self.config.site, event.log.defect))
        if event.HasField("packet"):
            self._with_server(lambda events: events.forward(self.config.site, event.packet))
        elif event.HasField("done") and self._threads and not self._network.closed:
            self._with_server(lambda events: events.forgo(self.config.site, task_key(event.done)))

    def fetch(self, part: wire.Part, take: Take, kept: object = None) -> None:  # noqa: ARG002
        """See `ServerConnection.fetch`."""
        stored = self._with_server(lambda events: events.object(self.config.site, part.digest))
        if stored is None:
            raise Gone(part.digest)
        for at in range(0, part.size, CHUNK_BYTES):
            take(at, stored.bytes_at(at, min(CHUNK_BYTES, part.size - at)))

    def submit(self, announce: wire.Announce, parts: Sequence[Encoder]) -> wire.Verdict:
        """See `ServerConnection.submit`."""
        announce.attempt, announce.upload = self.config.attempt, uuid.uuid4().hex
        receipt = self._with_server(lambda events: uploaded(events, self.config.site, announce, parts))
        self._inbox.answered(announce, self._stream)
        return wire.Verdict(accepted=receipt.accepted, reason=receipt.reason, message=receipt.message)

    def _with_server[T](self, call: Callable[[SiteEvents], T]) -> T:
        """Return what a server says; if it is killed or has just started, ask again later."""
        while True:
            assert self._events is not None
            try:
                return call(self._events)
            except Killed:
                self._network.server_died()
            except TransportError:
                self._network.pause(lambda: False, self._network.now() + 1.0)


def uploaded(events: SiteEvents, site: str, announce: wire.Announce, parts: Sequence[Encoder]) -> Receipt:
    """Upload a result without a network, or send a small one within its announcement; return its receipt."""
    if sum(encoder.layout.size for encoder in parts) <= INLINE_BYTES.value:
        return events.deliver(site, with_data(announce, parts))
    upload = events.begin(site, announce)
    if isinstance(upload, Receipt):
        return upload
    upload.partial.resume()
    for number, encoder in enumerate(parts):
        for at in range(0, encoder.layout.size, CHUNK_BYTES):
            data = bytes(encoder.read(at, min(at + CHUNK_BYTES, encoder.layout.size)))
            upload.partial.write(Chunk(number, at, digest(data), data))
    return events.accept(upload, [table.object_digest() for table in upload.partial.tables])
