"""Folders that scripts have written to. A script has the service's user ID, so nothing here follows its links."""

from __future__ import annotations

import asyncio
import errno
import os
import stat
from pathlib import Path

_KIB = 1024


def make_below(top: Path, relative: str) -> Path:
    """Create a folder below `top` and return it. Raises OSError, also if a part of the path is a link."""
    descriptor = os.open(top, os.O_RDONLY | os.O_DIRECTORY)
    try:
        for name in filter(None, relative.split("/")):
            if name in (".", ".."):
                raise OSError(errno.EINVAL, f"{relative} leaves its folder")
            try:
                os.mkdir(name, dir_fd=descriptor)
                os.fsync(descriptor)
            except FileExistsError:
                pass
            inner = os.open(name, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=descriptor)
            os.close(descriptor)
            descriptor = inner
    finally:
        os.close(descriptor)
    return top / relative


def read_end(path: Path, size_bytes: int) -> bytes:
    """Return the last bytes of a regular file; none if it is missing, a link or a pipe."""
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
    except OSError:
        return b""
    try:
        found = os.fstat(descriptor)
        return (
            os.pread(descriptor, size_bytes, max(found.st_size - size_bytes, 0)) if stat.S_ISREG(found.st_mode) else b""
        )
    finally:
        os.close(descriptor)


async def delete_tree(path: Path) -> None:
    """Delete a file or folder as far as possible. Unlike shutil, coreutils cope with any depth, and block no thread."""
    if path.is_dir() and not path.is_symlink():
        await _run("chmod", "-R", "u+rwX", "--", path)
    if os.path.lexists(path):
        await _run("rm", "-rf", "--one-file-system", "--", path)


async def measure_bytes(*paths: Path) -> int:
    """Return the disk space that files and folders take."""
    lines = (await _run("du", "-skx", "--", *paths)).splitlines()
    return _KIB * sum(int(size) for line in lines if (size := line.partition(b"\t")[0]).isdigit())


async def _run(*words: str | Path) -> bytes:
    process = await asyncio.create_subprocess_exec(
        *words, stdin=asyncio.subprocess.DEVNULL, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.DEVNULL
    )
    return (await process.communicate())[0]
