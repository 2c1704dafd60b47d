"""Logged values and warnings of a process, until the server has them on disk.  PURE

Values are numbered from 0 in each process. Every control stream sends those without an acknowledgement again, and
the server skips the numbers that it has.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass
from itertools import islice

from ...api.limits import NAME, UNSENT_VALUES
from ...transport.wire import wire_pb2 as wire

_Value = tuple[str, float, int, int, float]  # the fields of a wire.Value, in a fraction of its memory
_BATCH = 400  # with the longest keys, a message still passes an aggregator


@dataclass
class Sent:
    """How many values and warnings of the process a control stream has passed, and whether its defect."""

    values: int = 0
    warnings: int = 0
    defect: bool = False


class Backlog:
    """What the server has not acknowledged. process: ID of this process. values: number of all that were logged."""

    def __init__(self, process: str) -> None:
        self._process = process
        self._waiting: deque[_Value] = deque(maxlen=UNSENT_VALUES.value)
        self._warnings: list[wire.SiteWarning] = []
        self._warned = 0  # acknowledged
        self._defect: wire.SiteDefect | None = None
        self.values = self.dropped = 0

    @property
    def unsent(self) -> tuple[int, int]:
        """Number of values, and of warnings, that wait for an acknowledgement."""
        return len(self._waiting), len(self._warnings) - self._warned

    @property
    def _first(self) -> int:
        return self.values - len(self._waiting)

    def add(self, event: wire.Upward) -> None:
        """Add a value, warnings or a defect. If too many values wait, the oldest is dropped; the server sees the gap."""
        self._warnings += event.log.warnings
        if event.log.HasField("defect") and self._defect is None:
            self._defect = event.log.defect
        if event.HasField("value"):
            v = event.value
            self.dropped += len(self._waiting) == self._waiting.maxlen
            self._waiting.append((v.key[: NAME.value + 1], v.value, v.round, v.step, v.time))  # the server marks a cut
            self.values += 1

    def next(self, sent: Sent) -> wire.Log | None:
        """Return the next message for a control stream, and advance `sent`; None if there is nothing to send."""
        first = max(sent.values, self._first)
        new = self.values - first
        if new <= _BATCH:  # the usual case, which must not walk through all that wait
            values = list(islice(reversed(self._waiting), new))[::-1]
        else:
            values = list(islice(self._waiting, first - self._first, first - self._first + _BATCH))
        warnings = self._warnings if len(self._warnings) > max(sent.warnings, self._warned) else []
        sent.values, sent.warnings = first + len(values), len(self._warnings)
        defect = None if sent.defect else self._defect
        sent.defect = self._defect is not None
        if not values and not warnings and defect is None:
            return None
        said = [wire.Value(key=k, value=v, round=r, step=s, time=t) for k, v, r, s, t in values]
        return wire.Log(process=self._process, first=first, values=said, warnings=warnings, defect=defect)

    def acknowledge(self, values: int, warnings: int) -> None:
        """Forget what the server has on disk: so many values and warnings of this process."""
        for _ in range(min(values, self.values) - self._first):
            self._waiting.popleft()
        self._warned = max(self._warned, min(warnings, len(self._warnings)))
