"""Downloads as lossless deltas: the previous model as a base, and each chunk coded once for all sites.

The files are only a cache. `disk_space` deletes them when the disk is short, and sites then get plain chunks.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import threading
import weakref
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

from ..api.limits import DELTA_WAIT_SECONDS
from ..base.files import read_at, recycle, write_at
from ..errors import CodecError
from ..transport.objects.chunks import CHUNK_BYTES, Chunk, digest
from ..transport.objects.delta_coder import DeltaCoder
from ..transport.objects.disk_space import RECYCLED_FOLDER, ROUND_PREFIX
from ..transport.objects.payoff import Payoff
from ..transport.objects.tensor_file import TensorFile
from ..transport.wire import wire_pb2 as wire

_REMEMBERED_MODELS = 1024


class _VerifiedFile(TensorFile):
    """A base that is checked at every read, because a delta reveals the bytes against which it was coded.

    A file that is linked just as its round ends can still be recycled, and then holds another site's update.
    """

    def bytes_at(self, offset: int, size: int) -> bytes:
        """Return bytes of the model. Raises CodecError if the file no longer has them, and OSError."""
        skipped = offset % CHUNK_BYTES
        starts = range(offset - skipped, offset + size, CHUNK_BYTES)
        data = b"".join(map(self._read_chunk, starts))
        return data[skipped : skipped + size]

    def _read_chunk(self, start: int) -> bytes:
        data = super().bytes_at(start, CHUNK_BYTES)
        if digest(data) != self.digest_at(start // CHUNK_BYTES):
            raise CodecError(f"the base of a delta has changed at offset {start}")
        return data


class _CodedFile:
    """The deltas of one model against one base, in the order in which they were coded. Raises OSError."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_TRUNC, 0o666)
        weakref.finalize(self, os.close, self._fd)
        self._lock = threading.Lock()
        self._size = 0
        self._places: dict[int, tuple[int, int]] = {}  # position and size, by the chunk's offset in the model
        self.incompressible: set[int] = set()  # offsets of chunks that are sent plain
        self.coding: dict[int, asyncio.Future[Chunk]] = {}
        self.payoff = Payoff()

    def has(self, offset: int) -> bool:
        return offset in self._places

    def read(self, offset: int) -> bytes:
        """Return the delta of a chunk; b"" if the file has been truncated or cannot be read."""
        position, size = self._places[offset]
        with contextlib.suppress(OSError):
            if len(data := read_at(self._fd, size, position)) == size:
                return data
        return b""

    def add(self, piece: Chunk) -> None:
        """Store the outcome for a chunk, if there is room."""
        if not piece.is_delta:
            self.incompressible.add(piece.offset)
            return
        with self._lock, contextlib.suppress(OSError):
            if os.fstat(self._fd).st_nlink:  # else it has been deleted to free space
                write_at(self._fd, piece.data, self._size)
                self._places[piece.offset] = (self._size, len(piece.data))
                self._size += len(piece.data)


@dataclass
class _Model:
    """A model that sites keep as a base. file: a hard link. coded: by the digest of the base.

    is_reusable: its file was written for a task. A checkpoint's may have been published, and still be open somewhere.
    """

    file: TensorFile
    is_reusable: bool
    sites: set[str] = field(default_factory=set)
    coded: dict[str, _CodedFile] = field(default_factory=dict)


