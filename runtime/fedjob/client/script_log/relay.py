"""The first process of a client's container: it runs the script, and copies its output to the pod's log and the sender.

A thread of the script could not do this: it would start late, stand still with the script, and lose the last lines in
a crash. The site's operator puts `main` before the job's command.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import select
import signal
import sys
import threading
import time
from collections.abc import Sequence
from typing import NoReturn

from ...api.limits import SCRIPT_LOG_SECONDS
from .lines import Lines

_FORWARDED = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGQUIT, signal.SIGUSR1, signal.SIGUSR2)
_PIPE_BYTES = 1 << 20
_STOP_SECONDS = 2.0  # for the last audit entry and the notice to the server
_CANNOT_START = 127  # as a shell


def main(command: Sequence[str]) -> NoReturn:
    """Run a command, and exit as it does: with its code, or with 128 plus the signal that ended it."""
    lines, ended, stopped = Lines(), threading.Event(), threading.Event()
    wakeup, signals = os.pipe()
    os.set_blocking(signals, False)
    signal.set_wakeup_fd(signals)
    for number in (*_FORWARDED, signal.SIGCHLD):
        signal.signal(number, lambda *_: None)
    output = _Output(lines)
    try:
        script = output.start(command)
    except OSError as e:
        _write(2, f"cannot start {command[0]}: {e.strerror}\n".encode(errors="replace"))
        os._exit(_CANNOT_START)
    sender = threading.Thread(target=_send, args=(lines, ended, stopped), daemon=True)
    sender.start()
    code = None
    while code is None:
        if wakeup in select.select([*output.awaited(), wakeup], [], [])[0]:
            for received in set(os.read(wakeup, 256)) & set(_FORWARDED):
                if received == signal.SIGTERM:  # the site may have withdrawn its permission
                    stopped.set()
                os.kill(script, received)
            code = _reap(script)
        output.copy()  # after the script's end too: one read empties a pipe
    ended.set()
    sender.join(_STOP_SECONDS if stopped.is_set() else SCRIPT_LOG_SECONDS.value)
    output.copy_own()
    os._exit(code)


class _Output:
    """Pipes from the script, and one from this process, whose audit entries must not split a line of the script."""

    def __init__(self, lines: Lines) -> None:
        self._lines, self._errors = lines, os.dup(2)
        self._targets: dict[int, int] = {}  # by pipe
        self._own, self._own_end = _pipe()
        self._within_line = False

    def start(self, command: Sequence[str]) -> int:
        """Start the script; return its ID. Raises OSError."""
        out = _pipe()
        errors = out if os.path.sameopenfile(1, 2) else _pipe()
        script = os.posix_spawnp(
            command[0],
            list(command),
            os.environ,
            file_actions=[(os.POSIX_SPAWN_DUP2, out[1], 1), (os.POSIX_SPAWN_DUP2, errors[1], 2)],
            setsigdef=(signal.SIGPIPE, signal.SIGXFSZ),  # which Python ignores
        )
        for end in {out[1], errors[1]}:
            os.close(end)
        self._targets = {out[0]: 1, errors[0]: self._errors}
        os.dup2(self._own_end, 2)
        return script

    def awaited(self) -> list[int]:
        """Return the pipes that `copy` would read."""
        return [*self._targets, *([] if self._within_line else [self._own])]

    def copy(self) -> None:
        """Write what has come to the pod's log, and hand the script's part to the sender."""
        for pipe, target in list(self._targets.items()):
            with contextlib.suppress(BlockingIOError):
                if not (data := os.read(pipe, _PIPE_BYTES)):
                    del self._targets[pipe]
                    continue
                _write(target, data)
                self._lines.add(target, data, time.monotonic())
                if target == self._errors:
                    self._within_line = not data.endswith(b"\n")
        if not self._within_line:
            self.copy_own()

    def copy_own(self) -> None:
        """Write this process's lines to the pod's log."""
        with contextlib.suppress(BlockingIOError):
            _write(self._errors, b"\n" * self._within_line + os.read(self._own, _PIPE_BYTES))


def _pipe() -> tuple[int, int]:
    read, write = os.pipe()
    os.set_blocking(read, False)
    if sys.platform == "linux":
        with contextlib.suppress(OSError):
            fcntl.fcntl(read, fcntl.F_SETPIPE_SZ, _PIPE_BYTES)
    return read, write


def _write(descriptor: int, data: bytes) -> None:
    rest = memoryview(data)
    with contextlib.suppress(OSError):  # a log that takes nothing must not end the script
        while rest:
            try:
                rest = rest[os.write(descriptor, rest) :]
            except BlockingIOError:
                select.select([], [descriptor], [])


def _reap(script: int) -> int | None:
    """Collect all processes that have ended, as PID 1 must; return the script's exit code if it is among them."""
    while (found := os.waitpid(-1, os.WNOHANG))[0]:
        if found[0] == script:
            code = os.waitstatus_to_exitcode(found[1])
            return code if code >= 0 else 128 - code
    return None


def _send(lines: Lines, ended: threading.Event, stopped: threading.Event) -> None:
    try:
        from .sender import send  # loads gRPC, for which the script must not wait

        send(lines, ended, stopped)
    except Exception as e:  # noqa: BLE001 - a traceback here would pass for the script's
        if not ended.is_set():  # else this line would be its last words
            _write(2, f"fedjob: the script's log stays at the site: {type(e).__name__}: {e}\n".encode(errors="replace"))
