"""The tensor files that a site holds for other sites, named by their digests."""

from __future__ import annotations

import logging
import threading
import uuid
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path

from ...base.files import atomic_writer, make_folder, sync_file, sync_folder, write_at
from ...errors import StateError
from ...tensors.tree import Tree, with_layout
from ...transport.objects.chunks import Chunk
from ...transport.objects.tensor_file import TensorFile, open_tensor_file, write

_ROUNDS = 3  # the open one, the one that made its model, and one more for a server that has lost power
log = logging.getLogger("fedjob")


class HeldFiles:
    """The files in a folder. Each stays until the site has worked in three rounds without it. Thread-safe."""

    def __init__(self, folder: Path) -> None:
        make_folder(folder)
        for partial in folder.glob(".*"):
            partial.unlink()
        self._folder, self._lock = folder, threading.RLock()
        self._opened: dict[str, TensorFile] = {}
        self.round = -1
        self._idle = {path.name: 0 for path in folder.iterdir()}  # rounds since each was used

    def enter(self, number: int) -> None:
        """Record that the site works in a round, and delete what it no longer needs."""
        with self._lock:
            if number > self.round:
                self.round, self._idle = number, {digest: idle + 1 for digest, idle in self._idle.items()}
                for digest in [digest for digest, idle in self._idle.items() if idle >= _ROUNDS]:
                    self._delete(digest)

    def find(self, digest: str) -> TensorFile | None:
        """Return a file; None if it is not here. One of an earlier process is verified first."""
        with self._lock:
            if digest not in self._idle:
                return None
            try:
                return self._used(self._opened.get(digest) or open_tensor_file(self._folder / digest, digest))
            except StateError as e:
                log.warning("lost a held model: %s", e)
                self._delete(digest)
                return None

    def peek(self, digest: str) -> TensorFile:
        """Return a file that this round has used, without keeping it for longer."""
        with self._lock:
            return self._opened[digest]

    def doubt(self, digest: str) -> None:
        """Have `find` verify a file again."""
        with self._lock:
            self._opened.pop(digest, None)

    def add(self, tree: Tree) -> TensorFile:
        """Write tensors, unless they are one of the files. Raises OSError."""
        known = self.find(tree.digest) if isinstance(tree, TensorFile) else None
        return known or self._named(write(self._temporary(), with_layout(tree, tree.layout)))  # `tree` keeps its source

    def receive(self, digest: str, chunks: Iterable[Chunk]) -> TensorFile:
        """Write a download. Raises StateError unless it is a tensor file with this digest, and OSError."""
        path = self._temporary()
        try:
            with atomic_writer(path, durable=False) as file:
                for chunk in chunks:
                    write_at(file.fileno(), chunk.data, chunk.offset)
            return self._named(open_tensor_file(path, digest))
        finally:
            path.unlink(missing_ok=True)

    def sync(self, file: TensorFile) -> None:
        """Force a file to disk."""
        sync_file(file.path)
        sync_folder(self._folder)

    def expire(self, digest: str) -> None:
        """Delete a file with the next round, unless it is used again."""
        with self._lock:
            self._idle[digest] = _ROUNDS

    def _temporary(self) -> Path:
        return self._folder / f".{uuid.uuid4().hex}"

    def _named(self, file: TensorFile) -> TensorFile:
        with self._lock:
            return self._used(replace(file, path=file.path.rename(self._folder / file.digest)))

    def _used(self, file: TensorFile) -> TensorFile:
        self._opened[file.digest], self._idle[file.digest] = file, 0
        return file

    def _delete(self, digest: str) -> None:
        del self._idle[digest]
        self._opened.pop(digest, None)
        (self._folder / digest).unlink(missing_ok=True)
