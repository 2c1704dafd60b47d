"""A Python command, run in a fork as a new interpreter would run it."""

from __future__ import annotations

import atexit
import builtins
import contextlib
import ctypes
import gc
import io
import os
import runpy
import sys
import threading
from collections.abc import Sequence
from importlib.machinery import SourceFileLoader
from pathlib import Path
from types import FunctionType, ModuleType
from typing import NoReturn

from ...base.heap import find_instances
from ...client.inputs import recording
from ...client.process import workers
from ..python_command import Script

_FILE = io.IOBase.__base__ or io.IOBase  # the real base class of all files; the abstract one is only registered


def run(script: Script) -> NoReturn:
    """Run the script as `__main__`, and exit."""
    inherited, main = set(sys.modules), ModuleType("__main__")
    vars(main)["__builtins__"] = builtins
    sys.modules["__main__"], sys.argv = main, script.argv
    if "__mp_main__" in sys.modules:  # as multiprocessing does on import, for objects from spawned workers
        sys.modules["__mp_main__"] = main
    sys.path.insert(0, str(script.folder(Path.cwd())))
    recording.start_at_site()  # the fork server has imported fedjob outside a job
    workers.fork_by_default()
    code = _exit_code(script, main)
    try:
        threading._shutdown()  # type: ignore[attr-defined]
    except BaseException as e:  # noqa: BLE001 - the interpreter prints it too, and goes on
        sys.stderr.write("Exception ignored in: threading._shutdown\n")
        sys.__excepthook__(type(e), e, e.__traceback__)
    atexit._run_exitfuncs()
    _finalize([main, *reversed([sys.modules[name] for name in list(sys.modules) if name not in inherited])])
    os._exit(code)


def _exit_code(script: Script, main: ModuleType) -> int:
    try:
        try:
            _execute(script, main)
        except SystemExit:
            raise
        except BaseException as e:  # noqa: BLE001 - what the interpreter does with it
            trace = e.__traceback__
            while trace and trace.tb_frame.f_globals is globals():
                trace = trace.tb_next
            sys.excepthook(type(e), e.with_traceback(trace), trace)
            return 1
    except SystemExit as e:  # also from a hook
        if e.code is None or isinstance(e.code, int):
            return (e.code or 0) & 0xFF
        sys.stderr.write(f"{e.code}\n")
        return 1
    return 0


def _execute(script: Script, main: ModuleType) -> None:
    if script.is_module:
        runpy._run_module_as_main(script.target)  # type: ignore[attr-defined]  # as `python -m` does
        return
    path = Path.cwd() / script.target
    vars(main).update(__file__=str(path), __cached__=None, __loader__=SourceFileLoader("__main__", str(path)))
    exec(compile(path.read_bytes(), path, "exec", dont_inherit=True), vars(main))


def _finalize(modules: Sequence[object]) -> None:
    """Free the variables of modules, which closes the files that the script has left open.

    The interpreter would free the libraries too, which copies their shared memory and takes longer than a small round.
    """
    threading.excepthook = lambda _: None  # daemon threads may miss a variable; the interpreter would stop them
    _flush_files()
    for module in modules:
        variables = vars(module) if type(module) is ModuleType else {}
        for name in [name for name in reversed(variables) if not name.startswith("__")]:
            if not issubclass(type(variables[name]), ModuleType | type | FunctionType):  # destructors use these
                variables[name] = None
    gc.collect()
    _flush_files()
    ctypes.CDLL(None).fflush(None)


def _flush_files() -> None:
    made_here = find_instances(_FILE)  # the inherited are frozen
    for file in (*reversed(made_here), sys.stdout, sys.stderr):
        with contextlib.suppress(Exception):
            file.flush()
