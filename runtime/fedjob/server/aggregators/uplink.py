"""An aggregator's connection to the server of its job."""

from __future__ import annotations

import itertools
import logging
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from queue import SimpleQueue

from ...base.text.formatting import cause
from ...errors import TransportError
from ...transport.wire import wire_pb2 as wire
from ...transport.wire.channel import Channel
from ...trust.security.certificates import Credentials
from .batches import batch

log = logging.getLogger(__name__)
Listener = Callable[[wire.Item], object]
RETRY_SECONDS = 0.5
_DOWN = "the aggregator has no connection to the server of the job"


class Link:
    """One control stream to the server. Thread-safe. What was open on it ends with it, and sites retry."""

    def __init__(self, channel: Channel) -> None:
        self.channel = channel
        self.ended = threading.Event()
        self.waiting: SimpleQueue[wire.Item] = SimpleQueue()
        self._listeners: dict[str, tuple[str, Listener]] = {}  # by ID, with the site
        self._ids = itertools.count()
        self._lock = threading.Lock()

    def send(self, item: wire.Item) -> None:
        """Queue an item for the server."""
        self.waiting.put(item)

    def open(self, item: wire.Item, listener: Listener) -> str:
        """Send an item under a new ID, and listen to that ID; return it. Raises TransportError."""
        with self._lock:
            if self.ended.is_set():
                raise TransportError(_DOWN)
            item.id = str(next(self._ids))
            self._listeners[item.id] = item.site, listener
        self.send(item)
        return item.id

    def forget(self, id_: str) -> None:
        """Stop listening to an ID."""
        with self._lock:
            del self._listeners[id_]

    def ask(self, question: wire.Item) -> wire.Answer:
        """Wait for the server's answer. Raises TransportError if the site must retry."""
        replies: SimpleQueue[wire.Item] = SimpleQueue()
        id_ = self.open(question, replies.put)
        reply = replies.get()
        self.forget(id_)
        if why := reply.closed.broken or reply.answer.retry:
            raise TransportError(why)
        return reply.answer

    def deliver(self, item: wire.Item) -> None:
        """Hand an item of the server to its listener, if it still has one."""
        if found := self._listeners.get(item.id):
            found[1](item)

    def disconnect(self, chosen: Callable[[str], bool], why: str) -> None:
        """End the streams and questions of the chosen sites."""
        with self._lock:
            for site, listener in self._listeners.values():
                if chosen(site):
                    listener(wire.Item(closed=wire.Closed(broken=why)))

    def upward(self) -> Iterator[wire.Upward]:
        """Yield what is to be sent, until the link ends."""
        while not self.ended.is_set():
            yield wire.Upward(batch=batch(self.waiting.get(), self.waiting))

    def end(self) -> None:
        """End all that is open."""
        self.ended.set()
        self.send(wire.Item())  # wakes gRPC's thread in `upward`
        self.channel.close()
        self.disconnect(lambda _: True, _DOWN)


class Uplink:
    """Keeps a link to the server at `address`, whose host is in its certificate. number: of this aggregator."""

    def __init__(self, address: str, number: int, credentials: Callable[[], Credentials]) -> None:
        self._address, self._number, self._credentials = address, number, credentials
        self._link: Link | None = None

    def link(self) -> Link:
        """Return the current link. Raises TransportError while there is none."""
        if (link := self._link) is None:
            raise TransportError(_DOWN)
        return link

    def run(self, fill: Callable[[Link, wire.Item], None], revoke: Callable[[Sequence[str]], object]) -> None:
        """Stay connected; never returns. fill: carries out an order, on its own thread. revoke: takes all revoked sites."""
        complaint = ""
        while True:
            link = Link(Channel(self._address, self._address.rpartition(":")[0], self._credentials()))
            try:
                self._follow(link, fill, revoke)
            except TransportError as e:
                if self._link or cause(str(e)) != complaint:
                    log.warning("no connection to the server at %s: %s; retrying", self._address, e)
                complaint = cause(str(e))
            finally:
                self._link = None
                link.end()
            time.sleep(RETRY_SECONDS)

    def _follow(
        self, link: Link, fill: Callable[[Link, wire.Item], None], revoke: Callable[[Sequence[str]], object]
    ) -> None:
        link.send(wire.Item(aggregator=self._number))
        for event in link.channel.attend(link.upward()):
            if self._link is None:
                log.info("connected to the server at %s", self._address)
                self._link = link
            for item in event.batch.items:
                if item.HasField("order"):
                    threading.Thread(target=fill, args=(link, item), name="sum", daemon=True).start()
                elif item.HasField("revoked"):
                    revoke(item.revoked.sites)
                elif item.HasField("closed") and not item.id:
                    return
                else:
                    link.deliver(item)
