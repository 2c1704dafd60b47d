"""A copy of the script's process, which runs a few iterations of its loop and leaves no trace.

The copy must not act on the world. Its open files lead to /dev/null, and it ends at any other attempt that Python
reports, as it does at an exception.
"""

from __future__ import annotations

import ctypes
import gc
import io
import os
import pickle
import select
import signal
import sys
import warnings
from contextlib import suppress
from pathlib import Path
from types import FrameType
from typing import Any, NoReturn

import torch

_IDLE_SECONDS = 10  # without CPU time: the copy waits for a thread, and a fork has none
_PR_SET_PDEATHSIG = 1
_WRITING = os.O_WRONLY | os.O_RDWR
_EFFECTS = (
    "os.exec", "os.fork", "os.kill", "os.link", "os.posix_spawn", "os.remove", "os.rename", "os.rmdir", "os.symlink",
    "os.system", "os.truncate", "shutil.", "socket.connect", "sqlite3.", "subprocess.",
)  # fmt: skip


def is_possible(weights: list[Any]) -> bool:
    """Return whether a fork can compute with these weights. The state of an accelerator does not survive it."""
    on_host = all(weight.device.type == "cpu" for weight in weights)
    return sys.platform == "linux" and on_host and not torch.cuda.is_initialized()  # type: ignore[no-untyped-call]


class Fork:
    """Forks the process. In the copy, `is_copy` is true; it passes values to the original. Raises OSError."""

    def __init__(self) -> None:
        self._reader, self._writer = os.pipe()
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")  # about the threads that the copy lacks
            self._pid = os.fork()
        self.is_copy = self._pid == 0
        if self.is_copy:
            _isolate(self._writer)
        else:
            os.close(self._writer)

    def report(self, value: object) -> None:
        """In the copy: pass a value to the original."""
        with open(self._writer, "wb", closefd=False) as pipe:
            pickle.dump(value, pipe)

    def collect(self) -> list[Any]:
        """In the original: return what the copy has reported by its end."""
        received = io.BytesIO()
        try:
            while self._wait() and (data := os.read(self._reader, 1 << 20)):
                received.write(data)
        finally:
            os.close(self._reader)
            with suppress(ProcessLookupError, ChildProcessError):
                os.kill(self._pid, signal.SIGKILL)
                os.waitpid(self._pid, 0)

        received.seek(0)
        values = []
        with suppress(EOFError, pickle.UnpicklingError):
            while True:
                values.append(pickle.load(received))
        return values

    def _wait(self) -> bool:
        """Wait until the pipe has data or is closed. Return False if the copy stands still."""
        used = -1
        while not select.select([self._reader], [], [], _IDLE_SECONDS)[0]:
            before, used = used, _read_cpu_ticks(self._pid)
            if used == before:
                return False
        return True


def end_copy(*_: object) -> NoReturn:
    """End this copy without running any of the script's cleanup."""
    os._exit(0)


def _isolate(kept_descriptor: int) -> None:
    ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, int(signal.SIGKILL))
    gc.disable()  # a collection would copy most pages, and run the original's finalizers
    torch.set_num_threads(1)  # OpenMP's threads are gone
    sys.dont_write_bytecode = True
    for number in (signal.SIGINT, signal.SIGTERM):
        with suppress(ValueError):  # outside the main thread
            signal.signal(number, signal.SIG_DFL)

    nowhere = os.open(os.devnull, os.O_RDWR)
    for entry in list(Path("/proc/self/fd").iterdir()):
        if int(entry.name) not in (kept_descriptor, nowhere):
            os.dup2(nowhere, int(entry.name))
    sys.addaudithook(_end_at_effects)

    sys.settrace(lambda *_: None)
    frame: FrameType | None = sys._getframe()
    while frame is not None:
        if not frame.f_globals.get("__name__", "").startswith(__package__ or ""):
            frame.f_trace = _end_at_exceptions
        frame = frame.f_back


def _end_at_effects(event: str, arguments: tuple[Any, ...]) -> None:
    opens_to_write = event == "open" and not isinstance(arguments[0], int) and arguments[2] & _WRITING
    if opens_to_write or event.startswith(_EFFECTS):
        end_copy()


def _end_at_exceptions(_frame: FrameType, event: str, argument: Any) -> Any:
    """Keep an exception from unwinding into the script's handlers, which may clean up what the original needs."""
    if event == "exception" and not issubclass(argument[0], StopIteration | GeneratorExit):
        end_copy()
    return _end_at_exceptions


def _read_cpu_ticks(pid: int) -> int:
    fields = Path(f"/proc/{pid}/stat").read_text(encoding="ascii", errors="replace").rpartition(")")[2].split()
    return int(fields[11]) + int(fields[12])
