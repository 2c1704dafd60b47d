"""Tensor files: trees of tensors on disk, written atomically and verified by digest."""

from __future__ import annotations

import contextlib
import os
import threading
import weakref
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path
from typing import Any

import numpy as np

from ...base import cgroups
from ...base.files import atomic_writer, read_at, remove_temporary, write_at
from ...errors import CodecError, StateError
from ...tensors.dtypes import FLOATS, ITEM_BYTES, numpy_dtype
from ...tensors.precision import rounded
from ...tensors.safetensors import Decoder, Layout, TensorSpec, header_length, parse
from ...tensors.tree import BLOCK_ELEMENTS, Block, LazyTree, Tree, in_memory
from . import page_cache
from .chunks import CHUNK_BYTES, DIGEST_BYTES, ChunkTable, digest

_WORKERS = min(4, cgroups.cores())  # each holds one chunk; with more, memory and disk bandwidth are the limit
_SMALL_TENSOR_BYTES = 32 << 10  # on average; with smaller ones, threads mostly contend for the interpreter's lock
_FILL_ELEMENTS = 2 * BLOCK_ELEMENTS  # `LazyTree.fill` needs fewer temporary arrays than `Tree.read`
_MARGIN_BYTES = 16  # at each end of a chunk, for elements that straddle its borders


@dataclass(frozen=True)
class TensorFile:
    """A tree in a file. digest: object digest (`chunks.object_digest`), hex. table: digests of its chunks."""

    path: Path
    layout: Layout
    digest: str
    table: bytes = field(repr=False)

    @property
    def size(self) -> int:
        """Size of the file, in bytes."""
        return self.layout.size

    @cached_property
    def _fd(self) -> int:
        fd = os.open(self.path, os.O_RDONLY)
        weakref.finalize(self, os.close, fd).atexit = False  # an upload may still read it while Python exits
        return fd

    def bytes_at(self, offset: int, size: int) -> bytes:
        """See `files.read_at`."""
        return read_at(self._fd, size, offset)

    def read_cached(self, buffer: memoryview, offset: int) -> bool:
        """See `page_cache.read_into`. Returns False before the first read, as opening the file may wait."""
        return "_fd" in vars(self) and page_cache.read_into(buffer, self._fd, offset)

    def digest_at(self, index: int) -> bytes:
        """Return the digest of a chunk."""
        return self.table[index * DIGEST_BYTES : (index + 1) * DIGEST_BYTES]

    def read(self, spec: TensorSpec, start: int, stop: int) -> Block:
        """See `Tree.read`. Raises StateError if the file has been truncated."""
        item = ITEM_BYTES[spec.dtype]
        wanted = (stop - start) * item
        data = self.bytes_at(self.layout.data_start + spec.start + start * item, wanted)
        if len(data) != wanted:
            raise StateError(f"{self.path}: truncated: {spec.name!r} ends after {len(data)} of {wanted} bytes")
        return np.frombuffer(data, numpy_dtype(spec.dtype))


def write(path: Path, tree: Tree, recycled: Path | None = None) -> TensorFile:
    """Write `tree` to `path` atomically and return the file.

    Does not flush to disk; `state.checkpoint` does. Floating-point blocks in another dtype are rounded
    once, to the nearest number of the layout's dtype. Chunks are computed in parallel, with a few MiB of
    memory per worker. A path may have only one writer at a time.
    recycled: see `files.recycle`.
    """
    remove_temporary(path)  # the disk may have no room for a killed writer's file beside this one
    size = tree.layout.size
    digests = [b""] * ChunkTable(size).count
    one_writer = threading.Lock()  # the kernel serializes writes to a file, and waiting threads would spin
    with atomic_writer(path, durable=False, recycled=recycled, size=size) as f:
        f.truncate(size)

        def chunk(i: int) -> None:
            start, stop = i * CHUNK_BYTES, min((i + 1) * CHUNK_BYTES, size)
            data = _bytes_of(tree, start, stop)
            digests[i] = digest(data)
            with one_writer:
                write_at(f.fileno(), data, start)

        has_small_tensors = size < _SMALL_TENSOR_BYTES * len(tree.layout.specs)
        _side_by_side(chunk, len(digests), workers=1 if has_small_tensors else _WORKERS)
    table = ChunkTable(size, b"".join(digests))
    stored = TensorFile(path, tree.layout, table.object_digest(), table.to_bytes())
    if isinstance(tree, LazyTree):
        tree.stored, tree.compute = stored, stored.read  # releases its sources and their files
        tree.fill = None
    return stored


def linked(path: Path, tree: Tree, recycled: Path) -> TensorFile:
    """Return `tree` as a file at `path`: a hard link to the file that holds it if possible, else a copy."""
    path.unlink(missing_ok=True)
    if (stored := existing_file(tree)) is not None:
        with contextlib.suppress(OSError):  # another file system, or one without links
            path.hardlink_to(stored.path)
            return replace(stored, path=path)
    return write(path, LazyTree(tree.layout, tree.read), recycled)  # `tree` itself must not come to depend on the copy


