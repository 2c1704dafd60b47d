"""How many of the machine's cores have nothing to do."""

from __future__ import annotations

import math
import time
from pathlib import Path

_REFRESH_SECONDS = 0.05  # the kernel counts in steps of 10 ms


class IdleCores:
    """The mean number of idle cores since this object was created."""

    def __init__(self) -> None:
        self._began = time.monotonic()
        self._idle_before = _read_idle_seconds()
        self._read_at = self._began
        self._cores = math.inf

    def read(self) -> float:
        """Return that number; infinity if it is too early to tell, or the system does not report it."""
        now = time.monotonic()
        if self._idle_before and now - self._read_at > _REFRESH_SECONDS:
            self._read_at = now
            self._cores = (_read_idle_seconds() - self._idle_before) / (now - self._began)
        return self._cores


def _read_idle_seconds() -> float:
    try:
        return float(Path("/proc/uptime").read_bytes().split()[1])
    except OSError, ValueError, IndexError:
        return 0.0
