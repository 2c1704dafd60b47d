"""Resumable download of a file from a server's volume. The target appears only once it is complete and verified."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing
from pathlib import Path
from typing import BinaryIO

from ...api.backoff import backoff_seconds
from ...server.read_file import SIZE_BYTES
from ..errors import ClusterError, StreamCut, Unreachable

Read = Callable[[int], AsyncGenerator[bytes]]  # takes an offset; yields the file's size in 8 bytes, then its content
Tell = Callable[[int, int], None]  # takes the bytes received and the total

_TRIES = 6  # consecutive attempts without progress
_PAUSE_SECONDS = 0.5  # before the second attempt; doubles with each


def part_of(target: Path, digest: str) -> Path:
    """Return the path of a partial download. It contains the digest, so that only the same file is resumed."""
    return target.with_name(f".{target.name}.{digest[:16]}.part")


async def fetch(read: Read, part: Path, tell: Tell, pause_seconds: float = _PAUSE_SECONDS) -> int:
    """Download the rest of `part` and return the file's size.

    Raises ClusterError after six consecutive attempts without a new byte, and OSError.
    """
    fruitless = 0
    while True:
        before = part.stat().st_size if part.exists() else 0
        try:
            return await _once(read, part, before, tell)
        except (StreamCut, Unreachable) as e:
            gained = part.exists() and part.stat().st_size > before
            fruitless = 0 if gained else fruitless + 1
            if fruitless >= _TRIES:
                raise ClusterError(
                    f"no data in {fruitless} consecutive attempts ({e}); "
                    f"run the command again to resume at {before} bytes"
                ) from e
            if not gained:
                await asyncio.sleep(backoff_seconds(fruitless - 1, pause_seconds, longest=60))


async def _once(read: Read, part: Path, offset: int, tell: Tell) -> int:
    with part.open("ab") as file:
        async with aclosing(read(offset)) as stream:
            size = await _copy(stream, file, part, tell)
        file.flush()
        os.fsync(file.fileno())
    return size


async def _copy(stream: AsyncIterator[bytes], file: BinaryIO, part: Path, tell: Tell) -> int:
    """Append the rest of the streamed file to `file` and return its size. Raises StreamCut if the stream ends early."""
    head, size, there = b"", -1, file.tell()
    async for data in stream:
        if size < 0:
            head += data
            if len(head) < SIZE_BYTES:
                continue
            size, data = int.from_bytes(head[:SIZE_BYTES], "big"), head[SIZE_BYTES:]
            if there > size:
                raise ClusterError(
                    f"{part}: has {there} bytes, but the file on the volume only {size}; delete it and retry"
                )
        file.write(data)
        there += len(data)
        tell(there, size)
        if there >= size:
            return size
    raise StreamCut(f"received {there} bytes")


def settle(part: Path, target: Path, digest: str) -> None:
    """Rename a complete download to its target. Raises ClusterError and deletes it if the digest does not match."""
    from ...transport.objects.tensor_file import file_digest  # loads numpy, which other commands do not need

    found = file_digest(part)
    if digest and found != digest:
        part.unlink()
        raise ClusterError(f"{target}: the download has digest {found}, the job's status {digest}; try again")
    part.replace(target)
