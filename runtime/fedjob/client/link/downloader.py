"""Downloads from the server, which resume after an interruption."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from ...errors import CodecError, TransportError
from ...telemetry.counters import ClientCounters
from ...tensors.dtypes import Bytes
from ...tensors.safetensors import MAX_HEADER_BYTES
from ...transport.objects import chunks
from ...transport.objects.chunks import Chunk, ChunkTable, Range
from ...transport.wire import wire_pb2 as wire
from ...transport.wire.channel import Channel
from .download_cache import DownloadCache
from .outage import Outage, drop_frames
from .site_deltas import PART, SiteDeltas

Take = Callable[[int, Bytes], object]  # called with an offset and the bytes there


@dataclass(frozen=True)
class Downloader:
    """Downloads parts on the caller's thread. deltas: None if all transfers are plain."""

    channel: Channel
    counters: ClientCounters
    deltas: SiteDeltas | None

    def fetch(self, part: wire.Part, take: Take, cache: DownloadCache | None, outage: Outage) -> None:
        """See `ServerConnection.fetch`."""
        table = ChunkTable(part.size)
        while not table.complete:
            try:
                for chunk in self._missing_chunks(part, table, cache):
                    index = chunks.accept(table, chunk.offset, chunk.data, chunk.digest)
                    if index is None:
                        self.counters.chunks_down_again += 1
                        raise TransportError(f"chunk at {chunk.offset} arrived damaged")
                    take(chunk.offset, chunk.data)
                    table.put(index, chunk.digest)
                    outage.end()
                if not table.complete:
                    raise TransportError(f"the server ended {part.name} after {table.held} of {part.size} bytes")
            except TransportError as error:
                drop_frames(error)
                outage.back_off(error)

        digest = table.object_digest()
        if digest != part.digest:
            raise CodecError(f"{part.name} arrived with digest {digest[:12]}, expected {part.digest[:12]}")

    def _missing_chunks(self, part: wire.Part, table: ChunkTable, cache: DownloadCache | None) -> Iterator[Chunk]:
        """Yield the chunks that the table lacks: cached ones from disk, the others from the server."""
        # A span has a start, a stop, and whether it is cached.
        spans = [span for gap in table.missing() for span in (cache.spans(*gap) if cache else [(*gap, False)])]
        # Only a header must come in order. Beyond it, one transfer gets all that is not cached.
        spans.sort(key=lambda span: span[2] and span[0] > MAX_HEADER_BYTES)
        for is_cached, group in itertools.groupby(spans, key=lambda span: span[2]):
            ranges = [Range(0, start, stop) for start, stop, _ in group]
            if is_cached and cache:
                for each in ranges:
                    yield from cache.pieces(each.start, each.stop)
                continue
            for chunk in self._download(part, ranges, cache):
                self.counters.bytes_down += len(chunk.data) - chunk.saved_bytes
                self.counters.bytes_saved_down += chunk.saved_bytes
                yield chunk
                if cache:
                    cache.keep(chunk)

    def _download(self, part: wire.Part, ranges: Sequence[Range], cache: DownloadCache | None) -> Iterator[Chunk]:
        if not (self.deltas and cache and part.name == PART):
            yield from self.channel.fetch(part.digest, *ranges)
            return
        with self.channel.download(part.digest, ranges) as download:
            yield from self.deltas.receive(download, part, cache, self.channel.link)
