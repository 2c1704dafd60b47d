"""The scripts that still run when their job has ended: which of them a local run waits for.  PURE"""

from __future__ import annotations

from collections.abc import Collection

from ..base.text.formatting import names_text

_QUIET_SECONDS = 4.0  # most scripts exit sooner
_LATE_SECONDS = 20.0  # for a script that is still busy with a task that the job did without
_SITE_SECONDS = 60.0


class AfterJob:
    """The time after a job's end. began: seconds of any clock."""

    def __init__(self, began: float) -> None:
        self._began = began
        self._progressed = began
        self._running = 0
        self._has_announced = False
        self._has_cautioned = False

    def is_overdue(self, running: Collection[str], finishing: Collection[str], now: float) -> bool:
        """Return whether to stop the running scripts. finishing: those of them that run the code after their loop."""
        if finishing or len(running) != self._running:  # the others may have been waiting for a turn
            self._progressed = now
        self._running = len(running)
        return now - self._progressed > _LATE_SECONDS

    def announce(self, finishing: Collection[str], now: float) -> str:
        """Return a line about the wait if one is due, else ""."""
        if not finishing:
            return ""
        sites = names_text(sorted(finishing))
        if not self._has_announced and now - self._began > _QUIET_SECONDS:
            self._has_announced = True
            return f"waiting for the code after the loop at {sites}; Ctrl-C stops it and keeps the job's result"
        if not self._has_cautioned and now - self._began > _SITE_SECONDS:
            self._has_cautioned = True
            return f"still waiting for {sites}; a real site stops a script one minute after the job's end"
        return ""
