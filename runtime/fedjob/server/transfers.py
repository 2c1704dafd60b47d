"""Downloads and uploads of sites, as a server or an aggregator serves them."""

from __future__ import annotations

import asyncio
import logging
import time
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol
from weakref import WeakValueDictionary

from ..api.limits import ANSWER_PARTS, CONNECTIONS, OPEN_FETCHES, SITE_CONNECTIONS
from ..base import cgroups
from ..base.text.formatting import plural
from ..errors import CodecError, IdentityError, TransportError
from ..model.receipt import Receipt
from ..telemetry.events import ChunksReceived, ChunksSent, Emit, ResultJudged
from ..transport.objects.chunks import ACK_EVERY, CHUNK_BYTES, FRUITLESS_ATTEMPTS, NO_WHOLE_CHUNK, Chunk
from ..transport.objects.tensor_file import TensorFile
from ..transport.objects.windows import Windows
from ..transport.wire import wire_pb2 as wire
from ..transport.wire.calls import end_current_call
from ..transport.wire.server import NotThere, Refused
from ..trust.security.certificates import admit
from .chunk_reader import ChunkReader
from .rounds.task_files import Upload
from .send_slots import SendSlots

log = logging.getLogger(__name__)
_SENDING_CHUNKS = 64  # of all downloads; each is in memory twice, here and in gRPC
_MOST_CODERS = 4  # threads; each holds a few chunks
_BATCH_SECONDS = 0.5  # after which chunks are written without waiting for more, as a new call may take the upload over


class Files(Protocol):
    """The tasks that sites may download, and the place of their results. `SiteEvents` documents each call."""

    @property
    def clients(self) -> Sequence[str]:
        """The sites that may call."""

    @property
    def kinds(self) -> Sequence[str]:
        """Names of the job's kinds of tasks."""

    @property
    def root(self) -> Path:
        """The folder that contains those of the rounds."""

    def object(self, name: str, digest: str, /) -> TensorFile | None:
        """Return an object for a site."""

    def sent(self, name: str, done: int, total: int, size: int, saved: int = 0) -> None:
        """Count bytes of a download."""

    def begin(self, name: str, announce: wire.Announce) -> Upload | Receipt:
        """Handle an announcement."""

    def admit(self, upload: Upload) -> None:
        """Reserve disk space."""

    def received(self, upload: Upload, size: int, saved: int = 0) -> None:
        """Count bytes of an upload."""

    def accept(self, upload: Upload, digests: Sequence[str]) -> Receipt:
        """Validate a complete result."""

    def release(self, upload: Upload) -> None:
        """Close an upload."""

    def not_written(self, name: str, error: OSError) -> None:
        """Report an error of the disk."""


@dataclass
class _Arrival:
    """An open upload. base: of its deltas, if they have one. has_bad_delta: one did not decode to its digest."""

    upload: Upload
    takes_deltas: bool = False
    base: TensorFile | None = None
    has_bad_delta: bool = False


@dataclass
class _Progress:
    """How far the open streams of a site have got in an object. Their chunks overtake each other."""

    furthest: int = 0


