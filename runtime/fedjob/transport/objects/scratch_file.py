"""Scratch space on disk, for `tensors.scratch`."""

from __future__ import annotations

import tempfile
import weakref
from collections.abc import Callable
from functools import partial
from pathlib import Path

from ...base.files import make_folder, read_at, write_at
from ...tensors.dtypes import Bytes


class ScratchFile:
    """A file without a name, so that a killed process leaves nothing. attempt: runs each write, and may repeat it."""

    def __init__(self, folder: Path, attempt: Callable[[Callable[[], None]], None] = lambda write: write()) -> None:
        make_folder(folder)
        self._file = tempfile.TemporaryFile(dir=folder)  # noqa: SIM115 - closed when its tree is dropped
        weakref.finalize(self, self._file.close)
        self._attempt, self._size = attempt, 0

    def append(self, data: Bytes) -> None:
        """See `scratch.Space.append`."""
        self._attempt(partial(write_at, self._file.fileno(), data, self._size))
        self._size += len(data)

    def read(self, offset: int, size: int) -> bytes:
        """See `scratch.Space.read`."""
        return read_at(self._file.fileno(), size, offset)
