"""The process from which sites are forked, on Linux. Its arguments are a socket's descriptor and the import log.

It forks the first site before any import, and imports the libraries that this site imports. All other sites share
them. It never runs the user's code, and has no key, connection or identifier of a site.

Messages are lines of JSON on the socket. A request has the fields of `Request`. Its reply is {"pid": PID} or
{"unsafe": REASON}; {"ended": PID, "code": CODE} follows later. When the socket closes, all descendants are killed.
"""

from __future__ import annotations

import builtins
import contextlib
import ctypes
import functools
import gc
import json
import os
import select
import signal
import socket
import sys
import weakref
from dataclasses import dataclass
from itertools import accumulate
from pathlib import Path
from types import ModuleType
from typing import Any, NoReturn

from ...base.imports import gc_paused
from .. import python_command, subreaper
from . import import_log, script
from .preload import Preload

_POLL_SECONDS = 0.02
_PR_SET_NAME = 15
_libc = ctypes.CDLL(None)


@dataclass(frozen=True)
class Request:
    """A site to start. words: the arguments of `python`. variables: those that this process lacks."""

    site: str
    words: list[str]
    directory: str
    variables: dict[str, str]
    log: str


class ForkServer:
    """Serves the requests of one runner."""

    def __init__(self, runner: socket.socket, imports: Path) -> None:
        self._runner, self._imports = runner, imports
        self._lines = runner.makefile("rb")
        self._reader = import_log.Reader(imports)
        self._environment = dict(os.environ)
        self._preload: Preload | None = None
        self._is_warm = False
        self._sites: set[int] = set()

    def serve(self) -> None:
        """Return when the runner has closed the socket."""
        while True:
            if select.select([self._runner], [], [], _POLL_SECONDS)[0]:
                if not (line := self._lines.readline()):
                    return
                self._tell(self._start(Request(**json.loads(line))))
            elif self._preload is not None and not self._is_warm:
                with gc_paused():
                    self._preload.follow(self._reader.new())
            self._reap()

    def _start(self, request: Request) -> dict[str, int | str]:
        command = python_command.parse(request.words)
        assert command is not None
        is_first = not self._imports.exists()  # it exists for a fork server that replaces a killed one
        if self._preload is None:
            self._preload = Preload(command.folder(Path(request.directory)), command.argv)
        if not is_first and not self._is_warm:
            self._warm(self._preload)
        if why := self._preload.objection(command.argv):
            return {"unsafe": why}
        self._imports.touch()
        parent = os.getpid()
        if (pid := os.fork()) == 0:
            self._become(request, parent)
            if is_first:
                self._preload.generators.collect()
                import_log.record(self._imports)
            else:
                self._preload.generators.reseed()
                self._mind(self._preload.assumed, request)
            script.run(command)
        self._sites.add(pid)
        return {"pid": pid}

    def _warm(self, preload: Preload) -> None:
        with gc_paused():
            preload.follow(self._reader.new())
            preload.finish()
        # A collection in a fork would write to every inherited object, and so copy it. One here would leave gaps in
        # shared pages, which each fork would fill.
        gc.freeze()
        getattr(_libc, "malloc_trim", int)(0)
        self._is_warm = True

    def _become(self, request: Request, parent: int) -> None:
        """Turn this fork into the site's process."""
        os.setsid()
        _libc.prctl(subreaper.PR_SET_PDEATHSIG, int(signal.SIGKILL))
        if os.getppid() != parent:
            os._exit(1)
        _libc.prctl(subreaper.PR_SET_CHILD_SUBREAPER, 1)  # so that only orphans of ended sites come to the parent
        _libc.prctl(_PR_SET_NAME, request.site.encode())
        self._lines.close()
        self._runner.close()
        with Path(request.log).open("ab") as log:
            os.dup2(log.fileno(), 1)
            os.dup2(log.fileno(), 2)
        with contextlib.suppress(OSError):  # without memory, the kernel kills a site, not the server or an editor
            Path("/proc/self/oom_score_adj").write_bytes(b"1000")
        for position, entry in enumerate(sys.path):  # from a relative PYTHONPATH
            sys.path[position] = _moved(entry, self._environment.get("PYTHONPATH", ""), request.directory)
        os.chdir(request.directory)
        os.environ.update(request.variables)
        sys.orig_argv = [sys.executable, *request.words]
        for finalizer in weakref.finalize._registry.values():  # type: ignore[attr-defined]
            finalizer.atexit = False  # what libraries have made on import is shared, so the fork server removes it

    def _mind(self, assumed: dict[str, dict[str, str | None]], request: Request) -> None:
        """Start the script again in a new interpreter if it imports a library that has read other variables."""
        pid, before = os.getpid(), builtins.__import__

        @functools.cache  # torch imports in every step of training
        def check(name: str, *members: str) -> None:
            for module in (*accumulate(name.split("."), "{}.{}".format), *(f"{name}.{each}" for each in members)):
                for variable, value in assumed.pop(module, {}).items():
                    if os.environ.get(variable) != value and os.getpid() == pid:
                        sys.stderr.write(f"fedjob: {variable} differs between sites; starting again, not as a fork\n")
                        os.chdir(request.directory)
                        os.execve(sys.executable, sys.orig_argv, self._environment | request.variables)

        def checked(name: str, *context: Any, **named: Any) -> ModuleType:
            members = named.get("fromlist") or (context[2] if len(context) > 2 else None) or ()
            check(name, *members)
            return before(name, *context, **named)

        builtins.__import__ = checked

    def _reap(self) -> None:
        ended = {}
        with contextlib.suppress(ChildProcessError):
            while (found := os.waitpid(-1, os.WNOHANG))[0]:
                ended[found[0]] = os.waitstatus_to_exitcode(found[1])
        ended = {pid: code for pid, code in ended.items() if pid in self._sites}
        self._sites -= ended.keys()
        if ended:
            subreaper.end_family(spared=self._sites)
        for pid, code in ended.items():
            self._tell({"ended": pid, "code": code})

    def _tell(self, message: dict[str, int | str]) -> None:
        self._runner.sendall(json.dumps(message).encode() + b"\n")


def _moved(entry: str, search_path: str, directory: str) -> str:
    """Return an entry of `sys.path` as a process that starts in `directory` has it."""
    relative = [each for each in search_path.split(os.pathsep) if search_path and not Path(each).is_absolute()]
    here = {os.path.normpath(Path.cwd() / each): os.path.normpath(Path(directory, each)) for each in relative}
    return here.get(entry, entry)


def main() -> NoReturn:
    """Serve until the runner has gone."""
    _libc.prctl(subreaper.PR_SET_CHILD_SUBREAPER, 1)
    runner, pid = socket.socket(fileno=int(sys.argv[1])), os.getpid()
    runner.set_inheritable(False)
    try:
        with contextlib.suppress(ConnectionError):
            ForkServer(runner, Path(sys.argv[2])).serve()
    finally:
        if os.getpid() == pid:
            subreaper.end_family()
    weakref.finalize._exitfunc()  # type: ignore[attr-defined]
    os._exit(0)
