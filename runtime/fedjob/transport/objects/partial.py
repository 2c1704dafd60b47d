"""Partial uploads on disk, resumable by a later process.

Each part is a file that receives the chunks, next to a table with the digests of those it holds. A process
that resumes the upload re-reads the chunks in the table and keeps those that match their digest. After a
power failure or disk error, only damaged chunks have to be sent again.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import numpy as np

from ...base.files import read_at, take_recycled, write_at
from ...errors import CodecError, TransportError
from ...tensors.dtypes import FLOATS, ITEM_BYTES, numpy_dtype
from ...tensors.safetensors import MAX_HEADER_BYTES, Layout, header_length, parse
from ...tensors.tree import finite
from . import chunks, disk_space
from .chunks import CHUNK_BYTES, DIGEST_BYTES, Chunk, ChunkTable, Range
from .tensor_file import TensorFile

_TABLE = ".table"


class PartialUpload:
    """The files `<stem>.<upload>.<part>` of an upload, resumed if an earlier server process left them.

    `resume` deletes files of other uploads with the same stem: a script that repeats its training sends
    different data.
    parts: (name, size in bytes). recycled: see `files.recycle`. header_bytes: maximum size of a part's
    header. scans: whether to look for NaN and infinity on arrival; see `non_finite`.
    """

    def __init__(
        self,
        folder: Path,
        stem: str,
        upload: str,
        parts: Sequence[tuple[str, int]],
        recycled: Path | None = None,
        header_bytes: int = MAX_HEADER_BYTES,
        *,
        scans: bool = True,
    ) -> None:
        self.sizes = [size for _, size in parts]
        self.tables: list[ChunkTable] = []  # filled by `resume`
        self.damaged = 0  # chunks whose data did not match their digest
        self.again = 0  # damaged chunks, and duplicates
        self.folder, self._stem, self._recycled = folder, stem, recycled
        self._names = [name for name, _ in parts]
        self.paths = [folder / f"{stem}.{upload}.{name}" for name, _ in parts]
        self._header_bytes = header_bytes
        self._checks = [_FiniteScan(name, header_bytes) for name, _ in parts] if scans else []
        # Several threads write, complete and close. Without the lock, a closed descriptor could be used after the
        # system has reassigned its number.
        self._lock = threading.RLock()
        self._closed = False  # final: a new PartialUpload resumes the files
        self._fds: list[int] = []
        self._table_fds: list[int] = []

    @property
    def held(self) -> int:
        """Bytes received, over all parts."""
        return sum(t.held for t in self.tables)

    def missing(self) -> list[Range]:
        """Return the ranges to request next."""
        return chunks.missing_ranges(self.tables)

    def unwritten(self) -> int:
        """Return the bytes that still need disk blocks; 0 once closed."""
        with self._lock:
            return sum(disk_space.unwritten(fd, size) for fd, size in zip(self._fds, self.sizes, strict=False))

    def resume(self) -> None:
        """Open or create the files, and verify the chunks that they hold.

        Raises OSError, and TransportError if `close` was called: files opened afterwards would leak.
        """
        with self._lock:
            self._check_ours()
            self.folder.mkdir(parents=True, exist_ok=True)
            self.tables = [ChunkTable(size) for size in self.sizes]
            ours = {p.name for p in self.paths} | {p.name + _TABLE for p in self.paths}
            for path in self.folder.glob(f"{self._stem}.*"):
                if path.name not in ours:
                    path.unlink()
            try:
                for i, path in enumerate(self.paths):
                    take_recycled(self._recycled, path, self.sizes[i])
                    self._fds.append(os.open(path, os.O_RDWR | os.O_CREAT, 0o666))
                    self._table_fds.append(os.open(f"{path}{_TABLE}", os.O_RDWR | os.O_CREAT, 0o666))
                    self._read_back(i)
            except BaseException:
                self.close()
                raise

    def _read_back(self, part: int) -> None:
        table, size = self.tables[part], self.sizes[part]
        os.ftruncate(self._fds[part], size)  # cuts a recycled file, extends a new one with a hole
        claimed = ChunkTable(size, read_at(self._table_fds[part], table.count * DIGEST_BYTES, 0))
        for i in range(claimed.count):
            if known := claimed.at(i):
                self._check_ours()
                data = read_at(self._fds[part], CHUNK_BYTES, i * CHUNK_BYTES)
                if chunks.digest(data) == known:
                    table.put(i, known)
                    self._scan(part, i * CHUNK_BYTES, data)

    def write(self, piece: Chunk) -> bool:
        """Store a chunk; return False, and ignore it, if it is damaged or already held.

        Raises TransportError if it does not belong to this upload, and OSError.
        """
        with self._lock:
            self._check_ours()
            if piece.part >= len(self.tables):
                raise TransportError(f"invalid chunk: part {piece.part} of an upload of {len(self.tables)} parts")
            table, fd = self.tables[piece.part], self._fds[piece.part]
            index = chunks.accept(table, piece.offset, piece.data, piece.digest)
            if index is None:
                self.again += 1
                self.damaged += not table.at(table.place(piece.offset, len(piece.data)))
                return False
            write_at(fd, piece.data, piece.offset)
            os.pwrite(self._table_fds[piece.part], piece.digest, index * DIGEST_BYTES)
            table.put(index, piece.digest)
            self._scan(piece.part, piece.offset, piece.data)
            return True

    def _scan(self, part: int, offset: int, data: bytes | bytearray | memoryview) -> None:
        if not self._checks:
            return
        check = self._checks[part]
        check.take(offset, data)
        while (early := check.next_early()) is not None:
            check.take(early, read_at(self._fds[part], CHUNK_BYTES, early))

    def read(self, part: int, index: int) -> Chunk | None:
        """Read a held chunk back. If the file no longer has its data, drop the chunk and return None."""
        with self._lock:
            table, at = self.tables[part], index * CHUNK_BYTES
            data, known = read_at(self._fds[part], CHUNK_BYTES, at), table.at(index)
            if chunks.digest(data) == known:
                return Chunk(part, at, known, data)
            table.drop(index)
            return None

    def complete(self, digests: Sequence[str]) -> dict[str, TensorFile]:
        """Return the parts as tensor files, once all bytes are there and match the sender's object digests.

        Raises TransportError if bytes are missing, or if a digest differs (then the files are deleted), and
        CodecError if a part is not a tensor file.
        """
        with self._lock:
            self._check_ours()
            if self.held < sum(self.sizes):
                raise TransportError(f"upload incomplete: received {self.held} of {sum(self.sizes)} bytes")
            if [t.object_digest() for t in self.tables] != list(digests):
                self.discard()
                raise TransportError("the parts do not match the sender's digests; send them again")
            return {name: self._stored(i) for i, name in enumerate(self._names)}

    def non_finite(self) -> dict[str, list[str]]:
        """Return part -> names of its tensors with NaN or infinity, for the parts that were scanned completely."""
        return {check.name: list(check.found) for check in self._checks if check.whole and not check.early}

    def _stored(self, i: int) -> TensorFile:
        size = self.sizes[i]
        prefix = read_at(self._fds[i], 8, 0)
        if len(prefix) < 8 or header_length(prefix, self._header_bytes) > size:
            raise CodecError(f"part {self._names[i]!r} is not a tensor file: {size} bytes")
        layout = parse(read_at(self._fds[i], header_length(prefix), 0))
        if layout.size != size:
            raise CodecError(f"part {self._names[i]!r}: {size} bytes, but its header says {layout.size}")
        return TensorFile(self.paths[i], layout, self.tables[i].object_digest(), self.tables[i].to_bytes())

    def _check_ours(self) -> None:
        if self._closed:
            raise TransportError("this upload has ended, or a newer connection of the same site has taken it over")

    def close(self) -> None:
        """Close the files for good; they stay on disk."""
        self._closed = True  # before taking the lock: `_read_back`, which may hold it for long, then stops early
        with self._lock:
            fds, self._fds, self._table_fds = [*self._fds, *self._table_fds], [], []
            for fd in fds:
                os.close(fd)

    def discard(self) -> None:
        """Close and delete the files."""
        self.close()
        for path in self.paths:
            path.unlink(missing_ok=True)
            Path(f"{path}{_TABLE}").unlink(missing_ok=True)


class _FiniteScan:
    """Scans a part's chunks for NaN and infinity on arrival, while they are in the processor's cache.

    Requires that no number straddles a chunk border, which holds for files written by fedjob. Otherwise the scan
    stops, and `whole` is False. early: offsets of chunks that have overtaken the header, and must be taken again.
    """

    def __init__(self, name: str, header_bytes: int) -> None:
        self.name = name
        self._header_bytes = header_bytes
        self.found: dict[str, None] = {}  # names of tensors, in order of arrival
        self.whole = True
        self._head = bytearray()
        self._layout: Layout | None = None
        self.early: set[int] = set()

    def next_early(self) -> int | None:
        """Return the offset of an early chunk that can be scanned now."""
        offset = len(self._head) if self._layout is None else next(iter(self.early), None)
        return offset if self.whole and offset in self.early else None

    def take(self, offset: int, data: bytes | bytearray | memoryview) -> None:
        if not self.whole:
            return
        self.early.discard(offset)
        if self._layout is None:
            if offset != len(self._head):
                self.early.add(offset)
                return
            self._head += data
            try:
                if len(self._head) < 8 or len(self._head) < header_length(self._head, self._header_bytes):
                    return
                self._layout = parse(memoryview(self._head)[: header_length(self._head)])
            except CodecError:  # `PartialUpload.complete` reports it
                self.whole = False
                return
            offset, data = 0, bytes(self._head)
            self._head = bytearray()
        if not _is_all_finite(self._layout, offset, memoryview(data)):
            self._look(self._layout, offset, memoryview(data))

    def _look(self, layout: Layout, offset: int, data: memoryview) -> None:
        for spec, first, last in layout.overlapping(offset, offset + len(data)):
            if spec.dtype not in FLOATS or spec.name in self.found:
                continue
            if first % ITEM_BYTES[spec.dtype] or last % ITEM_BYTES[spec.dtype]:
                self.whole = False
                return
            at = layout.data_start + spec.start - offset
            if not finite(_numbers(data[at + first : at + last], spec.dtype)):
                self.found[spec.name] = None


def _is_all_finite(layout: Layout, offset: int, data: memoryview) -> bool:
    """Return whether the floats in a chunk are whole and finite, in one pass over all adjacent tensors of a dtype."""
    for spec, first, last in layout.coalesced.overlapping(offset, offset + len(data)):
        if spec.dtype not in FLOATS:
            continue
        at = layout.data_start + spec.start - offset
        is_cut = first % ITEM_BYTES[spec.dtype] or last % ITEM_BYTES[spec.dtype]
        if is_cut or not finite(_numbers(data[at + first : at + last], spec.dtype)):
            return False
    return True


def _numbers(data: memoryview, dtype: str) -> Any:
    return np.frombuffer(data, numpy_dtype(dtype))


def journal_entry(stored: TensorFile) -> dict[str, Any]:
    """Return the journal's record of a part: its file name, and its digest to detect changes."""
    return {"file": stored.path.name, "digest": stored.digest}
