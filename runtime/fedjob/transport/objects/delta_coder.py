"""Worker threads that code and decode chunks, and that decline a chunk rather than keep the link waiting."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from typing import Any, TypeVar

import numpy as np

from ...base import cgroups
from ...errors import CodecError
from ...tensors.safetensors import Layout
from . import deltas
from .chunks import CHUNK_BYTES, Chunk
from .payoff import Payoff
from .tensor_file import TensorFile

T = TypeVar("T")
_MOST_WORKERS = 4  # each holds a few chunks
_NEWEST_WEIGHT = 0.1  # in the moving average of a chunk's duration


class DeltaCoder:
    """Codes and decodes chunks in the background. Any thread may call it."""

    def __init__(self) -> None:
        self._workers = min(cgroups.cores(), _MOST_WORKERS)
        self._pool = ThreadPoolExecutor(self._workers, "fedjob-deltas")
        self._lock = threading.Lock()
        self._unfinished = 0
        self._chunk_seconds = _time_sample()  # on the clock, so it rises on a busy machine

    def seconds_for(self, chunks: int) -> float:
        """Return how long the workers take for a number of chunks."""
        return chunks * self._chunk_seconds / self._workers

    @property
    def backlog_seconds(self) -> float:
        """How long a further chunk would wait for a worker."""
        return self.seconds_for(max(self._unfinished + 1 - self._workers, 0))

    def takes(self, payoff: Payoff, wait_seconds: float, *, is_shared: bool = False) -> bool:
        """Return whether to code the next chunk: if that has paid lately, and can begin within `wait_seconds`.

        is_shared: the payoff is that of all sites, so the impatience of one must not count against it.
        """
        with self._lock:
            if payoff.skips_chunk():
                return False
            if self.backlog_seconds <= wait_seconds:
                return True
            if not is_shared:
                payoff.count(CHUNK_BYTES, CHUNK_BYTES)
            return False

    def encode(self, piece: Chunk, layout: Layout, base: TensorFile | None, payoff: Payoff) -> Chunk:
        """Return a chunk of a file with this layout as a delta; the chunk itself unless that is possible and smaller."""
        size = len(piece.data)
        runs = deltas.match_runs(layout, base.layout if base else None, piece.offset, piece.offset + size)
        try:
            coded = deltas.encode(piece.data, runs, partial(_read_base, base))
        except CodecError:
            coded = None
        if coded is not None and len(coded) < size:
            piece = replace(piece, data=coded, is_delta=True)
        with self._lock:
            payoff.count(size, len(piece.data))
        return piece

    def decode(self, piece: Chunk, file_size: int, base: TensorFile | None) -> Chunk:
        """Return the plain chunk for a delta, with its digest still unverified. Raises CodecError."""
        length = min(file_size - piece.offset, CHUNK_BYTES)
        data = deltas.decode(piece.data, length, partial(_read_base, base))
        return Chunk(piece.part, piece.offset, piece.digest, data, saved_bytes=max(length - len(piece.data), 0))

    def submit(self, work: Callable[[], T]) -> Future[T]:
        """Run the coding or decoding of one chunk on a worker."""
        future = self._pool.submit(self._run_timed, work)
        with self._lock:
            self._unfinished += 1
        future.add_done_callback(self._count_finished)
        return future

    def _run_timed(self, work: Callable[[], T]) -> T:
        began = time.monotonic()
        result = work()
        with self._lock:
            self._chunk_seconds += _NEWEST_WEIGHT * (time.monotonic() - began - self._chunk_seconds)
        return result

    def _count_finished(self, _future: Future[Any]) -> None:
        with self._lock:
            self._unfinished -= 1


def _read_base(base: TensorFile | None, offset: int, size: int) -> bytes:
    try:
        return base.bytes_at(offset, size) if base else b""
    except OSError as e:
        raise CodecError(f"cannot read the base of a delta: {e.strerror}") from e


def _time_sample() -> float:
    """Return the CPU seconds for coding a chunk, so that a slow machine does not accept a whole window at first."""
    numbers = np.random.default_rng(0).integers(0, 16, CHUNK_BYTES // 2, np.uint16)
    began = time.thread_time()
    deltas.encode(numbers.tobytes(), [deltas.Run(CHUNK_BYTES, 2, 0)], lambda _, size: bytes(size))
    return time.thread_time() - began
