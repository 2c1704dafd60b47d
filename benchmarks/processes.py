"""Start the processes of a measure, and end them with all their descendants.

Peers start daemons in new sessions, which process groups do not cover. Therefore this process becomes a
child subreaper (Linux, PR_SET_CHILD_SUBREAPER), which inherits orphaned descendants, and kills those that
remain.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import select
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path

import psutil

PR_SET_CHILD_SUBREAPER = 36
GRACE_SECONDS = 5.0


class MeasureError(Exception):
    """A measure failed. The message has the reason and the end of the log."""


@contextlib.contextmanager
def contained() -> Iterator[None]:
    """End all processes started inside the block, and their descendants, on exit."""
    if ctypes.CDLL(None, use_errno=True).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) != 0:
        raise OSError(ctypes.get_errno(), "prctl(PR_SET_CHILD_SUBREAPER)")
    before = descendants()
    try:
        yield
    finally:
        end(lambda: descendants() - before)


def start(
    command: Sequence[str | Path], log: Path, *, cwd: Path, env: Mapping[str, str], pass_fds: Sequence[int] = ()
) -> subprocess.Popen[bytes]:
    """Start a command in a new session, with its output in `log` and `env` added to the environment."""
    with log.open("wb") as out:
        return subprocess.Popen(command, stdout=out, stderr=subprocess.STDOUT, stdin=subprocess.DEVNULL, cwd=cwd,
                                env={**os.environ, **env}, start_new_session=True, pass_fds=pass_fds)  # fmt: skip


def succeed(process: subprocess.Popen[bytes], log: Path, seconds: float) -> None:
    """Wait for a process to succeed. Raises MeasureError if it fails or times out."""
    try:
        code = process.wait(timeout=seconds)
    except subprocess.TimeoutExpired:
        raise MeasureError(f"{_name(process)} did not exit within {seconds:.0f} s:\n{tail(log)}") from None
    if code != 0:
        raise MeasureError(f"{_name(process)} exited with code {code}:\n{tail(log)}")


def next_line(process: subprocess.Popen[str], seconds: float, log: Path) -> str:
    """Return the next line that a process prints. Raises MeasureError if it exits first or times out."""
    assert process.stdout is not None
    ready, _, _ = select.select([process.stdout], [], [], seconds)
    if not ready or not (line := process.stdout.readline()):
        raise MeasureError(f"no output from {_name(process)} within {seconds:.0f} s:\n{tail(log)}")
    return line


def await_port(port: int, process: subprocess.Popen[bytes], log: Path, seconds: float) -> None:
    """Wait until a process accepts connections. Raises MeasureError if it exits first or times out."""

    def accepts() -> bool:
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port), timeout=1):
            return True
        return False

    _await(accepts, f"port {port}", process, log, seconds)


def await_listener(port: int, process: subprocess.Popen[bytes], log: Path, seconds: float) -> None:
    """Like `await_port`, for a process that `isolated` has wrapped."""
    own, listening = Path("/proc/self/ns/net").readlink(), f":{port:04X} 00000000:0000 0A "

    def listens() -> bool:
        with contextlib.suppress(OSError):
            folder = Path(f"/proc/{process.pid}")
            return (folder / "ns/net").readlink() != own and listening.encode() in (folder / "net/tcp").read_bytes()
        return False

    _await(listens, f"port {port}", process, log, seconds)


def free_ports(count: int) -> list[int]:
    """Return unused ports of 127.0.0.1."""
    with contextlib.ExitStack() as stack:
        sockets = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [s.getsockname()[1] for s in sockets]


def isolated(command: Sequence[str | Path], ports: Sequence[int]) -> list[str | Path]:
    """Return the command wrapped to run in a new network namespace with only a loopback device, if permitted.

    ports: those the command listens on. Raises MeasureError if it must use the host's network and a port is in use.
    """
    prefix = ["unshare", "--map-root-user", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "isolated"]
    with contextlib.suppress(FileNotFoundError):
        if subprocess.run([*prefix, "true"], capture_output=True, check=False).returncode == 0:
            return [*prefix, *command]
    for port in ports:
        try:
            socket.create_server(("", port)).close()
        except OSError as e:
            raise MeasureError(f"port {port}, which this peer needs, is not available: {e.strerror}") from e
    return list(command)


def tail(log: Path, lines: int = 15) -> str:
    """Return the last lines of a log."""
    found = log.read_text(errors="replace", encoding="utf-8").splitlines()[-lines:] if log.exists() else []
    return "\n".join(line[:300] for line in found)


def descendants() -> set[int]:
    """Return the process IDs of all descendants."""
    children: dict[int, set[int]] = {}
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            # The command name, in parentheses, may contain spaces and parentheses.
            parent = int(stat.read_text(errors="replace", encoding="utf-8").rsplit(")", 1)[1].split()[1])
            children.setdefault(parent, set()).add(int(stat.parent.name))
    found: set[int] = set()
    queue = [os.getpid()]
    while queue:
        below = children.get(queue.pop(), set()) - found
        found |= below
        queue += below
    return found


def end(who: Callable[[], set[int]]) -> None:
    """Send SIGTERM and, after a grace period, SIGKILL, until `who` returns no process. Includes new children."""
    _signal(who(), signal.SIGTERM, GRACE_SECONDS)
    for _ in range(20):
        if not (left := who()):
            return
        _signal(left, signal.SIGKILL, 1.0)
    raise MeasureError(f"processes {sorted(who())} cannot be killed")


def _signal(pids: set[int], number: int, grace: float) -> None:
    """Send a signal and wait for the processes to exit, reaping inherited ones."""
    signalled = []
    for pid in pids:
        with contextlib.suppress(psutil.NoSuchProcess):
            process = psutil.Process(pid)
            process.send_signal(number)
            signalled.append(process)
    psutil.wait_procs(signalled, grace)


def _await(done: Callable[[], bool], what: str, process: subprocess.Popen[bytes], log: Path, seconds: float) -> None:
    """Poll until `done`, every 50 ms. Not for measured intervals."""
    until, pause = time.monotonic() + seconds, threading.Event()
    while not done():
        if process.poll() is not None:
            raise MeasureError(f"{_name(process)} exited before {what} was available:\n{tail(log)}")
        if time.monotonic() > until:
            raise MeasureError(f"{_name(process)}: {what} not available within {seconds:.0f} s:\n{tail(log)}")
        pause.wait(0.05)


def _name(process: subprocess.Popen[bytes] | subprocess.Popen[str]) -> str:
    arguments = [str(a) for a in process.args] if isinstance(process.args, (list, tuple)) else [str(process.args)]
    return " ".join(Path(a).name for a in arguments[:3])
