"""Timestamped events that measured scripts report through a named pipe.

A script writes `<seconds> <event> <site> <round> <value>` in one write, which is atomic below PIPE_BUF
bytes. The seconds are the script's own reading of CLOCK_MONOTONIC, which all processes of a machine share.
Through a second pipe, the benchmark tells a waiting script to continue, with one byte.
"""

from __future__ import annotations

import contextlib
import os
import select
import subprocess
import time
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from itertools import pairwise, takewhile
from pathlib import Path

from processes import MeasureError, tail

VARIABLE = "BENCH_MARKS"  # environment variable with the path of the events' pipe
GO_VARIABLE = "BENCH_GO"  # environment variable with the path of the pipe for permissions to continue


@dataclass(frozen=True)
class Mark:
    """An event of a site in a round, at `seconds` of CLOCK_MONOTONIC. The framework numbers the rounds.

    value: an optional value of the event, in its own unit.
    """

    seconds: float
    event: str
    site: str
    round: int
    value: float = 0.0


@dataclass
class Marks:
    """The events reported so far by the scripts of one run. go: the pipe for permissions to continue."""

    path: Path
    fd: int
    go: Path
    go_fd: int
    seen: list[Mark] = field(default_factory=list)
    counts: Counter[tuple[str, int]] = field(default_factory=Counter)  # by event and round
    rest: bytes = b""

    def until(self, done: Callable[[Marks], bool], process: subprocess.Popen[bytes], log: Path, seconds: float) -> None:
        """Read events until `done`. Raises MeasureError if `process` exits first, or after `seconds`."""
        end = time.monotonic() + seconds
        while not done(self):
            has_exited = process.poll() is not None  # first, so that its last events are read
            if select.select([self.fd], [], [], 0 if has_exited else 0.2)[0]:
                self._take(os.read(self.fd, 1 << 16))
            elif has_exited:
                raise MeasureError(f"the job exited after {len(self.seen)} events:\n{tail(log)}")
            elif time.monotonic() > end:
                raise MeasureError(f"timeout after {seconds:.0f} s and {len(self.seen)} events:\n{tail(log)}")

    def let_go(self, scripts: int = 1) -> None:
        """Let waiting scripts continue."""
        os.write(self.go_fd, b"." * scripts)

    def of(self, event: str) -> list[Mark]:
        """Return the marks of one event, oldest first."""
        return sorted((m for m in self.seen if m.event == event), key=lambda m: m.seconds)

    def at(self, event: str) -> dict[tuple[str, int], Mark]:
        """Return the first mark of an event for each site and round."""
        return {(m.site, m.round): m for m in reversed(self.of(event))}

    def intervals(self, event: str = "received") -> list[float]:
        """Return the seconds from an event to the same event of the next round, for all sites."""
        at = self.at(event)
        return [at[site, t + 1].seconds - m.seconds for (site, t), m in sorted(at.items()) if (site, t + 1) in at]

    def round_seconds(self, sites: int) -> list[float]:
        """Return the seconds from when all sites have the model of a round until all have the next."""
        last = {mark.round: mark.seconds for mark in self.of("received")}
        whole = takewhile(lambda number: self.counts["received", number] == sites, sorted(last))
        return [last[later] - last[earlier] for earlier, later in pairwise(whole)]

    def between(self, begin: str, end: str) -> list[float]:
        """Return the seconds between two events of the same site and round."""
        ends = self.at(end)
        return [ends[key].seconds - m.seconds for key, m in sorted(self.at(begin).items()) if key in ends]

    def _take(self, data: bytes) -> None:
        *lines, self.rest = (self.rest + data).split(b"\n")
        for line in lines:
            seconds, event, site, number, *value = line.decode().split()
            self.seen.append(Mark(float(seconds), event, site, int(number), float(value[0]) if value else 0.0))
            self.counts[event, int(number)] += 1


@contextlib.contextmanager
def marks(folder: Path) -> Iterator[Marks]:
    """Create the pipes in `folder`."""
    with contextlib.ExitStack() as stack:
        fds = []
        for path in (folder / "marks", folder / "go"):
            os.mkfifo(path)
            # Open for reading and writing: otherwise reads hit the end of file while no script has the pipe open.
            fds.append(os.open(path, os.O_RDWR))
            stack.callback(os.close, fds[-1])
        yield Marks(folder / "marks", fds[0], folder / "go", fds[1])
