"""The two ways to start the script for a task: as a child process, or as a batch job of the site's service."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from ..api.config import task_environment
from ..base.files import atomic_write
from ..local import subreaper, task_directory
from . import queue_files
from .queue_files import BatchState

_GRACE_SECONDS = 5
_LOG_BYTES = 1 << 20  # that are copied at once
_STDERR = 2
_WRAPPER, _KILL = (subreaper.COMMAND, subreaper.END_NOW) if sys.platform == "linux" else ((), signal.SIGKILL)


@dataclass(frozen=True)
class Ending:
    """How a start of the script has ended. exit_code: None if the script has none. problem: what its own
    output does not say.
    """

    exit_code: int | None
    problem: str = ""


class Runner(Protocol):
    """Starts the script for one task at a time. Its output appears in that of this process."""

    @property
    def tasks(self) -> Path:
        """The folder for the folders of tasks."""

    def start(self, task: str) -> None:
        """Start the script for the task with this ID, unless an earlier process has done so."""

    def poll(self) -> Ending | None:
        """Return how the script has ended, None if it has not."""

    def stop(self) -> None:
        """End the script if it still runs, and forget it."""


class ChildRunner:
    """Runs the script on this machine, for `fedjob run --per-task`. Implements `Runner`.

    code: the folder of which each task gets a new copy; None to run in this process's working directory.
    """

    def __init__(self, tasks: Path, command: Sequence[str], code: Path | None) -> None:
        self.tasks = tasks
        self._code = code
        self._command = command
        self._process: subprocess.Popen[bytes] | None = None

    def start(self, task: str) -> None:
        """See `Runner.start`. A child never outlives this process, so each call starts one."""
        directory = task_directory.create(Path.cwd(), self._code) if self._code else None
        self._process = subprocess.Popen(
            [*_WRAPPER, *self._command],
            cwd=directory,
            env=task_environment(self.tasks / task),
            stdin=subprocess.DEVNULL,
            process_group=0,
        )

    def poll(self) -> Ending | None:
        """See `Runner.poll`."""
        assert self._process is not None
        code = self._process.poll()
        if code is None:
            return None
        return Ending(code if code >= 0 else 128 - code)

    def stop(self) -> None:
        """See `Runner.stop`."""
        for number in (signal.SIGTERM, _KILL):
            if self._process is not None and self._process.poll() is None:
                with contextlib.suppress(ProcessLookupError, subprocess.TimeoutExpired):
                    os.killpg(self._process.pid, number)
                    self._process.wait(_GRACE_SECONDS)
        self._process = None
        if self._code:
            task_directory.collect(Path.cwd())


class QueueRunner:
    """Asks the site's service for a batch job. Implements `Runner`."""

    tasks = Path(queue_files.TASKS_MOUNT)

    def __init__(self) -> None:
        self._request = Path(queue_files.REQUEST_MOUNT, queue_files.REQUEST_FILE)
        self._batch = Path(queue_files.BATCH_MOUNT)
        self._task = ""
        self._copied_bytes = 0

    def start(self, task: str) -> None:
        """See `Runner.start`."""
        self._task = task
        self._copied_bytes = 0
        atomic_write(self._request, task.encode())

    def poll(self) -> Ending | None:
        """See `Runner.poll`."""
        state = self._read_state()
        self._copy_log()
        if state is None or state.task != self._task or not state.has_ended:
            return None
        return Ending(state.exit_code, state.problem)

    def stop(self) -> None:
        """See `Runner.stop`."""
        self._request.unlink(missing_ok=True)

    def _read_state(self) -> BatchState | None:
        try:
            return BatchState.model_validate_json((self._batch / queue_files.STATE_FILE).read_bytes())
        except FileNotFoundError:
            return None

    def _copy_log(self) -> None:
        path = self._batch / queue_files.name_log(self._task)
        with contextlib.suppress(FileNotFoundError), path.open("rb") as log, open(_STDERR, "wb", closefd=False) as out:
            log.seek(self._copied_bytes)
            while data := log.read(_LOG_BYTES):
                out.write(data)
                self._copied_bytes += len(data)
