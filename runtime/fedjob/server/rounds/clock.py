"""The time of a job's server, and a stopwatch for deadlines that stand still while the job waits for something else."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable


class Clock:
    """Real time. `fedjob.testing` has a virtual one."""

    def now(self) -> float:
        """Return seconds that only move forward."""
        return time.monotonic()

    def wait(self, changed: threading.Condition, seconds: float) -> None:
        """Wait until `changed` is notified, at most `seconds`. The caller holds its lock."""
        changed.wait(seconds)


class Stopwatch:
    """Counts seconds while it runs. running: whether it does from the beginning. now: as `Clock.now`."""

    def __init__(self, *, running: bool, now: Callable[[], float]) -> None:
        self._now = now
        self._before = 0.0
        self._since = now() if running else None

    @property
    def seconds(self) -> float:
        """Seconds counted so far."""
        return self._before + (self._now() - self._since if self._since is not None else 0.0)

    def add(self, seconds: float) -> None:
        """Add seconds from before."""
        self._before += seconds

    def run(self, *, on: bool) -> None:
        """Start or stop counting."""
        if on != (self._since is not None):
            self._before, self._since = self.seconds, self._now() if on else None
