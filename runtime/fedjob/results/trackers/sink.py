"""What each tracker's writer does, and the lock of those that write files."""

from __future__ import annotations

import fcntl
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import BinaryIO, Protocol

from .description import Description
from .marks import Mark, Stream
from .points import Point

WAITING = "another process writes this run to"
ReportWait = Callable[[str], None]  # takes why a sink waits for its server, and "" when the wait is over


class Sink(Protocol):
    """A job's runs in one tracker. After any error it is closed, and a new one goes on from the tracker's marks."""

    where: str  # an address or a command that shows the runs

    def spell(self, name: str) -> str:
        """Return a metric's name as the tracker accepts it."""

    def mark(self, run: str, stream: Stream) -> Mark:
        """Return how much the tracker had when the sink was opened."""

    def write(self, run: str, stream: Stream, points: Sequence[Point], mark: Mark) -> None:
        """Add points, which end at `mark`."""

    def describe(self, description: Description) -> None:
        """Store parameters and state. After a final state, only `close` follows."""

    def close(self) -> None:
        """Release what the sink holds."""


class Busy(Exception):  # noqa: N818 - what was found
    """Another process writes this job's files."""


class Emptied(Exception):  # noqa: N818 - what was found
    """The sink cannot add to the job's runs, and has removed them so that they are written again."""


def locked(path: Path) -> BinaryIO:
    """Return an open file that holds a lock. Raises Busy and OSError."""
    file = path.open("ab")
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        file.close()
        raise Busy(f"{WAITING} {path.parent}") from None
    except OSError:  # a mounted bucket has no locks
        pass
    return file
