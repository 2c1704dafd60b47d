"""This process's cgroups, and the cores that they allow. Every run imports this module, so it avoids psutil."""

from __future__ import annotations

import contextlib
import math
import os
from collections.abc import Iterator
from pathlib import Path

_CGROUPS = Path("/sys/fs/cgroup")


def cores() -> int:
    """Return the number of cores that this process may use."""
    found = [len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1]
    for folder in find_folders("cpu"):
        for names in (("cpu.max",), ("cpu.cfs_quota_us", "cpu.cfs_period_us")):
            with contextlib.suppress(OSError, ValueError):  # no limit
                quota, period = (int(word) for name in names for word in (folder / name).read_bytes().split())
                found += [math.ceil(quota / period)] if quota > 0 else []
    return min(found)


def find_folders(controller: str) -> Iterator[Path]:
    """Yield the folders of this process's cgroup and its ancestors, each of which may have a limit."""
    with contextlib.suppress(OSError):
        for line in os.fsdecode(Path("/proc/self/cgroup").read_bytes()).splitlines():
            _, controllers, path = line.split(":", 2)
            if not controllers or controller in controllers.split(","):
                own = Path(path.lstrip("/"))
                yield from (_CGROUPS / controllers / each for each in (own, *own.parents))
