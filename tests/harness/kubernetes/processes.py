"""Processes with a folder for their logs and records, so that a later program can find and stop them.

As a PID may be reused, each is recorded as `pid birth name`, one per line, and killed only if PID and start
time match.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import signal
import subprocess
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from harness.proc import birth

from .kube import until

STOP_SECONDS = 10.0

_OWNER, _STARTED = "owner", "processes"  # files in the folder: the process that started the others, and those
_DIE_WITH_PARENT = 1  # PR_SET_PDEATHSIG
_GOGC = "400"  # Kubernetes is written in Go: a sixth less CPU for more memory


@dataclass(frozen=True)
class Record:
    """A recorded process."""

    pid: int
    birth: str
    name: str

    def alive(self) -> bool:
        """Whether this process still runs."""
        return bool(self.birth) and birth(self.pid) == self.birth

    def kill(self) -> None:
        """Send SIGKILL, if it still runs."""
        if self.alive():
            with contextlib.suppress(OSError):
                os.kill(self.pid, signal.SIGKILL)


def _read(path: Path) -> list[Record]:
    try:
        lines = path.read_text().splitlines()
    except OSError:
        return []
    fields = [line.split(" ", 2) for line in lines]  # the last line may be incomplete
    return [Record(int(found[0]), found[1], found[2]) for found in fields if len(found) == 3]


def owner(folder: Path) -> Record | None:
    """Return the process that started those of a folder and will stop them; None if they may outlive it."""
    found = _read(folder / _OWNER)
    return found[0] if found else None


def recorded(folder: Path) -> list[Record]:
    """Return the processes of a folder, oldest first."""
    return _read(folder / _STARTED)


def kill(folder: Path) -> None:
    """Kill the recorded processes of a folder, newest first, wait until they are gone, and delete the record."""
    _kill(recorded(folder), str(folder))
    (folder / _STARTED).unlink(missing_ok=True)


def _kill(found: list[Record], whose: str) -> None:
    for record in reversed(found):
        record.kill()
    until(f"the processes of {whose} to end", lambda: not any(record.alive() for record in found), STOP_SECONDS)


@dataclass
class Processes:
    """Starts and stops the processes of a folder. enter: prefix of every command, such as nsenter into a namespace.

    lasting: the processes outlive this one; otherwise, the kernel kills them with it.
    """

    folder: Path
    enter: tuple[str, ...] = ()
    lasting: bool = False
    started: list[subprocess.Popen[bytes]] = field(default_factory=list)

    def claim(self) -> None:
        """Mark the folder as in use by this process. Call it before the first start."""
        if not self.lasting:
            (self.folder / _OWNER).write_text(f"{os.getpid()} {birth(os.getpid())} owner\n")

    def start(self, *command: str, environment: Mapping[str, str] | None = None) -> subprocess.Popen[bytes]:
        """Start a program that logs to `NAME.log` in the folder. environment: additional variables."""
        name = Path(command[0]).name
        with (self.folder / f"{name}.log").open("ab") as log:
            process = subprocess.Popen(
                [*self.enter, *command],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                start_new_session=True,
                preexec_fn=None if self.lasting else _die_with_parent,
                env={"GOGC": _GOGC, **os.environ, **(environment or {})},
            )
        self.started.append(process)
        with (self.folder / _STARTED).open("a") as records:
            records.write(f"{process.pid} {birth(process.pid)} {name}\n")
        return process

    def end(self, *names: str) -> None:
        """Kill the processes of these programs, whichever process started them. Returns when they are gone."""
        found = recorded(self.folder)
        _kill([record for record in found if record.name in names], f"{', '.join(names)} in {self.folder}")
        kept = self.folder / f"{_STARTED}.new"
        kept.write_text("".join(f"{r.pid} {r.birth} {r.name}\n" for r in found if r.name not in names))
        kept.replace(self.folder / _STARTED)
        self.forget()

    def forget(self) -> None:
        """Drop the exited processes, so that `check` ignores them."""
        self.started = [process for process in self.started if process.poll() is None]

    def check(self) -> None:
        """Check that all processes run. Raises AssertionError with the end of a process's log if it has exited."""
        for process in self.started:
            if process.poll() is not None:
                assert isinstance(process.args, list)
                name = Path(process.args[len(self.enter)]).name
                log = (self.folder / f"{name}.log").read_text(errors="replace")
                raise AssertionError(f"{name} exited with code {process.returncode}: {log[-2000:]}")

    def stop(self) -> None:
        """Send SIGTERM to the processes, newest first, and SIGKILL to those that do not exit."""
        for process in reversed(self.started):
            process.terminate()
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(STOP_SECONDS)
            if process.poll() is None:
                process.kill()
                process.wait(STOP_SECONDS)


def _die_with_parent() -> None:
    ctypes.CDLL(None).prctl(_DIE_WITH_PARENT, signal.SIGKILL)
