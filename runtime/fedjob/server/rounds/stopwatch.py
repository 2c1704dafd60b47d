"""The stopwatch of a site: how it has spent the time from one accepted result to the next.  PURE

These laps need no round, so they also hold for sites that take turns, sit out rounds, or train across several. The
server sees only messages. It discards a lap whose messages do not tell when the script trained.
"""

from __future__ import annotations

from dataclasses import dataclass

from ...api.limits import INLINE_BYTES

_REPEATED_DOWNLOAD = 1.5  # times the size of a task; less may be chunks that were sent again


@dataclass
class Stopwatch:
    """One lap. Times are the caller's monotonic seconds.

    started_at: when the previous result was accepted; None if the lap includes the site's start-up or a reconnection.
    """

    started_at: float | None = None
    tasks: int = 0
    fetched_bytes: int = 0
    first_chunk_at: float = 0.0
    last_chunk_at: float = 0.0
    has_arrived: bool = False
    announced_at: float | None = None

    def note_task(self, now: float) -> None:
        """Record that the site has been assigned a task."""
        self.tasks += 1
        self.fetched_bytes = 0
        self.first_chunk_at = now
        self.last_chunk_at = now

    def note_download(self, now: float, size_bytes: int) -> None:
        """Record that a part of the task has been sent. size_bytes: before any compression."""
        if not self.fetched_bytes:
            self.first_chunk_at = now
        self.fetched_bytes += size_bytes
        self.last_chunk_at = now
        self.has_arrived = False

    def note_arrival(self, now: float) -> None:
        """Record the site's confirmation of its download, which a quick announcement may have overtaken."""
        if self.fetched_bytes:
            self.last_chunk_at = now if self.announced_at is None else self.announced_at
            self.has_arrived = True

    def note_announcement(self, now: float) -> None:
        """Record that the site has its result. It announces that again when it resumes an upload."""
        if self.announced_at is None:
            self.announced_at = now

    def read(self, now: float, task_bytes: int) -> dict[str, float]:
        """Return the seconds of each activity until the result is accepted `now`; nothing if they are unknown."""
        if self.started_at is None or self.announced_at is None:
            return {}
        if self.tasks != 1:  # the script may have trained for a task that it has missed
            return {}
        if self.fetched_bytes > _REPEATED_DOWNLOAD * task_bytes:  # it may have trained between two downloads
            return {}
        if self.fetched_bytes > INLINE_BYTES.value and not self.has_arrived:  # its confirmation may be lost
            return {}
        seconds = {
            "download": self.last_chunk_at - self.first_chunk_at,
            "train": self.announced_at - self.last_chunk_at,
            "upload": now - self.announced_at,
            "idle": self.first_chunk_at - self.started_at,
        }
        if min(seconds.values()) < 0:
            return {}
        return {activity: round(each, 4) for activity, each in seconds.items()}
