"""Conditions of a job: problems that its status shows while they last. Set and cleared from any thread."""

from __future__ import annotations

import logging
import threading
from pathlib import Path

from .records import Condition

log = logging.getLogger(__name__)
DISK_FULL = "DiskFull"
ROUND_OVERDUE = "RoundOverdue"
CERTIFICATE_EXPIRED = "CertificateExpired"


class Conditions:
    """At most one condition of each type."""

    def __init__(self) -> None:
        self._lock = threading.RLock()
        self._now: dict[str, Condition] = {}
        self._without_room: dict[str, str] = {}  # the last error of each

    def set(self, condition: Condition) -> None:
        """Set a condition, until `clear` of its type."""
        with self._lock:
            if self._now.get(condition.type) != condition:
                self._now[condition.type] = condition
                log.warning("condition %s", condition.text, extra={"condition": condition.type})

    def clear(self, kind: str) -> None:
        """Clear the condition of this type, if there is one."""
        with self._lock:
            if self._now.pop(kind, None):
                log.info("condition %s cleared", kind, extra={"condition": kind})

    def now(self) -> tuple[Condition, ...]:
        """Return the current conditions, sorted by type."""
        with self._lock:
            return tuple(condition for _, condition in sorted(self._now.items()))

    def no_room(self, who: str, error: OSError, folder: Path) -> None:
        """Set DiskFull: there is no space for the data of `who`, a site or the server."""
        with self._lock:
            self._without_room[who] = f"{error.filename or folder}: {error.strerror}"
            waiting = sorted(self._without_room)
            why = self._without_room[waiting[0]]  # not the latest: it would change with every site's retry
            self.set(Condition(DISK_FULL, "NoSpace", f"{why}; waiting for space: {', '.join(waiting)}"))

    def has_room(self, *who: str) -> None:
        """Clear DiskFull for these sites or the server, which have space now or need none."""
        with self._lock:
            if self._without_room:
                self._without_room = {name: why for name, why in self._without_room.items() if name not in who}
                if not self._without_room:
                    self.clear(DISK_FULL)
