"""The runner's side of the fork server: starts it, and gives each fork the methods of a `Popen`."""

from __future__ import annotations

import contextlib
import json
import os
import queue
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Mapping
from dataclasses import asdict
from pathlib import Path

from .fork_server import Request

_CLOSE_SECONDS = 5.0
# Not with -m: code that looks for the script on the stack would take the fork server for it.
_MAIN = "from fedjob.local.pool.fork_server import main; main()"


class Fork:
    """A site's process. It leads a session of its own."""

    def __init__(self, pid: int) -> None:
        self.pid = pid
        self._code: int | None = None
        self._ended = threading.Event()

    def end(self, code: int) -> None:
        """Record its exit code, or the negative number of the signal that killed it."""
        self._code = code
        self._ended.set()

    def poll(self) -> int | None:
        """See `Popen.poll`."""
        return self._code

    def wait(self, timeout: float | None = None) -> int:
        """See `Popen.wait`."""
        self._ended.wait(timeout)
        if self._code is None:
            raise subprocess.TimeoutExpired(str(self.pid), timeout or 0)
        return self._code


class Forks:
    """A fork server. directory, environment: as of a site, without its own variables. imports: see `import_log`."""

    def __init__(self, directory: Path, environment: Mapping[str, str], imports: Path, log: Path) -> None:
        self._socket, theirs = socket.socketpair()
        with theirs, log.open("ab") as out:
            self._process = subprocess.Popen(
                [sys.executable, "-P", "-c", _MAIN, str(theirs.fileno()), str(imports)],
                cwd=directory,
                env=dict(environment),
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=subprocess.STDOUT,
                pass_fds=[theirs.fileno()],
                start_new_session=True,
            )
        self.is_gone = False
        self._ended = f"the fork server has ended; see {log}"
        self._replies: queue.SimpleQueue[Fork | str] = queue.SimpleQueue()
        self._thread = threading.Thread(target=self._listen, name="forks", daemon=True)
        self._thread.start()

    def start(self, request: Request, seconds: float) -> Fork | str:
        """Return the process of a site, or why it cannot be forked. seconds: for the imports that come first."""
        with contextlib.suppress(OSError):  # `_listen` replies
            self._socket.sendall(json.dumps(asdict(request)).encode() + b"\n")
        try:
            return self._replies.get(timeout=seconds)
        except queue.Empty:
            os.killpg(self._process.pid, signal.SIGKILL)
            return f"importing them a second time took more than {seconds} s (spec.startDeadlineSeconds)"

    def close(self) -> None:
        """End the fork server and all its descendants."""
        with contextlib.suppress(OSError):
            self._socket.shutdown(socket.SHUT_WR)
        try:
            self._process.wait(_CLOSE_SECONDS)
        except subprocess.TimeoutExpired:  # it is in an import
            os.killpg(self._process.pid, signal.SIGKILL)
            self._process.wait()
        self._thread.join(_CLOSE_SECONDS)
        self._socket.close()

    def _listen(self) -> None:
        running: dict[int, Fork] = {}
        with contextlib.suppress(OSError, ValueError), self._socket.makefile("rb") as lines:
            for message in map(json.loads, lines):
                if "ended" in message:
                    running.pop(message["ended"]).end(message["code"])
                elif "pid" in message:
                    self._replies.put(running.setdefault(message["pid"], Fork(message["pid"])))
                else:
                    self._replies.put(message["unsafe"])
        self.is_gone = True
        self._replies.put(self._ended)
        for fork in running.values():  # the kernel kills them with their parent
            fork.end(-signal.SIGKILL)
