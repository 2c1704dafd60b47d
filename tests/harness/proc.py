"""Readers of /proc and cgroups.

A process, thread, descriptor or cgroup may vanish between any two reads, and other users' processes are unreadable.
Both count as absent: the result is empty or zero. A test that measures a process must check that it still runs.
"""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Iterator
from pathlib import Path

_EXEC_SECONDS = 5.0
# Fields of /proc/PID/stat, counted from the one after the program's name.
_STATE, _USER_TICKS, _SYSTEM_TICKS, _THREADS, _START_TICKS, _VIRTUAL_BYTES, _CODE_ADDRESS = 0, 11, 12, 17, 19, 20, 23


def pids() -> list[int]:
    """Return the IDs of all processes."""
    return [int(name) for name in _names("/proc") if name.isdigit()]


def children(pid: int) -> list[int]:
    """Return the children of a process's main thread."""
    return [int(child) for child in _read(f"/proc/{pid}/task/{pid}/children").split()]


def cgroup_members(root: Path, below: str = "") -> Iterator[int]:
    """Yield the PIDs in a tree of cgroups. below: only in cgroups of this name and their children."""
    for folder, _, _ in os.walk(root):  # unlike rglob, it passes over folders that vanish meanwhile
        if not below or below in Path(folder).parts:
            yield from map(int, _read(f"{folder}/cgroup.procs").split())


def command(pid: int) -> list[str]:
    """Return the program and the arguments of a process."""
    return _strings(pid, "cmdline")


def environment(pid: int) -> dict[str, str]:
    """Return the environment with which a process started."""
    return dict(variable.partition("=")[::2] for variable in _strings(pid, "environ"))


def marked(variable: str, value: str) -> Iterator[tuple[int, list[str], dict[str, str]]]:
    """Yield the ID, command and environment of each running process that has this environment variable."""
    for pid in pids():
        variables = environment(pid)
        if variables.get(variable) == value and (words := command(pid)):
            yield pid, words, variables


def is_python(pid: int) -> bool:
    """Return whether the command of a process mentions Python."""
    return any("python" in word for word in command(pid))


def birth(pid: int) -> str:
    """Return when a process started, in clock ticks since boot; "" if it has exited or is a zombie."""
    fields = _stat(pid)
    # A killed process is a zombie while its other threads still end. Only after them does it release its ports.
    if not fields or (fields[_STATE] in "ZX" and int(fields[_THREADS]) <= 1):
        return ""
    return fields[_START_TICKS]


def cpu_seconds(pid: int) -> float:
    """Return the CPU time of a process so far, user and system."""
    fields = _stat(pid)
    return (int(fields[_USER_TICKS]) + int(fields[_SYSTEM_TICKS])) / os.sysconf("SC_CLK_TCK") if fields else 0.0


def memory_bytes(pid: int, field: str) -> int:
    """Return the memory of a process. field: "VmRSS" (resident), "VmHWM" (its peak) or "RssAnon" (anonymous)."""
    return _number(f"/proc/{pid}/status", field) * 1024


def bytes_read(pid: int) -> int:
    """Return how many bytes a process has read, from the page cache too."""
    return _number(f"/proc/{pid}/io", "rchar")


def descriptors(pid: int) -> list[str]:
    """Return what each descriptor of a process refers to: a path, or a text such as "socket:[7]"."""
    found = []
    for name in _names(f"/proc/{pid}/fd"):
        with contextlib.suppress(OSError):
            found.append(str(Path(f"/proc/{pid}/fd/{name}").readlink()))
    return found


def open_files(below: Path) -> list[str]:
    """Return this process's open files at or below a path, deleted ones too.

    A count of all descriptors would change whenever the garbage of an earlier test is collected.
    """
    below = below.resolve()
    paths = (target.removesuffix(" (deleted)") for target in descriptors(os.getpid()))
    return [path for path in paths if Path(path).is_relative_to(below)]


def mount_points(below: Path) -> list[str]:
    """Return the mount points below a folder, oldest first."""
    points = (line.split()[4] for line in _read("/proc/self/mountinfo").splitlines())
    return [point for point in points if point.startswith(f"{below}/")]


def _strings(pid: int, name: str) -> list[str]:
    """Read cmdline or environ. The kernel fills them in late in exec, after the parent's Popen has returned."""
    path, deadline = f"/proc/{pid}/{name}", time.monotonic() + _EXEC_SECONDS
    if not (text := _read(path)):
        while _is_in_exec(pid) and time.monotonic() < deadline:
            time.sleep(0.001)
        text = _read(path)
    return text.removesuffix("\0").split("\0") if text else []


def _is_in_exec(pid: int) -> bool:
    """Return whether a process has memory but no program yet. Kernel threads and zombies have neither."""
    fields = _stat(pid)
    return bool(fields) and fields[_VIRTUAL_BYTES] != "0" and fields[_CODE_ADDRESS] == "0"


def _stat(pid: int) -> list[str]:
    return _read(f"/proc/{pid}/stat").rpartition(")")[2].split()


def _number(path: str, field: str) -> int:
    return next((int(line.split()[1]) for line in _read(path).splitlines() if line.startswith(f"{field}:")), 0)


def _names(folder: str) -> list[str]:
    try:
        return [path.name for path in Path(folder).iterdir()]
    except OSError:
        return []


def _read(path: str) -> str:
    try:
        return os.fsdecode(Path(path).read_bytes())
    except OSError:
        return ""
