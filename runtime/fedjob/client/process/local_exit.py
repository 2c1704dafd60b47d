"""The end of a script in a local run, which waits for the code after the loop but not for an exit that hangs.

The runner creates a file for each site, to which the script's processes append the stages that they reach. Elsewhere
that file does not exist, and this module does nothing.
"""

from __future__ import annotations

import atexit
import contextlib
import faulthandler
import os
import signal
import threading
from pathlib import Path
from typing import TYPE_CHECKING, override

from ...api.config import SiteConfig, task_folder
from ...api.limits import DRAIN_SECONDS
from ...model.task_kinds import OFFER
from ..observer import Observer

if TYPE_CHECKING:
    from ...model.receipt import Receipt
    from ...transport.wire.wire_pb2 import Task
    from ..messages import Result

JOINED = "joined"
HEARD = "heard"  # of a task or of the job's end
LEFT_LOOP = "left-loop"
LAST_ROUND = "last-round"  # it has answered the last round of training
STUCK = "stuck"
EXIT_SECONDS = 20.0  # for threads, child processes and exit handlers, after the script's last line
_FURTHER_SECONDS = 5.0  # for each later step of an exit that was interrupted


class ExitTimeout(BaseException):
    """Interrupts a step of Python's exit. Python prints where it waited, and goes on with the script's exit code."""


def stages_file(keys: Path) -> Path:
    """Return the file of a site's stages. keys: the site's folder of keys."""
    return Path(f"{keys}.stages")


def watch_exit(config: SiteConfig) -> list[Observer]:
    """Limit the time that this process takes to exit, if a local run has started it; return the observers for that."""
    file = stages_file(config.tls)
    return [_ExitWatch(file, config.workflow["rounds"])] if os.access(file, os.W_OK) else []


def limit_exit() -> None:
    """Limit the time that this process takes to exit, whatever its clients do."""
    _ExitWatch(Path(os.devnull)).on_close(has_failed=False)


class _ExitWatch(Observer):
    def __init__(self, file: Path, rounds: int = 0) -> None:
        self._file = file
        self._rounds = rounds
        self._process = os.getpid()
        self._loop: threading.Thread | None = None  # the thread that has last asked for a task
        self._is_closed = False
        self._is_exiting = False
        self._is_stuck = False
        self._note(JOINED)
        # Python calls this right after the script. Every public hook comes after its wait for other threads.
        self._join_threads = threading._shutdown  # type: ignore[attr-defined]
        threading._shutdown = self._begin_exit  # type: ignore[attr-defined]
        atexit.register(self._allow, 0)  # runs after the exit handler that closes the client

    @override
    def on_task(self, task: Task | None) -> None:
        if self._loop is None:
            self._note(HEARD)
        self._loop = threading.current_thread()
        if task is None and task_folder() is None:
            self._note(LEFT_LOOP)

    @override
    def on_answer(self, task: Task, receipt: Receipt, result: Result | None) -> None:
        if task.key.round + 1 >= self._rounds and task.key.kind != OFFER.name:
            self._note(LAST_ROUND)

    @override
    def on_close(self, *, has_failed: bool) -> None:
        self._is_closed = True
        self._allow(DRAIN_SECONDS.value)  # the client sends its last values

    def _begin_exit(self) -> None:
        if os.getpid() == self._process:
            self._is_exiting = True
            signal.signal(signal.SIGALRM, self._interrupt)
            if not self._trains_in_thread():
                self._allow(0)
            else:
                signal.setitimer(signal.ITIMER_REAL, EXIT_SECONDS, EXIT_SECONDS)
        self._join_threads()

    def _allow(self, extra_seconds: float) -> None:
        """Restart the exit's timer."""
        if not self._is_exiting or os.getpid() != self._process or self._trains_in_thread():
            return
        seconds = extra_seconds + (_FURTHER_SECONDS if self._is_stuck else EXIT_SECONDS)
        signal.setitimer(signal.ITIMER_REAL, seconds, _FURTHER_SECONDS)
        faulthandler.dump_traceback_later(seconds + EXIT_SECONDS, exit=True, file=2)  # if no exception ends the wait

    def _interrupt(self, *_: object) -> None:
        if self._trains_in_thread():
            return
        self._is_stuck = True
        self._note(STUCK)
        raise ExitTimeout("the script has finished, but its process does not exit")

    def _trains_in_thread(self) -> bool:
        """Return whether the script has left its loop to another thread, or may still do so."""
        if self._loop is None:
            return not self._is_closed
        return self._loop is not threading.main_thread() and self._loop.is_alive() and not self._loop.daemon

    def _note(self, stage: str) -> None:
        with contextlib.suppress(OSError), self._file.open("a", encoding="utf-8") as file:
            file.write(f"{stage}\n")
