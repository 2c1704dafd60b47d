"""Held files on their way to another site: sealed while they are read, and opened while they are written.

The receiver asks with a random challenge, to which the transfer is bound, so no earlier one can be replayed.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable, Iterator
from functools import lru_cache

import numpy as np

from ...errors import StateError
from ...model.held import Held
from ...tensors.safetensors import Layout, TensorSpec
from ...tensors.tree import Block, LazyTree, Tree
from ...transport.objects.chunks import CHUNK_BYTES, Chunk, digest
from ...transport.objects.tensor_file import TensorFile
from ...trust.security.sealing import RECORD_BYTES, Opener, Read, Sealer, Untrusted, sealed_size
from .keyring import Pair

SEALED = "sealed"  # the tensor of bytes as which a sealed message passes through the server


class Outgoing:
    """A file for one download of another site. damaged: takes its digest if it has changed on disk."""

    def __init__(
        self, file: TensorFile, pair: Pair, challenge: str, damaged: Callable[[str], None] = lambda _: None
    ) -> None:
        self._file, self.size, self._damaged = file, file.size, damaged
        self._sealer = Sealer(*pair.outgoing("file", file.digest, challenge), file.size)

    def chunk(self, index: int) -> Chunk:
        """Return the record of a chunk. Raises StateError if the file has changed: a nonce must not serve twice."""
        data, expected = self._file.bytes_at(index * CHUNK_BYTES, CHUNK_BYTES), self._file.digest_at(index)
        if digest(data) != expected:
            self._damaged(self._file.digest)
            raise StateError(f"{self._file.path}: altered on disk")
        return Chunk(0, index * CHUNK_BYTES, b"", self._sealer.record(index, data))

    def tree(self) -> Tree:
        """Return the whole file as it passes through the server."""
        record, size = lru_cache(maxsize=1)(self.chunk), sealed_size(self.size)  # reads straddle records

        def read(_: TensorSpec, start: int, stop: int) -> Block:
            firsts = range(start - start % RECORD_BYTES, stop, RECORD_BYTES)
            pieces = (memoryview(record(at // RECORD_BYTES).data)[max(start - at, 0) : stop - at] for at in firsts)
            return np.frombuffer(b"".join(pieces), np.uint8)

        return LazyTree(Layout((TensorSpec(SEALED, "U8", (size,), 0, size),)), read)


def challenge() -> str:
    """Return the challenge of a new transfer."""
    return secrets.token_hex(16)


def opener(pair: Pair, held: Held, challenge: str) -> Opener:
    """Return the opener of what an `Outgoing` makes."""
    return Opener(*pair.incoming("file", held.digest, challenge), held.size)


def opened(tree: Tree, opening: Opener, sender: str) -> Iterator[Chunk]:
    """Yield the chunks of an `Outgoing.tree`. Raises Untrusted."""
    for index, data in enumerate(opening.chunks(*bytes_of(tree, SEALED, sender))):
        yield Chunk(0, index * CHUNK_BYTES, b"", data)


def bytes_of(tree: Tree, name: str, sender: str) -> tuple[Read, int]:
    """Return the reader and the length of a tensor of bytes. Raises Untrusted if there is none."""
    spec = tree.layout.by_name.get(name)
    if spec is None or spec.dtype != "U8":
        raise Untrusted(sender, "Altered", "its message is not encrypted")
    return lambda start, stop: tree.read(spec, start, stop).data, spec.count
