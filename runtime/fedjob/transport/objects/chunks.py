"""Resumable transfer of objects in chunks with digests.  PURE

Theory of operation
------------------- An object is a tensor file, divided into chunks of 1 MiB. A receiver keeps a *table*
with the digest of each chunk that it holds. Chunks may arrive in any order, duplicated or damaged; one
counts as received when its data matches the digest sent with it. All failures (a lost connection, a damaged
chunk, a restarted process) have the same remedy: the receiver requests the ranges missing from its table,
and the sender sends those::

    sender                                receiver
    Announce ───────────────────────────►
             ◄─────────────────────────── Want(ranges)   missing from the table
    Chunk Chunk … ──────────────────────►
             ◄─────────────────────────── Ack(count)     room in the window
    Seal(digests) ──────────────────────►
             ◄─────────────────────────── Want(ranges)   if chunks were damaged; else the Verdict

The window bounds how much data a lost connection costs. An object's digest is computed from its table, so
that neither end has to read an object twice, neither to resume nor to complete a transfer.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from enum import Enum

from blake3 import blake3
from xxhash import xxh3_128_digest

from ...errors import TransportError

CHUNK_BYTES = 1 << 20  # 1 to 2 MiB is fastest: smaller chunks cost more calls, larger ones do not fit in the cache
WINDOW_CHUNKS = 16  # unacknowledged chunks that a sender may have in flight
ACK_EVERY = 4  # chunks; acknowledging each one costs a quarter of the throughput
DIGEST_BYTES = 16
MAX_RANGES = 64  # per Want; bounds the size of the message, not how much may be missing
_NONE = bytes(DIGEST_BYTES)  # "not held"; data with this digest occurs with a probability of 2^-128


def digest(data: bytes | bytearray | memoryview) -> bytes:
    """Return the xxh3-128 of a chunk: detects damage at memory speed; mTLS protects against tampering."""
    return xxh3_128_digest(data)


@dataclass(frozen=True, slots=True)
class Range:
    """Bytes [start, stop) of a part. `start` is a multiple of the chunk size."""

    part: int
    start: int
    stop: int


class ChunkTable:
    """The known digests of an object's chunks. size: of the object, in bytes."""

    def __init__(self, size: int, digests: bytes = b"", chunk_bytes: int = CHUNK_BYTES) -> None:
        self.size = size
        self.chunk_bytes = chunk_bytes
        self._digests = bytearray(digests.ljust(-(-size // chunk_bytes) * DIGEST_BYTES, b"\0"))
        self.held = sum(self._span(i) for i in range(self.count) if self.at(i))

    @property
    def count(self) -> int:
        """Number of chunks."""
        return len(self._digests) // DIGEST_BYTES

    @property
    def complete(self) -> bool:
        """Whether every chunk is known."""
        return self.held == self.size

    def at(self, index: int) -> bytes:
        """Return the digest of a chunk; b"" if unknown."""
        found = bytes(self._digests[index * DIGEST_BYTES : (index + 1) * DIGEST_BYTES])
        return b"" if found == _NONE else found

    def put(self, index: int, known: bytes) -> None:
        """Record the digest of a chunk."""
        self.held += 0 if self.at(index) else self._span(index)
        self._digests[index * DIGEST_BYTES : (index + 1) * DIGEST_BYTES] = known

    def drop(self, index: int) -> None:
        """Forget a chunk."""
        self.held -= self._span(index) if self.at(index) else 0
        self._digests[index * DIGEST_BYTES : (index + 1) * DIGEST_BYTES] = _NONE

    def place(self, offset: int, length: int) -> int:
        """Return the index of the chunk at `offset`. Raises TransportError if there is none of `length` bytes."""
        index, off_border = divmod(offset, self.chunk_bytes)
        if off_border or not 0 <= index < self.count or length != self._span(index):
            raise TransportError(f"invalid chunk: {length} bytes at offset {offset} of an object of {self.size} bytes")
        return index

    def missing(self) -> Iterator[tuple[int, int]]:
        """Yield the byte ranges of unknown chunks in order, adjacent ones merged."""
        start = None
        for i in range(self.count):
            if self.at(i):
                if start is not None:
                    yield start, i * self.chunk_bytes
                start = None
            elif start is None:
                start = i * self.chunk_bytes
        if start is not None:
            yield start, self.size

    def to_bytes(self) -> bytes:
        """Return the concatenated digests."""
        return bytes(self._digests)

    def object_digest(self) -> str:
        """Return the object's digest; see `object_digest`."""
        return object_digest(self.size, self._digests)

    def _span(self, index: int) -> int:
        return min(self.chunk_bytes, self.size - index * self.chunk_bytes)


def object_digest(size: int, table: bytes | bytearray) -> str:
    """Return the digest that identifies an object: blake3 of its size and chunk digests, as 64 hex digits."""
    return blake3(size.to_bytes(8, "little") + table).hexdigest()


def whole_digest(data: bytes) -> str:
    """Return the object digest of a file that is one chunk."""
    return object_digest(len(data), digest(data))


def accept(table: ChunkTable, offset: int, data: bytes | bytearray | memoryview, expected: bytes) -> int | None:
    """Return the index of a received chunk; None if it is damaged or already held.

    Raises TransportError for a chunk that cannot belong to this object. The caller stores the data, then
    calls `ChunkTable.put`.
    """
    index = table.place(offset, len(data))
    if table.at(index) or digest(data) != expected:
        return None
    return index


def missing_ranges(tables: Sequence[ChunkTable]) -> list[Range]:
    """Return the first missing ranges over all parts, at most MAX_RANGES; later Wants request the rest."""
    found: list[Range] = []
    for part, table in enumerate(tables):
        for start, stop in table.missing():
            if len(found) == MAX_RANGES:
                return found
            found.append(Range(part, start, stop))
    return found


def check_ranges(ranges: Iterable[Range], sizes: Sequence[int], chunk_bytes: int = CHUNK_BYTES) -> None:
    """Raise TransportError unless each range consists of whole chunks of a part. sizes: of the parts, in bytes."""
    for r in ranges:
        size = sizes[r.part] if r.part < len(sizes) else 0
        whole = r.start % chunk_bytes == 0 and (r.stop % chunk_bytes == 0 or r.stop == size)
        if not (whole and r.start < r.stop <= size):
            raise TransportError(
                f"the receiver requested bytes {r.start} to {r.stop} of part {r.part}, which has {size} bytes"
            )


class Pause(Enum):
    """What a sender does if there is no chunk to send."""

    WAIT = "for a Want, or for room in the window"
    SEAL = "all requested ranges have been sent"


class SendQueue:
    """The chunks that a stream has yet to send, limited by the window. sizes: of the parts, in bytes."""

    def __init__(self, sizes: Sequence[int], window: int = WINDOW_CHUNKS, chunk_bytes: int = CHUNK_BYTES) -> None:
        self._sizes = sizes
        self._window = window
        self._chunk_bytes = chunk_bytes
        self._ranges: deque[Range] | None = None
        self._sent = self._acknowledged = 0

    def want(self, ranges: Iterable[Range]) -> None:
        """Replace the queue by the ranges of a Want. Raises TransportError for a range outside the parts."""
        wanted = deque(ranges)
        check_ranges(wanted, self._sizes, self._chunk_bytes)
        self._ranges = wanted

    def acknowledge(self, chunks: int) -> None:
        """Record an Ack. chunks: number of chunks that the receiver has processed since the stream began."""
        self._acknowledged = max(self._acknowledged, min(chunks, self._sent))

    def resize(self, window: int) -> None:
        """Use the window that the receiver has granted; 0 leaves it as it is."""
        self._window = window or self._window

    def next(self) -> Range | Pause:
        """Return the next chunk to send, or why there is none. After SEAL, returns WAIT until the next Want."""
        if self._ranges is None:
            return Pause.WAIT
        if not self._ranges:
            self._ranges = None
            return Pause.SEAL
        if self._sent - self._acknowledged >= self._window:
            return Pause.WAIT
        first = self._ranges[0]
        stop = min(first.start + self._chunk_bytes, first.stop)
        if stop == first.stop:
            self._ranges.popleft()
        else:
            self._ranges[0] = Range(first.part, stop, first.stop)
        self._sent += 1
        return Range(first.part, first.start, stop)


@dataclass(frozen=True, slots=True)
class Chunk:
    """A chunk of a part. When received, `data` is a view into the message.

    digest: of the plain data. is_delta: see `deltas`. saved_bytes: of a decoded chunk, by its delta.
    """

    part: int
    offset: int
    digest: bytes
    data: bytes | bytearray | memoryview
    is_delta: bool = False
    saved_bytes: int = 0
