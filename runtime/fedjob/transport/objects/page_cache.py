"""The kernel's cache of files: filling it before the first round, and reading from it without waiting.

Both need Linux. Elsewhere, nothing is prepared, and nothing is found in the cache.
"""

from __future__ import annotations

import contextlib
import os
import sys
import threading
from collections.abc import Sequence
from pathlib import Path

from .chunks import CHUNK_BYTES

_LEAST_BYTES = 64 << 20  # a smaller file gets its pages in a moment
_CGROUP = Path("/sys/fs/cgroup")


def read_into(buffer: memoryview, fd: int, offset: int) -> bool:
    """Fill a buffer from a file; return False if that would wait for the disk, or fails."""
    if sys.platform == "linux" and hasattr(os, "RWF_NOWAIT"):
        with contextlib.suppress(OSError):  # also if the file system cannot tell
            return os.preadv(fd, [buffer], offset, os.RWF_NOWAIT) == len(buffer)
    return False


def prepare(recycled: Path, sizes: Sequence[int], budget: int) -> threading.Thread:
    """Create files for the first round to reuse (`files.recycle`), and return the thread that gives them their pages.

    New pages are the larger cost of a new file, above all in a virtual machine. Reading a file that is one hole gets
    them without disk space, and the kernel may take them back. It cannot harm an upload that takes the file meanwhile.
    sizes: of the files, in bytes; those beyond `budget` bytes in all are left out. Errors only end the preparation.
    """
    paths = []
    with contextlib.suppress(OSError):
        for number, size in enumerate(() if any(recycled.glob("*")) else sizes):
            if _LEAST_BYTES <= size <= budget:
                budget -= size
                recycled.mkdir(exist_ok=True)
                with (path := recycled / f"new-{number}").open("xb") as file:
                    file.truncate(size)
                paths.append(path)
    thread = threading.Thread(target=_read_unused, args=(paths,), name="page-cache", daemon=True)
    thread.start()
    return thread


def _read_unused(paths: Sequence[Path]) -> None:
    for path in paths:
        with contextlib.suppress(OSError), path.open("rb", buffering=0) as file:
            while path.exists() and file.read(CHUNK_BYTES):
                pass


def free_bytes(cgroup: Path = _CGROUP) -> int:
    """Return the memory that nothing uses, of the machine or of this container."""
    free = os.sysconf("SC_AVPHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") if sys.platform == "linux" else 0
    try:
        limit, used = (int((cgroup / name).read_bytes()) for name in ("memory.max", "memory.current"))
    except OSError, ValueError:  # no limit
        return free
    return min(free, limit - used)
