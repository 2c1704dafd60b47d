"""Processes of a job, found through /proc."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path

from harness import proc
from harness.patience import SCALE

MARK = "CHAOS_OF_FEDJOB"  # environment variable that identifies the processes of a job


class TooLate(AssertionError):  # noqa: N818 - a verdict, not a fault
    """A condition did not become true in time."""


class CannotHere(Exception):  # noqa: N818 - a fact about this machine
    """This machine does not support an operation."""


async def until[T](
    condition: Callable[[], T], seconds: float, what: str, pause: float = 0.02, *, scaled: bool = True
) -> T:
    """Wait until `condition` returns a true value, and return it. Raises TooLate after `seconds`."""
    seconds *= SCALE if scaled else 1
    deadline = time.monotonic() + seconds
    while not (value := condition()):
        if time.monotonic() > deadline:
            raise TooLate(f"timed out after {seconds:g} s waiting until {what}")
        await asyncio.sleep(pause)
    return value


def find(mark: str) -> dict[int, str]:
    """Return the running processes of a job: process ID -> "runner", "server", the site's name, or "other"."""
    return {pid: _role(variables, " ".join(words)) for pid, words, variables in proc.marked(MARK, mark)}


def _role(variables: dict[str, str], command: str) -> str:
    if "/fedjob/local/subreaper.py" in command:
        return "other"  # a wrapper with the script's environment
    if config := variables.get("FEDJOB_CONFIG"):
        return Path(config).stem
    if "fedjob.server" in command:
        return "server"
    return "runner" if "fedjob.cli.main" in command else "other"


def send(pids: Iterable[int], number: signal.Signals) -> None:
    """Send a signal to all processes that still run."""
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


@dataclass(frozen=True)
class Usage:
    """Resources of a process. anonymous: anonymous memory in bytes."""

    pid: int
    files: int
    sockets: int
    anonymous: int


def usage(pid: int) -> Usage | None:
    """Return the current resources of a process, or None if it has exited."""
    targets = proc.descriptors(pid)
    anonymous = proc.memory_bytes(pid, "RssAnon")  # last: a process that exits loses its memory before its files
    sockets = sum(target.startswith("socket:") for target in targets)
    return Usage(pid, len(targets) - sockets, sockets, anonymous) if anonymous else None