class Transfers:
    """Implements the transfers of `wire.server.Service` and `ParallelService` for one job. emit: takes what happens."""

    def __init__(self, sites: Files, uid: str, trust_domain: str, emit: Emit, windows: Windows | None = None) -> None:
        self._sites = sites
        self._uid = uid
        self._trust_domain = trust_domain
        self._emit = emit
        self._fetching: Counter[str] = Counter()
        self._windows = windows or Windows()
        self._sending = SendSlots(_SENDING_CHUNKS)
        self._coders = ThreadPoolExecutor(min(cgroups.cores(), _MOST_CODERS), "fedjob-deltas")
        self._reader = ChunkReader(lambda: sites.root, self._coders)
        self._streams = 0  # of downloads
        self._progress = WeakValueDictionary[tuple[str, str], _Progress]()  # by site and digest
        self._fruitless: Counter[str] = Counter()  # by site: calls of uploads since its last new chunk
        self._parallel: dict[tuple[str, str], _Arrival] = {}  # by site and ID

    @property
    def granted_connections(self) -> int:
        """A fixed share for each site, as connections stay open for a while after their transfer."""
        return min(max(CONNECTIONS.value // 2 // len(self._sites.clients), 1), SITE_CONNECTIONS.value)

    def reserve(self, peer: str | None, demand: wire.Demand) -> wire.Grant:
        """See wire.proto."""
        site = self._admit(peer)
        if not demand.window:
            self._windows.close((site, demand.upload))
            return wire.Grant(streams_ranges=True)
        window = self._windows.lease((site, demand.upload), demand.window, time.monotonic())
        return wire.Grant(window=window, connections=self.granted_connections, streams_ranges=True)

    # ------------------------------------------------------------------------------------------------------ downloads

    async def fetch_ranges(self, peer: str | None, requests: AsyncIterator[wire.Wanted]) -> AsyncGenerator[bytes]:
        """See wire.proto."""
        site = self._admit(peer)
        self._streams += 1
        try:
            async for wanted in requests:
                stored = await self._object(site, wanted)
                coder = await self._reader.find_coder(site, stored, wanted)
                progress = self._progress.setdefault((site, stored.digest), _Progress())
                if wanted.start == wanted.stop:
                    self._sites.sent(site, stored.size, stored.size, 0)
                at = wanted.start
                while at < wanted.stop:
                    async with self._sending.slot(site, end_current_call.get()):
                        share = max(_SENDING_CHUNKS // self._streams, 1) * CHUNK_BYTES
                        messages = await self._reader.read(stored, at, wanted.stop, coder, share)
                        size = min(len(messages) * CHUNK_BYTES, wanted.stop - at)
                        sent = sum(message.size for message in messages)
                        while messages:
                            yield messages.popleft().encoded
                    at += size
                    progress.furthest = max(progress.furthest, at)
                    self._count_sent(site, progress.furthest, stored.size, sent, size - sent)
        finally:
            self._streams -= 1

    async def fetch(self, peer: str | None, wanted: wire.Wanted) -> AsyncIterator[bytes]:
        """See wire.proto."""
        site = self._admit(peer)
        if self._fetching[site] == OPEN_FETCHES.value:
            raise TransportError(f"{site} already has {OPEN_FETCHES.value} open downloads")
        self._fetching[site] += 1
        try:
            async with aclosing(self.fetch_ranges(peer, _yield_once(wanted))) as messages:
                async for message in messages:
                    yield message
        finally:
            self._fetching[site] -= 1

    def _count_sent(self, site: str, done: int, total: int, size: int, saved: int) -> None:
        self._windows.progressed((site, False), time.monotonic())
        self._sites.sent(site, done, total, size, saved)
        self._emit(ChunksSent(site, size, saved))

    async def _object(self, site: str, wanted: wire.Wanted) -> TensorFile:
        """Return the object of a download, if the site may have it and the range is valid."""
        stored = await self._find_object(site, wanted.digest)
        if stored is None:
            raise NotThere(f"no open task of {site} has an object {wanted.digest[:12]}")
        whole = wanted.start % CHUNK_BYTES == 0 and (wanted.stop % CHUNK_BYTES == 0 or wanted.stop == stored.size)
        if not whole or wanted.start > wanted.stop or wanted.stop > stored.size:
            raise Refused(f"invalid range: bytes {wanted.start} to {wanted.stop} of an object of {stored.size} bytes")
        return stored

    async def _find_object(self, site: str, digest: str) -> TensorFile | None:
        return self._sites.object(site, digest)

    # -------------------------------------------------------------------------------------------------------- uploads

    async def submit_ranges(
        self, peer: str | None, upload: str, pieces: AsyncIterator[Chunk]
    ) -> AsyncIterator[wire.Ack]:
        """See wire.proto."""
        site = self._admit(peer)
        if (arrival := self._parallel.get((site, upload))) is None:
            raise TransportError("no such upload is open; announce it again")
        batch: list[Chunk] = []
        written = 0
        writing: asyncio.Future[None] = asyncio.create_task(asyncio.sleep(0))
        try:
            async for piece in pieces:
                batch.append(piece)
                has_room = sum(each.window_bytes for each in batch) < CHUNK_BYTES
                if piece.has_next and has_room:
                    continue
                del piece  # else it stays in memory until the next one arrives
                self._windows.progressed((site, True), time.monotonic())
                written += len(batch)
                writing = self._start_writing(arrival, batch)
                batch = []
                await asyncio.shield(writing)
                yield wire.Ack(chunks=written)
        except OSError as e:
            self._sites.not_written(site, e)
            raise
        finally:
            await self._keep_rest(arrival, writing, batch)

    async def submit(self, peer: str | None, frames: AsyncIterator[wire.Frame | Chunk]) -> AsyncIterator[wire.Reply]:
        """See wire.proto."""
        site = self._admit(peer)
        stream = aiter(frames)
        first = await anext(stream, None)
        if not isinstance(first, wire.Frame) or not first.HasField("announce"):
            raise Refused("invalid upload: expected its announcement as the first frame")
        self._check_kind(first.announce)
        begun = await asyncio.to_thread(self._sites.begin, site, first.announce)
        if isinstance(begun, Receipt):
            yield wire.Reply(verdict=self._verdict(site, begun))
            return
        try:
            async for reply in self._take(begun, stream, first):
                yield reply
        except OSError as e:  # the site retries, and resumes from the chunks on disk
            self._sites.not_written(site, e)
            raise
        finally:
            opened = self._parallel.get((site, first.announce.upload))
            if opened is not None and opened.upload is begun:  # else a newer call has taken it over
                del self._parallel[site, first.announce.upload]
            self._windows.close(begun.partial)
            self._sites.release(begun)

    async def _take(
        self, upload: Upload, stream: AsyncIterator[wire.Frame | Chunk], announced: wire.Frame
    ) -> AsyncIterator[wire.Reply]:
        """Receive a result and validate it."""
        await asyncio.to_thread(upload.partial.resume)
        self._sites.admit(upload)
        self._sites.received(upload, 0)
        arrival = self._open_arrival(upload, announced)
        first = self._want(arrival)  # before the round trip is timed: for a huge object, this would pass for distance
        parallel = announced.parallel
        if parallel:
            self._parallel[upload.site, upload.announce.upload] = arrival
        else:
            first.want.window = self._windows.open(upload.partial, time.monotonic())
        self._count_attempt(upload.site)
        yield first
        async with aclosing(
            _seals(stream) if parallel else self._receive(arrival, stream, first.want.window)
        ) as received:
            async for seen in received:
                if isinstance(seen, wire.Ack):
                    yield wire.Reply(ack=seen)
                elif upload.partial.missing():
                    yield self._want(arrival)
                else:
                    _log_damage(upload)
                    receipt = await asyncio.to_thread(self._sites.accept, upload, seen)
                    yield wire.Reply(verdict=self._verdict(upload.site, receipt))
                    return

    def _count_attempt(self, site: str) -> None:
        """Count a call of an upload, and warn if the site's earlier ones have all ended before a whole chunk."""
        if self._fruitless[site] == FRUITLESS_ATTEMPTS:
            log.warning("site %s cannot upload: %s", site, NO_WHOLE_CHUNK, extra={"site": site})
        self._fruitless[site] += 1

    def _open_arrival(self, upload: Upload, announced: wire.Frame) -> _Arrival:
        """Accept an offer of deltas, unless its base is no file that the site may download."""
        if not announced.HasField("deltas"):
            return _Arrival(upload)
        if not announced.deltas.base:
            return _Arrival(upload, takes_deltas=True)
        base = self._sites.object(upload.site, announced.deltas.base)
        return _Arrival(upload, takes_deltas=base is not None, base=base)

    def _want(self, arrival: _Arrival) -> wire.Reply:
        ranges = [wire.Range(part=r.part, start=r.start, stop=r.stop) for r in arrival.upload.partial.missing()]
        return wire.Reply(
            want=wire.Want(ranges=ranges, takes_deltas=arrival.takes_deltas and not arrival.has_bad_delta)
        )

    def _verdict(self, site: str, receipt: Receipt) -> wire.Verdict:
        self._emit(ResultJudged(site, receipt.accepted, receipt.reason))
        return wire.Verdict(accepted=receipt.accepted, reason=receipt.reason, message=receipt.message)

    async def _receive(
        self, arrival: _Arrival, stream: AsyncIterator[wire.Frame | Chunk], window: int
    ) -> AsyncGenerator[wire.Ack | list[str]]:
        """Write the chunks of a result; acknowledge them now and then, and yield the digests of each seal.

        A worker thread writes some chunks while the event loop takes the next ones from gRPC.
        window: that the sender was granted.
        """
        partial = arrival.upload.partial
        batch: list[Chunk] = []
        batch_began = time.monotonic()
        seen = 0
        room = window * CHUNK_BYTES  # that the sender has left before the next Ack
        writing: asyncio.Future[None] = asyncio.create_task(asyncio.sleep(0))
        try:
            async for frame in stream:
                if isinstance(frame, Chunk):
                    batch.append(frame)
                    seen += 1
                    room -= frame.window_bytes
                    self._windows.arrived(partial, time.monotonic(), frame.window_bytes)
                elif not frame.HasField("seal"):
                    raise TransportError("an upload consists of chunks and a seal")
                sender_waits = room < CHUNK_BYTES or not isinstance(frame, Chunk)
                is_slow = time.monotonic() - batch_began > _BATCH_SECONDS
                if not (sender_waits or is_slow) and len(batch) < ACK_EVERY:
                    continue
                await asyncio.shield(writing)
                batch_began = time.monotonic()
                window = self._windows.grant(partial)
                written = seen - len(batch)
                unwritten_bytes = sum(piece.window_bytes for piece in batch)
                writing, batch = self._start_writing(arrival, batch), []
                fills_window = unwritten_bytes > (window - 1) * CHUNK_BYTES
                if sender_waits or is_slow or fills_window:  # the Ack covers these chunks too
                    await asyncio.shield(writing)
                    written, unwritten_bytes = seen, 0
                if written:
                    room = window * CHUNK_BYTES - unwritten_bytes
                    yield wire.Ack(chunks=written, window=window)
                if isinstance(frame, wire.Frame):
                    yield list(frame.seal.digests)
            raise TransportError("the upload ended without a seal")
        finally:
            await self._keep_rest(arrival, writing, batch)

    async def _keep_rest(self, arrival: _Arrival, writing: asyncio.Future[None], batch: Sequence[Chunk]) -> None:
        """Write all that has arrived on a call, which may be interrupted. What fails, the site sends again."""
        writes = [writing, self._start_writing(arrival, batch)] if batch else [writing]
        written = asyncio.gather(*writes, return_exceptions=True)
        try:
            await asyncio.shield(written)
        finally:
            await written  # after a cut, gRPC first ends the stream and then cancels its handler

    def _start_writing(self, arrival: _Arrival, pieces: Sequence[Chunk]) -> asyncio.Future[None]:
        workers = self._coders if any(piece.is_delta for piece in pieces) else None
        return asyncio.get_running_loop().run_in_executor(workers, self._keep, arrival, pieces)

    def _keep(self, arrival: _Arrival, pieces: Sequence[Chunk]) -> None:
        """Decode and write chunks one by one, so that no decoded chunks queue in memory for a slow disk."""
        upload = arrival.upload
        saved = again = 0
        for piece in pieces:
            plain = _decode(arrival, piece) if piece.is_delta else piece
            if plain is not None and upload.partial.write(plain):
                saved += plain.saved_bytes
                continue
            again += 1
            if plain is None or upload.partial.damaged:  # else it was a duplicate
                arrival.has_bad_delta |= piece.is_delta
        size = sum(len(piece.data) for piece in pieces)
        if again < len(pieces):
            self._fruitless[upload.site] = 0
        self._sites.received(upload, size, saved)
        self._emit(ChunksReceived(upload.site, size, again, saved))

    def _check_kind(self, announce: wire.Announce) -> None:
        key = announce.key
        names = {key.kind, key.sender.kind} if key.HasField("sender") else {key.kind}
        if not names <= set(self._sites.kinds) or len(announce.parts) > ANSWER_PARTS.value:
            raise Refused(
                f"invalid announcement: expected a kind of {', '.join(self._sites.kinds)}, with at most "
                f"{ANSWER_PARTS.value} parts"
            )

    def _admit(self, peer: str | None) -> str:
        try:
            site = admit(peer, self._uid, self._sites.clients, trust_domain=self._trust_domain).site
        except IdentityError as e:
            log.warning("refused a call: %s", e, extra={"site": peer})
            raise Refused(str(e)) from None
        assert site is not None
        return site


def _log_damage(upload: Upload) -> None:
    if damaged := upload.partial.damaged:
        count = plural(damaged, "chunk")
        log.warning("%s sent %s again after a digest mismatch", upload.site, count, extra={"site": upload.site})


async def _seals(stream: AsyncIterator[wire.Frame | Chunk]) -> AsyncGenerator[wire.Ack | list[str]]:
    """Yield the digests of each seal of a parallel upload."""
    async for frame in stream:
        if isinstance(frame, Chunk) or not (frame.parallel or frame.HasField("seal")):
            raise TransportError("the chunks of a parallel upload have streams of their own")
        if frame.HasField("seal"):
            yield list(frame.seal.digests)
    raise TransportError("the upload ended without a seal")


async def _yield_once(wanted: wire.Wanted) -> AsyncIterator[wire.Wanted]:
    yield wanted


def _decode(arrival: _Arrival, delta: Chunk) -> Chunk | None:
    """Return the plain form of a delta; None if it has none. Raises TransportError if the upload takes no deltas."""
    from ..transport.objects.delta_coder import decode

    sizes = arrival.upload.partial.sizes
    if not arrival.takes_deltas or delta.part >= len(sizes):
        raise TransportError(f"invalid chunk: this upload takes no delta for part {delta.part}")
    try:
        return decode(delta, sizes[delta.part], arrival.base)
    except CodecError:
        return None
