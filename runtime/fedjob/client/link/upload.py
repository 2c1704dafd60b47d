"""The sending end of an upload: the announcement, the chunks that the server wants, and the seal."""

from __future__ import annotations

import contextlib
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial

from ...errors import TransportError
from ...telemetry.counters import ClientCounters
from ...tensors.safetensors import Encoder
from ...transport.objects import chunks
from ...transport.objects.chunks import CHUNK_BYTES, Chunk, ChunkTable, Range
from ...transport.objects.schedule import Request
from ...transport.objects.windows import MOST_CHUNKS
from ...transport.wire import frames
from ...transport.wire import wire_pb2 as wire
from ...transport.wire.streams import Event, submit_method
from ...transport.wire.transfer import Transfer
from .site_deltas import UploadDeltas

_ALIVE_SECONDS = 1.0  # between frames that tell the server of progress on other connections


class Outgoing:
    """A result over all its calls, read from the tensors' own memory. failure: what reading them has raised."""

    def __init__(self, announce: wire.Announce, parts: Sequence[Encoder], counters: ClientCounters) -> None:
        self.announce, self._parts, self._counters = announce, parts, counters
        self.sizes = [part.layout.size for part in parts]
        self._tables = [ChunkTable(size) for size in self.sizes]
        self._wanted_bytes = sum(self.sizes)
        self.failure: Exception | None = None

    def note_wanted(self, ranges: Sequence[Range]) -> bool:
        """Return whether the server lacks less than before. It keeps chunks that it has had no time to confirm."""
        before = self._wanted_bytes
        self._wanted_bytes = sum(each.stop - each.start for each in ranges)
        return self._wanted_bytes < before

    def read(self, chunk: Range) -> Chunk:
        """Return a chunk to send. Raises any tensor's own error."""
        try:
            data = self._parts[chunk.part].read(chunk.start, chunk.stop)
        except Exception as e:
            self.failure = e
            raise
        digest, table, index = chunks.digest(data), self._tables[chunk.part], chunk.start // CHUNK_BYTES
        self._counters.chunks_up_again += table.at(index) != b""
        table.put(index, digest)
        return Chunk(chunk.part, chunk.start, digest, data)

    def count(self, piece: Chunk) -> None:
        """Count the bytes of a chunk that leaves."""
        size = len(piece.data)
        saved = min(self.sizes[piece.part] - piece.offset, CHUNK_BYTES) - size
        self._counters.bytes_up += size
        self._counters.bytes_saved_up += saved

    def seal(self) -> bytes:
        """Return the frame with the digests of all that has been read."""
        return wire.Frame(seal=wire.Seal(digests=[t.object_digest() for t in self._tables])).SerializeToString()


class Upload:
    """One Submit call. On a single connection, that call is also the stream of the chunks.

    progressed: called when the server confirms chunks. deltas: None for a plain upload.
    """

    def __init__(
        self, result: Outgoing, transfer: Transfer, progressed: Callable[[], None], deltas: UploadDeltas | None
    ) -> None:
        self._result = result
        self._transfer = transfer
        self._progressed = progressed
        self._deltas = deltas
        self._owes_seal = False
        self._told_at = time.monotonic()
        self._sent_bytes: dict[Request, int] = {}
        self._call = transfer.open(transfer.connections.submit)
        if not transfer.is_parallel:
            transfer.streams[0] = self._call

    def run(self) -> wire.Verdict:
        """Send what the server wants, and return its verdict. Raises TransportError, and any tensor's own error."""
        transfer = self._transfer
        offer = self._deltas.offer if self._deltas else None
        first = wire.Frame(announce=self._result.announce, parallel=transfer.is_parallel, deltas=offer)
        with contextlib.closing(self._call):
            self._call.send([first.SerializeToString()])
            while True:
                event = transfer.wait()
                if event and (verdict := self._take(event)) is not None:
                    return verdict
                if self._owes_seal:
                    self._send_wanted()

    def _take(self, event: Event) -> wire.Verdict | None:
        reply = event.reply
        if isinstance(reply, TransportError):
            if event.stream is self._call:
                raise reply
            self._transfer.fail(event.stream, reply)
        elif not reply.ByteSize():  # a heartbeat
            pass
        elif isinstance(reply, wire.Ack):
            self._take_ack(event, reply)
        elif reply.HasField("want"):
            self._take_want(reply.want)
        elif reply.HasField("verdict"):
            verdict: wire.Verdict = reply.verdict
            return verdict
        else:
            self._take_ack(event, reply.ack)
        return None

    def _take_want(self, want: wire.Want) -> None:
        if self._owes_seal or any(request not in self._sent_bytes for request in self._call.requests):
            raise TransportError("the server asked for further chunks before the seal")
        ranges = [Range(each.part, each.start, each.stop) for each in want.ranges]
        chunks.check_ranges(ranges, self._result.sizes)
        if self._result.note_wanted(ranges):
            self._progressed()
        self._transfer.begin(ranges)
        self._transfer.window = min(want.window, MOST_CHUNKS) or self._transfer.window
        self._owes_seal = True
        if not want.takes_deltas:  # also once a delta has failed its digest, as the base may be damaged
            self._deltas = None

    def _take_ack(self, event: Event, ack: wire.Ack) -> None:
        stream = event.stream
        while stream.requests and stream.chunks + stream.requests[0].range.chunk_count <= ack.chunks:
            if (size := self._sent_bytes.pop(stream.requests[0], None)) is None:
                raise TransportError("the server acknowledged a chunk that has not been sent")
            self._transfer.finish_request(stream, size, event.at)
        self._transfer.window = min(ack.window, MOST_CHUNKS) or self._transfer.window
        self._progressed()
        if stream is not self._call and event.at - self._told_at > _ALIVE_SECONDS:
            self._call.send([wire.Frame(parallel=True).SerializeToString()])
            self._told_at = event.at

    def _send_wanted(self) -> None:
        """Fill the window, in which a chunk counts as plain until it has been coded. Then seal, if that is due."""
        transfer = self._transfer
        if transfer.is_parallel:
            find_method = partial(submit_method, self._result.announce.upload)
            assigned = transfer.assign(find_method, transfer.even_chunks, CHUNK_BYTES)
        else:  # chunk by chunk, since the server may delay its Ack until the window is full
            assigned = transfer.assign(None, 1, CHUNK_BYTES)
        for stream, request in assigned:
            pieces = deque(map(self._result.read, request.range.split()))
            stream.send(self._encode(request, pieces, self._deltas))

        # A seal would overtake the chunks on other connections.
        if transfer.schedule.done if transfer.is_parallel else transfer.schedule.is_all_requested:
            self._call.send([self._result.seal()])
            self._owes_seal = False

    def _encode(self, request: Request, pieces: deque[Chunk], deltas: UploadDeltas | None) -> Iterator[bytes]:
        """Yield the messages of a request, on the thread of its stream."""
        transfer = self._transfer
        if deltas:
            pieces = deque(deltas.encode(pieces.popleft()) for _ in range(len(pieces)))
            request.window_bytes = sum(piece.window_bytes for piece in pieces)
            transfer.wake()
        self._sent_bytes[request] = sum(len(piece.data) for piece in pieces)
        encode = frames.chunk if transfer.is_parallel else frames.chunk_frame
        while pieces:
            piece = pieces.popleft()
            transfer.count_chunk(piece.window_bytes)
            self._result.count(piece)
            yield encode(replace(piece, has_next=True) if pieces else piece)
