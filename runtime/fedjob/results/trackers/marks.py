"""How much of a run a tracker has, and whether that is the start of what the run folder holds.  PURE"""

from __future__ import annotations

from collections.abc import Callable
from typing import Literal, NamedTuple

from .points import JOB, Point

Stream = Literal["rounds", "logged"]  # the points of history.jsonl, and of metrics.jsonl
STREAMS: tuple[Stream, ...] = ("rounds", "logged")


class Mark(NamedTuple):
    """The start of a stream of one run: the number of its points, and their latest time."""

    points: int = 0
    time_ms: int = 0

    def after(self, time_ms: int) -> Mark:
        """Return the mark after one more point."""
        return Mark(self.points + 1, max(self.time_ms, time_ms))

    @property
    def text(self) -> str:
        """The mark as a tracker stores it."""
        return f"{self.points} {self.time_ms}"


def read_mark(text: object) -> Mark:
    """Return the mark that a tracker has stored; the empty one if it is missing or damaged."""
    try:
        points, time_ms = map(int, str(text).split())
    except ValueError:
        return Mark()
    return Mark(points, time_ms) if points > 0 else Mark()


class Diverged(Exception):  # noqa: N818 - what was found
    """The tracker has other points under this ID: those of a copy that was resumed, or of forgotten rounds."""


class Tally:
    """Counts the points of each run's streams against what a tracker had. stored: returns its mark."""

    def __init__(self, stored: Callable[[str, Stream], Mark]) -> None:
        self._stored = stored
        self._had: dict[tuple[str, Stream], Mark] = {(JOB, "rounds"): stored(JOB, "rounds")}
        self.marks = dict.fromkeys(self._had, Mark())

    def is_new(self, stream: Stream, point: Point) -> bool:
        """Count a point; return whether the tracker lacks it. Raises Diverged."""
        key = point.run, stream
        if key not in self.marks:
            self._had[key], self.marks[key] = self._stored(*key), Mark()
        had = self._had[key]
        mark = self.marks[key] = self.marks[key].after(point.time_ms)
        if mark.points > had.points:
            return True
        if mark.time_ms > had.time_ms or (mark.points == had.points and mark != had):
            raise Diverged
        return False

    @property
    def points(self) -> int:
        """Number of all points."""
        return sum(mark.points for mark in self.marks.values())

    @property
    def behind(self) -> bool:
        """Whether the tracker has further points, as it does if the folder is an earlier copy."""
        return any(self.marks[key].points < had.points for key, had in self._had.items())
