"""A copy of the script's process, which runs a few iterations of its loop and leaves no trace."""

from __future__ import annotations

import dis
import io
import os
import pickle
import select
import signal
import sys
import time
import warnings
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from types import FrameType
from typing import Any, NoReturn

from .isolation import isolate

_IDLE_SECONDS = 10  # without CPU time: the copy waits for a thread, and a fork has none
_INSTRUCTION_BYTES = 2


class Fork:
    """Forks the process, on Linux. In the copy, `is_copy` is true; it passes values to the original. Raises OSError.

    cause: after `collect`, why the copy has ended, in case that was too early.
    """

    def __init__(self) -> None:
        self.cause = "the loop ended or crashed"
        self._reader, self._writer = os.pipe()
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")  # about the threads that the copy lacks
            self._pid = os.fork()
        self.is_copy = self._pid == 0
        if not self.is_copy:
            os.close(self._writer)
            return
        try:
            isolate(self._writer, self._abort)
            self._watch_exceptions()
        except BaseException as error:  # noqa: BLE001 - or the copy would go on as a second original
            self._abort(f"cannot isolate the fork: {error}")

    def report(self, value: object) -> None:
        """In the copy: pass a value to the original. A string is the `cause`."""
        with open(self._writer, "wb", closefd=False) as pipe:
            pickle.dump(value, pipe)

    def collect(self, deadline: float) -> list[Any]:
        """In the original: return what the copy has reported by its end. Raises TimeoutError after the deadline."""
        received = io.BytesIO()
        try:
            while self._wait(deadline) and (data := os.read(self._reader, 1 << 20)):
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
        if values and isinstance(values[-1], str):
            self.cause = values[-1]
        return [value for value in values if not isinstance(value, str)]

    def _wait(self, deadline: float) -> bool:
        """Wait until the pipe has data or is closed. Return False if the copy stands still."""
        used = -1
        while time.monotonic() < deadline:
            if select.select([self._reader], [], [], _IDLE_SECONDS)[0]:
                return True
            before, used = used, _read_cpu_ticks(self._pid)
            if used == before:
                self.cause = "the loop waits for another thread or process"
                return False
        raise TimeoutError

    def _abort(self, cause: str) -> NoReturn:
        try:
            self.report(cause)
        finally:
            end_copy()

    def _watch_exceptions(self) -> None:
        """Keep an exception from unwinding into the script's handlers, which may clean up what the original needs.

        The handlers of blocks that the copy itself enters run as usual.
        """
        sys.settrace(lambda *_: None)
        frame: FrameType | None = sys._getframe()
        while frame is not None:
            if not frame.f_globals.get("__name__", "").startswith(__package__ or ""):
                frame.f_trace = self._guard_handlers(frame)
            frame = frame.f_back

    def _guard_handlers(self, watched: FrameType) -> Callable[[FrameType, str, Any], Any]:
        """Return a trace function that ends the copy before any handler that encloses a frame's present position."""
        inherited = _find_handlers(watched)
        cause = ""

        def trace(frame: FrameType, event: str, argument: Any) -> Any:
            nonlocal cause
            if event == "exception" and not issubclass(argument[0], StopIteration | GeneratorExit):
                cause = f"{Path(frame.f_code.co_filename).name}:{frame.f_lineno} raised {argument[1]!r}"
                if _find_handlers(frame) <= inherited:
                    self._abort(cause)
                self.report(cause)  # the handler may skip the step
            # A handler that passes an exception on causes no event. The next one's line begins within two instructions.
            if event == "line" and cause and inherited & {frame.f_lasti, frame.f_lasti - _INSTRUCTION_BYTES}:
                self._abort(cause)
            return trace

        return trace


def _find_handlers(frame: FrameType) -> set[int]:
    """Return the offsets of the exception handlers that enclose a frame's present instruction."""
    entries = dis.Bytecode(frame.f_code).exception_entries  # type: ignore[attr-defined]
    handlers: set[int] = set()
    offset = frame.f_lasti
    while True:
        target = next((entry.target for entry in entries if entry.start <= offset < entry.end), None)
        if target is None or target in handlers:
            return handlers
        handlers.add(target)
        offset = target


def end_copy() -> NoReturn:
    """End this copy without running any of the script's cleanup."""
    os._exit(0)


def _read_cpu_ticks(pid: int) -> int:
    fields = Path(f"/proc/{pid}/stat").read_text(encoding="ascii", errors="replace").rpartition(")")[2].split()
    return int(fields[11]) + int(fields[12])