class DownloadDeltas:
    """Codes the newest model against the one before it. Only the event loop calls it. folder: for its files alone."""

    def __init__(self, folder: Path, coder: DeltaCoder) -> None:
        self._folder = folder
        self._coder = coder
        self._models: dict[str, _Model] = {}  # at most two, the newest last
        self._seen: deque[str] = deque(maxlen=_REMEMBERED_MODELS)  # else concurrent downloads would evict each other
        self._changing = asyncio.Lock()

    async def find(self, site: str, stored: TensorFile, wanted: wire.Wanted, read: Callable[[], Chunk]) -> Chunk | None:
        """Return the wanted chunk as a delta; None if it is to be sent plain.

        read: returns the plain chunk, on a worker thread. Its errors are raised here.
        """
        model = await self._keep(stored)
        if model is None:
            return None
        model.sites.add(site)
        base = self._models.get(wanted.deltas.base)
        # A delta reveals its base, so it goes only to a site that was allowed to download that.
        if base is None or site not in base.sites or (coded := model.coded.get(base.file.digest)) is None:
            return None

        offset = wanted.start
        if coded.has(offset):
            data = await asyncio.to_thread(coded.read, offset)
            return Chunk(0, offset, stored.digest_at(offset // CHUNK_BYTES), data, is_delta=True) if data else None
        if offset not in coded.coding:
            wait_seconds = min(DELTA_WAIT_SECONDS.value, wanted.deltas.wait_seconds)
            if offset in coded.incompressible or not self._coder.takes(coded.payoff, wait_seconds, is_shared=True):
                return None
            work = partial(self._encode, read, stored, base.file, coded)
            coded.coding[offset] = asyncio.wrap_future(self._coder.submit(work))
            coded.coding[offset].add_done_callback(partial(_forget_coding, coded, offset))
        piece = await asyncio.shield(coded.coding[offset])  # other sites may wait for it too
        return piece if piece.is_delta else None

    def _encode(self, read: Callable[[], Chunk], stored: TensorFile, base: TensorFile, coded: _CodedFile) -> Chunk:
        piece = self._coder.encode(read(), stored.layout, base, coded.payoff)
        coded.add(piece)
        return piece

    async def _keep(self, stored: TensorFile) -> _Model | None:
        """Return the entry of a model. The first request for a model makes it the newest."""
        if stored.digest not in self._seen:
            await asyncio.shield(self._advance(stored))  # a cancelled call must not leave the folder half changed
        return self._models.get(stored.digest)

    async def _advance(self, stored: TensorFile) -> None:
        async with self._changing:
            if stored.digest in self._seen:
                return
            replaced = self._models
            self._models = await asyncio.to_thread(self._replace_files, replaced, stored)
            self._seen.append(stored.digest)
            # Closing a deleted file frees its space, which takes about a second per GiB and would stop all transfers.
            asyncio.get_running_loop().run_in_executor(None, replaced.clear)

    def _replace_files(self, replaced: dict[str, _Model], stored: TensorFile) -> dict[str, _Model]:
        """Keep the previous model and link the new one; remove all else. Without room or hard links, keep nothing."""
        kept = list(replaced.values())
        models = {previous.file.digest: replace(previous, coded={}) for previous in kept[-1:]}
        try:
            self._folder.mkdir(exist_ok=True)
            reusable = [older.file.path for older in kept[:-1] if older.is_reusable]
            recycle(filter(Path.exists, reusable), self._folder.with_name(RECYCLED_FOLDER))
            for path in self._folder.iterdir():
                if path.name not in models:
                    path.unlink()
            # The link keeps a model's space in use after its round, and the deltas take up to as much again.
            if shutil.disk_usage(self._folder).free >= 2 * stored.size:
                link = self._folder / stored.digest
                link.hardlink_to(stored.path)
                file = _VerifiedFile(link, stored.layout, stored.digest, stored.table)
                is_task_file = stored.path.parent.name.startswith(ROUND_PREFIX)
                models[stored.digest] = newest = _Model(file, is_reusable=is_task_file)
                # Against itself too: a site may get one model in several tasks.
                newest.coded = {base: _CodedFile(self._folder / f"coded-{base}") for base in models}
                return models
        except OSError:
            pass
        shutil.rmtree(self._folder, ignore_errors=True)
        return {}


def _forget_coding(coded: _CodedFile, offset: int, future: asyncio.Future[Chunk]) -> None:
    del coded.coding[offset]
    if not future.cancelled():
        future.exception()  # else asyncio logs it if every call has ended meanwhile
