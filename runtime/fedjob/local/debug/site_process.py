"""What a script takes for its own process: environment, arguments, working directory, modules and exit handlers."""

from __future__ import annotations

import atexit
import builtins
import contextlib
import logging
import os
import runpy
import sys
import threading
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Any

from ... import client
from .. import python_command
from . import library_state
from .modules import OwnModules


class SiteProcess:
    """The state of a site's process, which is in force only while that site runs.

    words: the arguments of `python`. directory: the site's copy of the folder `source`.
    """

    def __init__(self, words: list[str], directory: Path, environment: Mapping[str, str], source: Path) -> None:
        command = python_command.parse(words)
        assert command is not None
        self._command = command
        self._directory = directory
        self._environment = dict(environment)
        self._modules = OwnModules(directory, source, command.folder(directory))
        self._libraries = contextlib.ExitStack()
        self._exit_handlers: list[tuple[object, Callable[[], object]]] = []
        search_path = [str(directory / each) for each in environment.get("PYTHONPATH", "").split(os.pathsep) if each]
        self._attributes: dict[tuple[object, str], object] = {
            (sys, "argv"): command.argv,
            (sys, "orig_argv"): [sys.executable, *words],
            (sys, "path"): [str(command.folder(directory)), *search_path, *sys.path],
            (sys, "stdout"): sys.stdout,
            (sys, "stderr"): sys.stderr,
            (sys, "excepthook"): sys.excepthook,
            (threading, "excepthook"): threading.excepthook,
            (logging.root, "handlers"): [],
            (logging.getLogger("__main__"), "handlers"): [],
            (atexit, "register"): self._register,
            (atexit, "unregister"): self._unregister,
            (client, "_client"): None,
        }
        self._log_level = logging.WARNING

    def give(self, owner: object, name: str, value: object) -> None:
        """Let an attribute have a value of its own at this site."""
        self._attributes[owner, name] = value

    @contextlib.contextmanager
    def entered(self) -> Iterator[None]:
        """Run a block as this site."""
        self._swap()
        self._libraries.close()
        try:
            with self._modules.imported():
                yield
        finally:
            self._libraries = library_state.set_aside()
            self._swap()

    def run_script(self) -> None:
        """Run the script as `__main__`."""
        variables = vars(self._modules.main)
        variables["__builtins__"] = builtins
        if self._command.is_module:
            runpy._run_module_as_main(self._command.target)  # type: ignore[attr-defined]  # as `python -m` does
            return
        loader = self._modules.loader("__main__", str(Path.cwd() / self._command.target))
        variables.update(__file__=loader.path, __cached__=None, __loader__=loader)
        exec(loader.get_code("__main__"), variables)

    def run_exit_handlers(self) -> None:
        """Call what the site has registered with `atexit`."""
        while self._exit_handlers:
            _, handler = self._exit_handlers.pop()
            try:
                handler()
            except BaseException as e:  # noqa: BLE001 - as the interpreter does
                sys.__excepthook__(type(e), e, e.__traceback__)

    def _swap(self) -> None:
        """Exchange the stored state with that of the real process."""
        for (owner, name), value in self._attributes.items():
            self._attributes[owner, name] = getattr(owner, name)
            setattr(owner, name, value)

        directory = Path.cwd()
        os.chdir(self._directory)
        self._directory = directory

        environment = dict(os.environ)
        for name in environment.keys() - self._environment.keys():
            del os.environ[name]
        os.environ.update(self._environment.items() - environment.items())
        self._environment = environment

        level = logging.root.level
        logging.root.setLevel(self._log_level)
        self._log_level = level

    def _register(self, function: Callable[..., object], /, *args: Any, **kwargs: Any) -> object:
        self._exit_handlers.append((function, partial(function, *args, **kwargs)))
        return function

    def _unregister(self, function: object) -> None:
        self._exit_handlers = [each for each in self._exit_handlers if each[0] != function]
