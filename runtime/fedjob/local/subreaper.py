"""Run a command so that all its descendants end with it: `python subreaper.py COMMAND…`, Linux only.

torchrun and experiment trackers start processes in sessions of their own, which neither a signal to the process group
nor a parent-death signal reaches. This process is a child subreaper: it inherits all orphaned descendants and can kill
them. It waits for three signals:

- SIGCHLD: a child has ended.
- SIGTERM: forwarded to the command's process group.
- SIGHUP: kill all descendants now. The kernel also sends it when the parent of this process dies.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import resource
import signal
import subprocess
import sys
from collections.abc import Collection
from pathlib import Path

# By path and isolated (-I), as the script's folder may contain a signal.py; small (-S), as each site runs one of these.
COMMAND = (sys.executable, "-I", "-S", str(Path(__file__).resolve()))
END_NOW = signal.SIGHUP
_SIGNALS = (signal.SIGCHLD, signal.SIGTERM, END_NOW)
PR_SET_PDEATHSIG, PR_SET_CHILD_SUBREAPER = 1, 36
_NOT_STARTED = 127  # as in a shell
_libc = ctypes.CDLL(None) if sys.platform == "linux" else None


def die_with_parent() -> None:
    """Have the kernel kill this process when its parent dies. Does nothing outside Linux."""
    if _libc is not None:
        _libc.prctl(PR_SET_PDEATHSIG, int(signal.SIGKILL))


def main(command: list[str]) -> int:
    """Run the command; return its exit code, or the negative number of the signal that killed it."""
    libc = ctypes.CDLL(None, use_errno=True)
    signal.pthread_sigmask(signal.SIG_BLOCK, _SIGNALS)
    if libc.prctl(PR_SET_CHILD_SUBREAPER, 1) or libc.prctl(PR_SET_PDEATHSIG, int(END_NOW)):
        raise OSError(ctypes.get_errno(), "prctl")

    def in_child() -> None:
        die_with_parent()
        signal.pthread_sigmask(signal.SIG_UNBLOCK, _SIGNALS)

    try:
        # In its own group, so that a signal to this process's group reaches the command only once, through us.
        child = subprocess.Popen(command, process_group=0, preexec_fn=in_child)
    except OSError as e:
        sys.stderr.write(f"cannot start {command[0]!r}: {e.strerror}\n")
        return _NOT_STARTED
    code = _await_end(child.pid)
    end_family()
    return code


def _await_end(pid: int) -> int:
    """Wait for the command to end or for SIGHUP; return its exit code. Deadlines are up to the job."""
    while True:
        number = signal.sigwait(_SIGNALS)
        if number == END_NOW:
            return -signal.SIGKILL
        if number == signal.SIGTERM:
            os.killpg(pid, signal.SIGTERM)  # safe: the pid cannot be reused before it is reaped
        elif (code := _reap(pid)) is not None:
            return code


def _reap(pid: int) -> int | None:
    """Reap all ended children, as one SIGCHLD may stand for several; return the exit code of `pid` if it is one."""
    while True:
        ended, status = os.waitpid(-1, os.WNOHANG)
        if ended == pid:
            return os.waitstatus_to_exitcode(status)
        if ended == 0:
            return None


def end_family(spared: Collection[int] = ()) -> None:
    """Kill children until only the spared are left. Their own children become ours, so this covers the whole tree."""
    while doomed := [pid for pid in _children() if pid not in spared]:
        for pid in doomed:
            os.kill(pid, signal.SIGKILL)
        for pid in doomed:
            os.waitpid(pid, 0)


def _children() -> list[int]:
    """Return the pids of this process's children, including zombies."""
    found = []
    for path in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):  # the process has just ended
            if int(path.read_bytes().rpartition(b")")[2].split()[1]) == os.getpid():
                found.append(int(path.parent.name))
    return found


def _leave(code: int) -> None:
    """Exit with the command's exit code or signal."""
    if code >= 0:
        sys.exit(code)
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))  # no second core dump beside the command's
    if -code not in (signal.SIGKILL, signal.SIGSTOP):
        signal.signal(-code, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, {-code})
    os.kill(os.getpid(), -code)


if __name__ == "__main__":
    _leave(main(sys.argv[1:]))
