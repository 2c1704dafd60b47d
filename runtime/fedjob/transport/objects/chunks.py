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

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from blake3 import blake3
from xxhash import xxh3_128_digest

from ...errors import TransportError

CHUNK_BYTES = 1 << 20  # 1 to 2 MiB is fastest: smaller chunks cost more calls, larger ones do not fit in the cache
WINDOW_CHUNKS = 16  # in flight on a single connection. Windows are in plain chunks, and a delta takes a part of one
ACK_EVERY = 4  # chunks; acknowledging each one costs a quarter of the throughput
_LEAST_WINDOW_BYTES = CHUNK_BYTES // 8  # bounds the number of deltas in a window
FRUITLESS_ATTEMPTS = 5  # in a row, after which a transfer is reported as stuck
NO_WHOLE_CHUNK = (
    f"{FRUITLESS_ATTEMPTS} attempts in a row ended before a chunk of 1 MiB had arrived; "
    "check the link, and whether a proxy or firewall limits the duration or size of a connection"
)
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

    @property
    def chunk_count(self) -> int:
        """Number of chunks."""
        return -((self.start - self.stop) // CHUNK_BYTES)

    def split(self) -> Iterator[Range]:
        """Yield the range of each chunk."""
        for start in range(self.start, self.stop, CHUNK_BYTES):
            yield Range(self.part, start, min(start + CHUNK_BYTES, self.stop))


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


@dataclass(frozen=True, slots=True)
class Chunk:
    """A chunk of a part. When received, `data` is a view into the message.

    digest: of the plain data. is_delta: see `deltas`. saved_bytes: of a decoded chunk, by its delta.
    has_next: see wire.proto.
    """

    part: int
    offset: int
    digest: bytes
    data: bytes | bytearray | memoryview
    is_delta: bool = False
    saved_bytes: int = 0
    has_next: bool = False

    @property
    def window_bytes(self) -> int:
        """What it takes of a window. A short plain chunk counts in full, at both ends."""
        return max(len(self.data), _LEAST_WINDOW_BYTES) if self.is_delta else CHUNK_BYTES
