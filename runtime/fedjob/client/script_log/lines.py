"""The newest lines of a script's output, as a terminal would leave them. One thread adds, another takes."""

from __future__ import annotations

import re
import threading
from collections import deque
from dataclasses import dataclass
from typing import NamedTuple

from ...api.limits import SCRIPT_LOG_LINE, SCRIPT_LOG_WAITING

_RAW_BYTES = 2 * SCRIPT_LOG_LINE.value  # of a line, with its colours
_UP_AND_DOWN = re.compile(rb"\x1b\[1?A\n+")  # of nested progress bars, which so stay on their row
_FIRST_SECONDS, _AGAIN_SECONDS = 1.0, 10.0  # until a line without an end is taken


class RawLine(NamedTuple):
    """A line as it was written. at: monotonic seconds. whole: whether nothing is missing at its end."""

    at: float
    data: bytes
    whole: bool


@dataclass
class _Open:
    """A line without an end, such as a progress bar. at: of its last change. due: when to take it. taken: what was."""

    data: bytes = b""
    at: float = 0.0
    due: float = 0.0
    taken: bytes = b""


class Lines:
    """Lines that wait to be sent. Its memory is bounded, and adding never waits for the network."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._waiting = deque[tuple[float, bytes]](maxlen=SCRIPT_LOG_WAITING.value)
        self._count = 0  # of the lines that were added, whether they still wait or not
        self._open: dict[int, _Open] = {}

    def add(self, stream: int, data: bytes, now: float) -> None:
        """Add output of a stream, which may begin and end within a line."""
        with self._lock:
            own = self._open.setdefault(stream, _Open())
            *ended, rest = _UP_AND_DOWN.sub(b"\r", own.data + data).replace(b"\b", b"\r").split(b"\n")
            if ended or not own.data:
                if ended and own.taken and _visible(ended[0]) == own.taken:
                    del ended[0]
                own.due, own.taken = now + _FIRST_SECONDS, b""
            self._count += len(ended)
            self._waiting.extend((now, _visible(line)) for line in ended[-SCRIPT_LOG_WAITING.value :])
            own.data, own.at = _visible(rest) + b"\r" * rest.endswith(b"\r"), now

    def take(self, now: float, *, last: bool = False) -> tuple[list[RawLine], int]:
        """Return the waiting lines, oldest first, and how many were dropped before them. last: no more will come."""
        with self._lock:
            found = [RawLine(at, data, len(data) < _RAW_BYTES) for at, data in self._waiting]
            dropped, self._count = self._count - len(found), 0
            self._waiting.clear()
            for own in self._open.values():
                if (data := _visible(own.data)) != own.taken and (last or now >= own.due):
                    found.append(RawLine(own.at, data, False))
                    own.due, own.taken = now + _AGAIN_SECONDS, data
        return sorted(found, key=lambda line: line.at), dropped


def _visible(line: bytes) -> bytes:
    """Return the start of what was written after the last carriage return."""
    return line.rstrip(b"\r").rpartition(b"\r")[2][:_RAW_BYTES]
