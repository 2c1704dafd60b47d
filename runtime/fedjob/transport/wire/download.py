"""The receiving end of a download: requests for ranges, and their chunks in the order that a decoder needs."""

from __future__ import annotations

import contextlib
import math
from collections import defaultdict
from collections.abc import Callable, Generator, Iterator, Sequence

from ...errors import TransportError
from ...tensors.safetensors import MAX_HEADER_BYTES
from ..objects.chunks import CHUNK_BYTES, Chunk, Range
from ..objects.windows import MOST_CHUNKS
from . import wire_pb2 as wire
from .streams import REQUEST_CHUNKS, Event, Stream, fetch_method
from .transfer import Transfer

_AHEAD_BYTES = 2 * MOST_CHUNKS * CHUNK_BYTES  # which may wait in memory for the header


class Download:
    """Ascending ranges of one tensor file. Its methods raise TransportError."""

    def __init__(self, transfer: Transfer, digest: str, ranges: Sequence[Range]) -> None:
        transfer.window = max(transfer.window, REQUEST_CHUNKS)
        self._transfer = transfer
        self._digest = digest
        self._ranges = ranges
        self._sizes: defaultdict[Stream, list[int]] = defaultdict(list)  # of the chunks of its oldest request

    def receive(
        self, deltas: wire.Deltas | None = None, decode: Callable[[Chunk], Chunk] = lambda piece: piece
    ) -> Iterator[Chunk]:
        """Yield each chunk once: in order to the end of the header, then as they come.

        deltas: asks the server for them. decode: returns the plain form of any chunk.
        """
        self._transfer.begin(self._ranges)
        schedule = self._transfer.schedule
        early: dict[int, Chunk] = {}
        header_end = 8 + MAX_HEADER_BYTES
        with contextlib.closing(self._receive_unordered(deltas)) as pieces:
            for at in (chunk.start for each in self._ranges for chunk in each.split()):
                if at >= header_end:
                    break
                schedule.before = at + _AHEAD_BYTES
                while at not in early:
                    piece = next(pieces)
                    early[piece.offset] = piece
                piece = decode(early.pop(at))
                if at == 0:
                    header_end = min(header_end, 8 + int.from_bytes(piece.data[:8], "little"))
                yield piece
            schedule.before = math.inf
            yield from (decode(early.pop(at)) for at in sorted(early))
            yield from map(decode, pieces)

    def acknowledge(self, *, keeps_base: bool = False) -> None:
        """Tell the server that the last chunk has arrived. keeps_base: the site wants deltas against this file."""
        message = wire.Wanted(digest=self._digest, deltas=wire.Deltas() if keeps_base else None)
        idle = [stream for stream in self._transfer.streams.values() if not stream.requests]
        if idle:
            idle[0].send([message.SerializeToString()])

    def _receive_unordered(self, deltas: wire.Deltas | None) -> Generator[Chunk]:
        transfer = self._transfer
        has_arrived = bytearray(max((each.stop for each in self._ranges), default=0) // CHUNK_BYTES + 1)
        while not transfer.schedule.done:
            self._request(deltas)
            if (event := transfer.wait()) is None:
                continue
            if isinstance(event.reply, TransportError):
                transfer.fail(event.stream, event.reply)
                continue
            self._count(event)
            index = event.reply.offset // CHUNK_BYTES
            if not has_arrived[index]:  # a late range is requested twice
                has_arrived[index] = True
                yield event.reply

    def _request(self, deltas: wire.Deltas | None) -> None:
        transfer = self._transfer
        chunks = transfer.even_chunks if transfer.is_parallel else REQUEST_CHUNKS
        # The next chunks may be plain after all, so one request never counts for less than one of them.
        chunk_bytes = max(transfer.chunk_bytes, CHUNK_BYTES // REQUEST_CHUNKS)
        for stream, request in transfer.assign(fetch_method, chunks, chunk_bytes):
            wanted = wire.Wanted(digest=self._digest, start=request.range.start, stop=request.range.stop, deltas=deltas)
            stream.send([wanted.SerializeToString()])

    def _count(self, event: Event) -> None:
        """Count a chunk toward the oldest request of its stream."""
        stream, piece = event.stream, event.reply
        sizes = self._sizes[stream]
        if not stream.requests or piece.offset != stream.requests[0].range.start + len(sizes) * CHUNK_BYTES:
            raise TransportError(f"invalid chunk: offset {piece.offset} was not requested")
        sizes.append(len(piece.data))
        self._transfer.count_chunk(piece.window_bytes)
        if len(sizes) == stream.requests[0].range.chunk_count:
            self._transfer.finish_request(stream, sum(sizes), event.at)
            del self._sizes[stream]