def _bytes_of(tree: Tree, start: int, stop: int) -> memoryview:
    """Return bytes [start, stop) of the file that represents `tree`."""
    layout = tree.layout
    padded = np.empty(stop - start + 2 * _MARGIN_BYTES, np.uint8)
    chunk = padded[_MARGIN_BYTES:-_MARGIN_BYTES].data
    header = layout.header[start:stop]
    chunk[: len(header)] = header
    filled = len(header)
    for spec, a, b in layout.overlapping(start, stop):
        item = ITEM_BYTES[spec.dtype]
        offset = _MARGIN_BYTES + filled - a  # of the tensor's first byte
        end = -(-b // item)
        for first in range(a // item, end, _FILL_ELEMENTS):
            last = min(first + _FILL_ELEMENTS, end)
            _compute_into(padded[offset + first * item : offset + last * item], tree, spec, first, last)
        filled += b - a
    return chunk[:filled]


def _compute_into(data: Block, tree: Tree, spec: TensorSpec, first: int, last: int) -> None:
    """Write the bytes of elements [first, last) of a tensor to `data`."""
    if isinstance(tree, LazyTree) and tree.fill and spec.dtype in FLOATS:
        with np.errstate(over="ignore", invalid="ignore"):
            if tree.fill(data.view(numpy_dtype(spec.dtype)), spec, first):
                return
    item = ITEM_BYTES[spec.dtype]
    for start in range(first, last, BLOCK_ELEMENTS):
        stop = min(start + BLOCK_ELEMENTS, last)
        block = rounded(tree.read(spec, start, stop), spec.dtype)
        data[(start - first) * item : (stop - first) * item] = block.view(np.uint8)


def _side_by_side(work: Callable[[int], None], count: int, workers: int) -> None:
    """Call `work(0)` to `work(count - 1)` on several threads, in strides. Raises the first error."""
    is_exiting = not threading.main_thread().is_alive()  # no pool starts while Python exits
    if workers == 1 or count < 2 * workers or is_exiting:
        for i in range(count):
            work(i)
        return

    def share(worker: int) -> None:
        for i in range(worker, count, workers):
            work(i)

    with ThreadPoolExecutor(workers, "chunks") as pool:
        list(pool.map(share, range(workers)))


def write_values(path: Path, values: Any) -> TensorFile:
    """Write a tree of live tensors or arrays to `path`; see `write`."""
    return write(path, in_memory(values))


def read_values(path: Path) -> Any:
    """Return the values in a tensor file, in the form in which they were written. Raises CodecError and OSError."""
    decoder = Decoder(size=path.stat().st_size)
    with path.open("rb") as file:
        while data := file.read(CHUNK_BYTES):
            decoder.write(data)
    return decoder.tree()


def read_layout(path: Path) -> Layout:
    """Return the header of a tensor file, without reading its data. Raises CodecError and OSError."""
    with path.open("rb") as file:
        prefix = file.read(8)
        if len(prefix) < 8:
            raise CodecError(f"truncated: {len(prefix)} bytes")
        return parse(prefix + file.read(header_length(prefix) - 8))


def open_tensor_file(path: Path, digest: str | None = None) -> TensorFile:
    """Open a tensor file after reading and hashing all of it.

    digest: expected object digest; None accepts any.
    Raises StateError if the file is missing, truncated, longer than its header states, or has another digest.
    """
    try:
        with path.open("rb") as f:
            prefix = f.read(8)
            if len(prefix) < 8:
                raise StateError(f"{path}: truncated: {len(prefix)} bytes")
            length = header_length(prefix)
            header = prefix + f.read(length - 8)
        if len(header) < length:
            raise StateError(f"{path}: truncated: {len(header)} of the {length} bytes of its header")
        layout = parse(header)
        if (size := path.stat().st_size) != layout.size:
            raise StateError(f"{path}: {size} bytes, but its header says {layout.size}")
        table = file_table(path)
    except OSError as e:
        raise StateError(f"{path}: {e.strerror}") from e
    except CodecError as e:
        raise StateError(f"{path}: {e}") from e
    found = table.object_digest()
    if digest is not None and found != digest:
        raise StateError(f"{path}: altered: digest {found[:16]}…, expected {digest[:16]}…")
    return TensorFile(path, layout, found, table.to_bytes())


def file_table(path: Path) -> ChunkTable:
    """Compute the digests of a file's chunks. Raises OSError."""
    with path.open("rb") as f:
        size = os.fstat(f.fileno()).st_size
        digests = [b""] * ChunkTable(size).count

        def chunk(i: int) -> None:
            digests[i] = digest(read_at(f.fileno(), CHUNK_BYTES, i * CHUNK_BYTES))

        _side_by_side(chunk, len(digests), _WORKERS)
    return ChunkTable(size, b"".join(digests))


def file_digest(path: Path) -> str:
    """Return a file's object digest, hex, by which history and reports identify models."""
    return file_table(path).object_digest()


def existing_file(tree: Tree | None) -> TensorFile | None:
    """Return the file that already holds a tree: itself, or the one a lazy tree was written to; else None."""
    at = tree if isinstance(tree, TensorFile) else getattr(tree, "stored", None)
    return at if isinstance(at, TensorFile) else None
