"""The process that stays with one container: `python -m fedjob_site.launcher.supervisor FOLDER`.

It runs the engine, keeps the log, serves the relay and records the exit code. It is independent of the service, so a
restart or an upgrade of that interrupts no transfer. The two share only the files of FOLDER, whose names and formats
must therefore stay: the supervisor may be of an earlier release. It imports only the standard library, and all at once.
"""

from __future__ import annotations

import contextlib
import ctypes
import json
import os
import select
import signal
import socket
import subprocess
import sys
import threading
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from . import processes, relay

ORDERS_FILE: Final = "orders.json"  # what to run. It has the job's secrets, so the supervisor deletes it
LOCK_FILE: Final = "lock"  # locked for as long as the supervisor runs
ENGINE_FILE: Final = "engine"  # identity of the engine's process, if the container descends from it
STOP_FILE: Final = "stop"  # cuts the relay, and asks the supervisor to end the container
EXIT_FILE: Final = "exit.json"
SOCKET_FILE: Final = "relay/hub.sock"
LOG_BYTES: Final = 10 << 20  # of each of the two files of a log
CANNOT_START: Final = 127

_TICK_SECONDS: Final = 0.2
_KILL_SECONDS: Final = 10.0
_READ_BYTES: Final = 1 << 16
_SET_CHILD_SUBREAPER: Final = 36


@dataclass(frozen=True)
class Orders:
    """See `Invocation`. log: the file for its output. route_file: of the relay, "" without one."""

    arguments: list[str]
    environment: dict[str, str]
    kill: list[str]
    grace_seconds: float
    log: str
    route_file: str


def name_older_log(log: Path) -> Path:
    """Return the file with the part of a log that came before the present file."""
    return log.with_name(f"{log.name}.1")


class _Log:
    """A container's output, of which the end is kept. A full disk loses lines, and stops nothing."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._size_bytes = 0
        self._complaint = ""
        self._lock = threading.Lock()

    def write(self, data: bytes) -> None:
        with self._lock, contextlib.suppress(OSError):
            if self._size_bytes >= LOG_BYTES:
                self._size_bytes = 0
                self._path.rename(name_older_log(self._path))
            with self._path.open("ab") as file:
                self._size_bytes += file.write(data)

    def complain(self, message: str) -> None:
        """Write a line of the relay, unless it repeats the last one."""
        if message != self._complaint:
            self._complaint = message
            self.write(f"fedjob-site: {message}\n".encode())


class _Output:
    """Copies the engine's pipes to the log in whole lines, so that no line of one pipe splits a line of the other."""

    def __init__(self, pipes: list[int], log: _Log) -> None:
        self._log = log
        self._unfinished = dict.fromkeys(pipes, b"")  # of the pipes that are open

    def copy(self, seconds: float) -> bool:
        """Copy what has come, or comes within some seconds. Return whether there was anything."""
        if not self._unfinished:
            time.sleep(seconds / 10)  # the engine has closed its output, and is about to exit
            return False
        ready = select.select(list(self._unfinished), [], [], seconds)[0]
        for pipe in ready:
            self._copy_lines(pipe)
        return bool(ready)

    def finish(self) -> None:
        """Copy all that is left."""
        while self.copy(0):
            pass
        for pipe in list(self._unfinished):
            self._end(pipe)

    def _copy_lines(self, pipe: int) -> None:
        data = os.read(pipe, _READ_BYTES)
        if not data:
            self._end(pipe)
            return
        data = self._unfinished[pipe] + data
        end = max(data.rfind(b"\n"), data.rfind(b"\r")) + 1  # a progress bar ends no line
        if len(data) - end >= _READ_BYTES:
            end = len(data)
        self._log.write(data[:end])
        self._unfinished[pipe] = data[end:]

    def _end(self, pipe: int) -> None:
        if rest := self._unfinished.pop(pipe):
            self._log.write(rest + b"\n")


