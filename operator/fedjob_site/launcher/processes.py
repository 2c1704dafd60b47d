"""Processes by an identity that no later process has, and their descendants. Needs only the standard library."""

from __future__ import annotations

import contextlib
import os
import signal
from pathlib import Path

_PARENT, _START_TIME = 1, 19  # positions in /proc/PID/stat, after the command's name


def identify(pid: int) -> str:
    """Return a text that only this process has, also across restarts of the machine. Raises OSError if it is gone."""
    boot = Path("/proc/sys/kernel/random/boot_id").read_text(encoding="ascii").strip()
    return f"{pid} {_read_stat(pid)[_START_TIME]} {boot}"


def kill_identified(identity: str) -> None:
    """Kill the process with this identity and its descendants, if it still runs."""
    with contextlib.suppress(OSError, ValueError):
        pid = int(identity.partition(" ")[0])
        if identify(pid) == identity:
            kill_descendants(pid)
            os.kill(pid, signal.SIGKILL)


def kill_descendants(ancestor: int) -> None:
    """Kill the descendants of a process. Among them is the first process of a container, with which all others die."""
    children: dict[int, list[int]] = {}
    for folder in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            children.setdefault(int(_read_stat(int(folder.name))[_PARENT]), []).append(int(folder.name))
    left = children.pop(ancestor, [])
    while left:
        pid = left.pop()
        left += children.pop(pid, [])
        with contextlib.suppress(OSError):
            os.kill(pid, signal.SIGKILL)


def _read_stat(pid: int) -> list[str]:
    return Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].decode().split()
