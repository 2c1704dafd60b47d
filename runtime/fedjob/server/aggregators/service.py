"""The gRPC service of an aggregator, which its sites cannot tell from that of a server."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping

from ...errors import TransportError
from ...transport.objects.tensor_file import TensorFile
from ...transport.wire import wire_pb2 as wire
from ...transport.wire.decode import read_message
from ...transport.wire.server import Refused
from ..transfers import Transfers
from .batches import EVENT_BYTES, sender
from .spool import Spool
from .uplink import Link, Uplink

_BACKLOG = 256  # items for the server, above which sites are not read
_PAUSE_SECONDS = 0.02


class AggregatorService(Transfers):
    """Implements `wire.server.Service` for the sites of a spool."""

    def __init__(
        self, spool: Spool, uplink: Uplink, uid: str, trust_domain: str, bundles: Mapping[str, TensorFile] | None = None
    ) -> None:
        super().__init__(spool, uid, trust_domain, lambda _: None)  # the server counts
        self._spool, self._uplink = spool, uplink
        self._bundles = bundles or {}

    async def attend(self, peer: str | None, events: AsyncIterator[wire.Upward]) -> AsyncIterator[wire.Downward]:
        """Pass a site's control stream on to the server, until either ends it."""
        site, link = self._admit(peer), self._uplink.link()
        outbox: asyncio.Queue[wire.Item] = asyncio.Queue()
        listener = sender(outbox)
        id_ = link.open(wire.Item(site=site, opened=True), listener)
        reader = asyncio.create_task(self._read(site, link, id_, events, outbox))
        reader.add_done_callback(lambda _: link.send(wire.Item(id=id_, closed=wire.Closed())))
        try:
            while (item := await outbox.get()).HasField("event"):
                event = read_message(wire.Downward, item.event)
                if event.HasField("cancel"):
                    self._spool.cancel(site)
                yield event
            if item.closed.refused:
                raise Refused(item.closed.refused)
            if item.closed.broken:
                raise TransportError(item.closed.broken)
        finally:
            link.forget(id_)
            reader.cancel()
            await asyncio.gather(reader, return_exceptions=True)

    async def _read(
        self, site: str, link: Link, id_: str, events: AsyncIterator[wire.Upward], outbox: asyncio.Queue[wire.Item]
    ) -> None:
        async for event in events:
            if event.HasField("result"):
                receipt = wire.Downward(receipt=await asyncio.to_thread(self._deliver, site, event.result))
                outbox.put_nowait(wire.Item(event=receipt.SerializeToString()))
            elif event.ByteSize() <= EVENT_BYTES:  # only fields that the server ignores make it longer
                link.send(wire.Item(id=id_, event=event.SerializeToString()))
            while link.waiting.qsize() > _BACKLOG:
                await asyncio.sleep(_PAUSE_SECONDS)

    def _deliver(self, site: str, announce: wire.Announce) -> wire.Receipt:
        try:
            self._check_kind(announce)
            verdict = self._verdict(site, self._spool.deliver(site, announce))
        except TransportError, OSError, Refused:  # the site submits it as an upload
            verdict = None
        return wire.Receipt(upload=announce.upload, verdict=verdict)

    async def _find_object(self, site: str, digest: str) -> TensorFile | None:
        if digest in self._bundles:
            return self._bundles[digest]
        is_allowed = await asyncio.to_thread(self._spool.provide, site, digest)
        return await super()._find_object(site, digest) if is_allowed else None