def main(folder: str) -> None:
    """Supervise the container of a folder. The caller passes on the lock, and waits only until this has detached."""
    os.chdir(folder)
    orders = Orders(**json.loads(Path(ORDERS_FILE).read_bytes()))
    Path(ORDERS_FILE).unlink()
    if os.fork():
        return
    signalled = catch_signals()
    exit_code = supervise(orders, signalled)
    is_interrupted = _is_shutting_down() or signalled.is_set()
    temporary = Path(f"{EXIT_FILE}.new")
    temporary.write_text(json.dumps({"exitCode": exit_code, "interrupted": is_interrupted}), encoding="ascii")
    temporary.rename(EXIT_FILE)


def catch_signals() -> threading.Event:
    """Return an event that is set when this process is told to end."""
    signalled = threading.Event()
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, lambda *_: signalled.set())
    return signalled


def supervise(orders: Orders, signalled: threading.Event) -> int:
    """Run a container with its relay in the working folder, and return its exit code."""
    log = _Log(Path(orders.log))
    try:
        if orders.route_file:
            _start_relay(Path(orders.route_file), log)
        return _run(orders, log, signalled)
    except OSError as e:
        log.write(f"cannot start {orders.arguments[0]}: {e.strerror or e}\n".encode())
        return CANNOT_START


def _is_shutting_down() -> bool:
    """Return whether systemd is stopping all units. It may reach a container well before its supervisor."""
    for manager in ("--system", "--user"):
        with contextlib.suppress(OSError, subprocess.TimeoutExpired):
            command = ["systemctl", manager, "is-system-running"]
            state = subprocess.run(command, capture_output=True, timeout=_KILL_SECONDS, check=False).stdout
            if state.strip() == b"stopping":
                return True
    return False


def _is_cut() -> bool:
    """Return whether the script may send nothing more, however long it takes to end.

    Raises OSError if the system cannot tell, which also ends a connection.
    """
    try:
        Path(STOP_FILE).stat()
    except FileNotFoundError:
        return False
    return True


def _start_relay(route_file: Path, log: _Log) -> None:
    listener = socket.socket(socket.AF_UNIX)
    listener.bind(SOCKET_FILE)  # a relative path, as that of a socket has at most 107 bytes
    listener.listen(relay.MOST_CONNECTIONS)
    threading.Thread(target=relay.serve, args=(listener, route_file, log.complain, _is_cut), daemon=True).start()


def _run(orders: Orders, log: _Log, signalled: threading.Event) -> int:
    """Run the engine until it exits, and return the container's exit code."""
    if not orders.kill:
        ctypes.CDLL(None).prctl(_SET_CHILD_SUBREAPER, 1)  # so that the container stays a descendant if the engine dies
    engine = subprocess.Popen(
        orders.arguments,
        env=orders.environment,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        # Podman and Docker forward the two streams separately, and not always in the order of the script's writes.
        stderr=subprocess.PIPE if orders.kill else subprocess.STDOUT,
        process_group=0,
    )
    output = _Output([pipe.fileno() for pipe in (engine.stdout, engine.stderr) if pipe], log)
    if not orders.kill:
        with contextlib.suppress(OSError):
            Path(ENGINE_FILE).write_text(processes.identify(engine.pid), encoding="ascii")

    kill_at = None
    while engine.poll() is None:
        output.copy(_TICK_SECONDS)
        if kill_at is None and (signalled.is_set() or Path(STOP_FILE).exists()):
            kill_at = time.monotonic() + orders.grace_seconds
            engine.terminate()  # which each engine passes on
        elif kill_at is not None and time.monotonic() > kill_at:
            _kill(orders, engine)
    if not orders.kill:
        processes.kill_descendants(os.getpid())
    output.finish()
    return engine.returncode if engine.returncode >= 0 else 128 - engine.returncode


def _kill(orders: Orders, engine: subprocess.Popen[bytes]) -> None:
    with contextlib.suppress(OSError, subprocess.TimeoutExpired):
        if orders.kill:
            subprocess.run(orders.kill, env=orders.environment, capture_output=True, timeout=_KILL_SECONDS, check=False)
            engine.wait(_KILL_SECONDS)
    engine.kill()


if __name__ == "__main__":
    main(sys.argv[1])
