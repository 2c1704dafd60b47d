"""A `fedjob` program that skips a second of imports: each run is forked from a process that has the libraries.

A run has its caller's arguments, environment, folder and standard streams, and is killed when the caller ends. Test
signals and terminals with the real program.
"""

from __future__ import annotations

import contextlib
import importlib
import json
import os
import select
import signal
import socket
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path

_LIBRARIES = ("aiohttp", "kubernetes.aio.client", "kubernetes.aio.config", "rich.table", "typer", "yaml", "fedjob.api")
_CALLER = """#!{python} -IS
import json, os, socket, sys
line = socket.socket(socket.AF_UNIX)
line.connect({address!r})
socket.send_fds(line, [b"."], [0, 1, 2])
line.sendall(json.dumps([sys.argv, dict(os.environ), os.getcwd()]).encode() + b"\\n")
sys.exit(int(line.recv(16)))
"""


@contextlib.contextmanager
def installed() -> Iterator[Path]:
    """Yield the path of the program, which is alone in its folder."""
    with tempfile.TemporaryDirectory() as folder, socket.socket(socket.AF_UNIX) as listener:
        program, address = Path(folder, "bin", "fedjob"), f"{folder}/socket"
        program.parent.mkdir()
        program.write_text(_CALLER.format(python=sys.executable, address=address))
        program.chmod(0o755)
        listener.bind(address)
        listener.listen()
        command = [sys.executable, "-P", __file__, str(listener.fileno())]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, pass_fds=[listener.fileno()]):
            listener.close()
            yield program


def _serve(listener: socket.socket) -> None:
    """Fork for each caller, until stdin ends."""
    for name in _LIBRARIES:
        importlib.import_module(name)
    while 0 not in select.select([0, listener], [], [])[0]:
        line, _ = listener.accept()
        if os.fork() == 0:
            listener.close()
            _supervise(line)
        line.close()
        with contextlib.suppress(ChildProcessError):
            while os.waitpid(-1, os.WNOHANG)[0]:
                pass
    with contextlib.suppress(ChildProcessError):
        while os.wait():
            pass


def _supervise(line: socket.socket) -> None:
    """Run the command in a child, and tell the caller its exit code."""
    streams = socket.recv_fds(line, 1, 3)[1]
    sys.argv, environment, folder = json.loads(line.makefile().readline())
    if (child := os.fork()) == 0:
        for number, stream in enumerate(streams):
            os.dup2(stream, number)
        sys.stdin, sys.stdout = os.fdopen(0, closefd=False), os.fdopen(1, "w", closefd=False)
        sys.stderr = os.fdopen(2, "w", buffering=1, closefd=False)
        os.environ.clear()
        os.environ.update(environment)
        os.chdir(folder)
        importlib.import_module("fedjob.cli.main").main()
        sys.exit()

    def kill_when_caller_ends() -> None:
        select.select([line], [], [])
        os.kill(child, signal.SIGKILL)

    threading.Thread(target=kill_when_caller_ends, daemon=True).start()
    with contextlib.suppress(OSError):
        line.sendall(b"%d" % os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
    os._exit(0)


if __name__ == "__main__":
    _serve(socket.socket(fileno=int(sys.argv[1])))
