"""The memory that this machine or container has, and the memory and CPU time that a site's processes use."""

from __future__ import annotations

import contextlib
import time

import psutil

from ..base import cgroups

_SAMPLE_SECONDS = 0.2
_BUSY_SHARE = 0.05  # of a core
_BUSY_STATES = (psutil.STATUS_RUNNING, psutil.STATUS_DISK_SLEEP)
# Files of a limit and of its use, and the reclaimable part of that in memory.stat: cgroup v2, then v1.
_MEMORY_FILES = (
    ("memory.max", "memory.current", ("active_file", "inactive_file")),
    ("memory.limit_in_bytes", "memory.usage_in_bytes", ("total_active_file", "total_inactive_file")),
)


def available_bytes() -> int:
    """Return the memory that further processes can have without swapping."""
    found = [int(psutil.virtual_memory().available)]
    for folder in cgroups.find_folders("memory"):
        for limit, used, caches in _MEMORY_FILES:
            with contextlib.suppress(OSError, ValueError, KeyError):  # no limit
                free = int((folder / limit).read_bytes()) - int((folder / used).read_bytes())
                stat = dict(line.split() for line in (folder / "memory.stat").read_text(encoding="ascii").splitlines())
                found.append(free + sum(int(stat[name]) for name in caches))
    return max(min(found), 0)


def private_bytes(pid: int) -> int:
    """Return the memory that a process and its descendants share with no other."""
    total = 0
    for process in _family(pid):
        with contextlib.suppress(psutil.Error):
            try:
                total += process.memory_full_info().uss
            except psutil.AccessDenied:  # macOS without root; sites are not forked there, so they share little
                total += process.memory_info().rss
    return total


class Activity:
    """Tells how long a process and its descendants have not used a core."""

    def __init__(self, pid: int) -> None:
        self._pid = pid
        self._cpu_seconds: dict[psutil.Process, float] = {}
        self.reset()

    def reset(self) -> None:
        """Count the process as busy until now."""
        self._busy_at = self._checked_at = time.monotonic()

    def idle_seconds(self) -> float:
        """Return the seconds since the last call that found the processes busy."""
        now = time.monotonic()
        if now - self._checked_at < _SAMPLE_SECONDS:
            return 0.0
        least = _BUSY_SHARE * (now - self._checked_at)
        # The search for descendants reads the whole process table, so the known ones come first.
        known = list(self._cpu_seconds) or _family(self._pid, with_descendants=False)
        if self._works(known, least) or self._works(_family(self._pid), least):
            self._busy_at = now
        self._checked_at = now
        return now - self._busy_at

    def _works(self, processes: list[psutil.Process], least_seconds: float) -> bool:
        before, self._cpu_seconds, runs = self._cpu_seconds, {}, False
        for process in processes:
            with contextlib.suppress(psutil.Error), process.oneshot():
                self._cpu_seconds[process] = sum(process.cpu_times()[:4])  # with that of children which have ended
                runs |= process.status() in _BUSY_STATES
        return runs or sum(used - before.get(each, 0.0) for each, used in self._cpu_seconds.items()) > least_seconds


def _family(pid: int, *, with_descendants: bool = True) -> list[psutil.Process]:
    try:
        process = psutil.Process(pid)
        return [process, *process.children(recursive=True)] if with_descendants else [process]
    except psutil.Error:
        return []
