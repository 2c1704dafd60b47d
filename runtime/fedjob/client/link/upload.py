"""The sending end of one Submit call: the announcement, the chunks that the server wants, and the seal."""

from __future__ import annotations

import contextlib
import queue
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future

from ...telemetry.counters import ClientCounters
from ...tensors.safetensors import Encoder
from ...transport.objects import chunks
from ...transport.objects.chunks import CHUNK_BYTES, Chunk, ChunkTable, Pause, Range
from ...transport.wire import frames
from ...transport.wire import wire_pb2 as wire
from ...transport.wire.parallel import Transfer
from .site_deltas import PART, UploadDeltas

_ALIVE_SECONDS = 1.0  # between frames that tell the server of progress on other connections


class Outgoing:
    """A result over all its calls, read from the tensors' own memory. failure: what reading them has raised."""

    def __init__(self, announce: wire.Announce, parts: Sequence[Encoder], counters: ClientCounters) -> None:
        self.announce, self._parts, self._counters = announce, parts, counters
        self.sizes = [part.layout.size for part in parts]
        self._tables = [ChunkTable(size) for size in self.sizes]
        self.failure: Exception | None = None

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

    def make_delta_reader(self, deltas: UploadDeltas) -> Callable[[Range], Chunk | Future[Chunk]]:
        """Return a `read` for the chunks of one Want, which may return the future of a delta instead.

        A chunk of an earlier Want stays plain, as it may have failed its digest because of a damaged base. One that is
        only late, and repeated on another connection, is coded again.
        """
        sent_earlier = [ChunkTable(table.size, table.to_bytes()) for table in self._tables]

        def read_as_delta(chunk: Range) -> Chunk | Future[Chunk]:
            piece = self.read(chunk)
            is_wanted_again = bool(sent_earlier[chunk.part].at(chunk.start // CHUNK_BYTES))
            if is_wanted_again or self.announce.parts[chunk.part].name != PART:
                return piece
            return deltas.encode(piece, self._parts[chunk.part].layout)

        return read_as_delta

    def count(self, piece: Chunk) -> None:
        """Count the bytes of a chunk that leaves."""
        self._counters.bytes_up += len(piece.data)
        self._counters.bytes_saved_up += min(self.sizes[piece.part] - piece.offset, CHUNK_BYTES) - len(piece.data)

    def seal(self) -> bytes:
        """Return the frame with the digests of all that has been read."""
        return wire.Frame(seal=wire.Seal(digests=[t.object_digest() for t in self._tables])).SerializeToString()


class StreamedUpload:
    """Sends the chunks within the call, on gRPC's thread. progressed: called when the server confirms chunks."""

    def __init__(self, result: Outgoing, progressed: Callable[[], None]) -> None:
        self._result, self._progressed = result, progressed
        self._sending = chunks.SendQueue(result.sizes)
        self._changed = threading.Condition()
        self._over = False

    def frames(self) -> Iterator[bytes]:
        """Yield the messages of the call."""
        yield wire.Frame(announce=self._result.announce).SerializeToString()
        while (step := self._next()) is not None:
            try:
                frame = self._read_frame(step) if isinstance(step, Range) else self._result.seal()
            except Exception:  # noqa: BLE001 - the script's thread raises `Outgoing.failure`
                return
            yield frame

    def _read_frame(self, chunk: Range) -> bytes:
        piece = self._result.read(chunk)
        self._result.count(piece)
        return frames.chunk_frame(piece)

    def take(self, reply: wire.Reply) -> None:
        """Process a Want or an Ack."""
        with self._changed:
            self._sending.resize(reply.want.window or reply.ack.window)
            if reply.HasField("want"):
                self._sending.want(_wanted(reply))
            else:
                self._sending.acknowledge(reply.ack.chunks)
                self._progressed()
            self._changed.notify()

    def close(self) -> None:
        """End the messages."""
        with self._changed:
            self._over = True
            self._changed.notify()

    def _next(self) -> Range | Pause | None:
        with self._changed:
            while not self._over:
                step = self._sending.next()
                if step is not Pause.WAIT:
                    return step
                self._changed.wait()  # until a reply or a broken stream, which keepalive detects within seconds
            return None


class ParallelUpload:
    """Sends the chunks beside the call, over several connections. Used like a `StreamedUpload`."""

    def __init__(
        self, result: Outgoing, progressed: Callable[[], None], transfer: Transfer, deltas: UploadDeltas | None
    ) -> None:
        self._result, self._progressed, self._transfer, self._deltas = result, progressed, transfer, deltas
        self._frames: queue.SimpleQueue[bytes] = queue.SimpleQueue()

    def frames(self) -> Iterator[bytes]:
        """Yield the messages of the call."""
        offer = self._deltas.offer if self._deltas else None
        yield wire.Frame(announce=self._result.announce, parallel=True, deltas=offer).SerializeToString()
        yield from iter(self._frames.get, b"")

    def take(self, reply: wire.Reply) -> None:
        """Send all that a Want asks for. Raises TransportError."""
        wanted, told_at = _wanted(reply), time.monotonic()
        chunks.check_ranges(wanted, self._result.sizes)
        result = self._result
        read = result.make_delta_reader(self._deltas) if self._deltas and reply.want.takes_deltas else result.read
        with contextlib.closing(self._transfer.put(result.announce.upload, wanted, read, result.count)) as written:
            for _ in written:
                self._progressed()
                if time.monotonic() - told_at > _ALIVE_SECONDS:
                    self._frames.put(wire.Frame(parallel=True).SerializeToString())
                    told_at = time.monotonic()
        if self._deltas:
            self._deltas.record_sent(wanted, sum(result.sizes))
        self._frames.put(self._result.seal())

    def close(self) -> None:
        """End the messages."""
        self._frames.put(b"")


def _wanted(reply: wire.Reply) -> list[Range]:
    return [Range(r.part, r.start, r.stop) for r in reply.want.ranges]
