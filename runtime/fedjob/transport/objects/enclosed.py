"""Parts that travel on the control stream, and need no file of their own."""

from __future__ import annotations

import os
import weakref
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import override

from xxhash import xxh3_128

from ...api.limits import INLINE_BYTES, INLINE_SUM_BYTES, INLINE_SUMS_BYTES
from ...base.files import read_at, write_at
from ...errors import CodecError, TransportError
from ...tensors.tree import Tree, from_reader, to_encoder
from . import chunks
from .tensor_file import TensorFile

_PIECE_OVERHEAD = 1 << 10  # so that empty pieces cannot fill the memory


class Pieces:
    """The data that precedes a result on a control stream. Beyond `most_bytes` it is dropped, so the result is short."""

    def __init__(self, most_bytes: int) -> None:
        self._most_bytes = most_bytes
        self._pieces: list[bytes] = []
        self._size = 0

    def add(self, piece: bytes) -> None:
        """Append a piece."""
        self._size += max(len(piece), _PIECE_OVERHEAD)
        if self._size <= self._most_bytes:
            self._pieces.append(piece)

    def take(self) -> list[bytes]:
        """Return the pieces since the last call."""
        pieces, self._pieces, self._size = self._pieces, [], 0
        return pieces


class EnclosedFile:
    """Tensor files, one after another. Creating a file for each would cost more than writing it.

    end: where the next one belongs. Raises OSError.
    """

    def __init__(self, path: Path, end: int) -> None:
        self._end = end
        self._fd = os.open(path, os.O_RDWR | os.O_CREAT, 0o666)
        weakref.finalize(self, os.close, self._fd)  # its trees may outlive their round

    def append(self, pieces: Sequence[bytes]) -> int:
        """Write a tensor file, and return its offset. Raises OSError."""
        offset = at = self._end
        for piece in pieces:
            write_at(self._fd, piece, at)
            at += len(piece)
        self._end = at
        return offset

    def read(self, offset: int, size: int) -> bytes:
        """See `files.read_at`."""
        return read_at(self._fd, size, offset)

    def tree(self, offset: int, size: int) -> Tree:
        """Return the tree of a tensor file, without reading its data. Raises CodecError if it is none."""
        tree = from_reader(lambda start, count: self.read(offset + start, min(count, max(size - start, 0))))
        if tree.layout.size != size:
            raise CodecError(f"{size} bytes, but the header says {tree.layout.size}")
        return tree


@dataclass(frozen=True)
class _UnwrittenFile(TensorFile):
    data: bytes = field(repr=False)

    @override
    def bytes_at(self, offset: int, size: int) -> bytes:
        return self.data[offset : offset + size]


def in_message(path: Path, tree: Tree) -> TensorFile:
    """Return a small tree as a file that is only in memory. path: for messages."""
    data = bytes(to_encoder(tree).read(0, tree.layout.size))
    table = chunks.digest(data)
    return _UnwrittenFile(path, tree.layout, chunks.object_digest(len(data), table), table, data)


def largest_sum(sites: int) -> int:
    """Return the bytes of a sum that each of so many sites may send on its control stream."""
    share = INLINE_SUMS_BYTES.value // max(sites, 1)
    return max(min(share, INLINE_SUM_BYTES.value), INLINE_BYTES.value)


def divide(pieces: Sequence[bytes], parts: Sequence[tuple[int, str]]) -> list[list[bytes]]:
    """Return the pieces of each part. parts: size and digest of each. Raises TransportError unless all match."""
    rest = deque(pieces)
    of_parts = []
    for size, digest in parts:
        own, lacking = [], size
        while rest and lacking > 0:
            own.append(rest.popleft())
            lacking -= len(own[-1])
        if lacking or digest_of(own) != digest:
            raise TransportError(f"the pieces on the control stream are not those of a part of {size} bytes")
        of_parts.append(own)
    return of_parts


def digest_of(pieces: Sequence[bytes]) -> str:
    """Return `chunks.whole_digest` of the pieces together."""
    digest = xxh3_128()
    for piece in pieces:
        digest.update(piece)
    return chunks.object_digest(sum(map(len, pieces)), digest.digest())
