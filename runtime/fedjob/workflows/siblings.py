"""The job's own modules, as one execution of a custom workflow imports them.  PURE

Each execution has its own copies. So it starts as a restarted server would, and a `utils.py` of the workflow never
meets the one that a training script has imported in the same process.
"""

from __future__ import annotations

import builtins
import sys
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from types import ModuleType
from typing import Any

from ..base.sibling_files import Parts, list_files, list_roots

SIBLINGS = "__fedjob_siblings__"  # in the globals of each such module and of the workflow: `Siblings.modules`


class Siblings:
    """Imports the job's files for `main`, the module of the workflow's file. files: their text by path.

    modules: those imported so far, by a name such as "./lib/rules". on_import: is called for each further one.
    """

    def __init__(self, main: ModuleType, workflow_file: str, files: Mapping[str, str]) -> None:
        self._main = main
        self._workflow_file = workflow_file
        self._files = files
        self.modules: dict[str, ModuleType] = {}
        self.on_import: Callable[[str, ModuleType], None] = lambda *_: None
        if files:
            self._connect(main, workflow_file)

    def import_again(self, names: Sequence[str]) -> None:
        """Import the modules that an earlier execution had, as far as they still exist."""
        for name in names:
            if self._exists(parts := tuple(name.split("/")[1:])):
                self._load(parts)

    def list_names(self) -> list[str]:
        """Return the top-level names under which the job's files hide installed packages."""
        folder = self._workflow_file.rpartition("/")[0]
        paths = (path.removeprefix(f"{folder}/") for path in self._files)
        return [path.partition("/")[0].removesuffix(".py") for path in paths]

    def _connect(self, module: ModuleType, file: str) -> None:
        vars(module)[SIBLINGS] = self.modules
        vars(module)["__builtins__"] = {**vars(builtins), "__import__": partial(self._import, file)}

    def _import(
        self,
        importer: str,
        name: str,
        globals: Any = None,  # noqa: A002 - the signature of __import__
        locals: Any = None,  # noqa: A002
        fromlist: Sequence[str] | None = (),
        level: int = 0,
    ) -> ModuleType:
        steps = tuple(filter(None, name.split(".")))
        roots = list_roots(name, level, importer, self._workflow_file)
        root = next((root for root in roots if level or self._exists(root + steps[:1])), None)
        if root is None:
            return builtins.__import__(name, globals, locals, fromlist or (), level)

        module = self._load(root + steps)
        for member in fromlist or ():
            if not hasattr(module, member) and self._exists((*root, *steps, member)):
                self._load((*root, *steps, member))
        return module if fromlist else self._load(root + steps[:1])

    def _exists(self, parts: Parts) -> bool:
        path = "/".join(parts)
        paths = (self._workflow_file, *self._files)
        return not parts or any(each == f"{path}.py" or each.startswith(f"{path}/") for each in paths)

    def _load(self, parts: Parts) -> ModuleType:
        if not self._exists(parts):
            raise ModuleNotFoundError(f"No module named {'.'.join(parts)!r}", name=".".join(parts))
        parent = self._load(parts[:-1]) if parts else None
        name = "/".join((".", *parts))
        if name in self.modules:
            return self.modules[name]
        module = self._main if self._workflow_file in list_files(parts) else self._execute(name, parts)
        if parent is not None:
            setattr(parent, parts[-1], module)
        return module

    def _execute(self, name: str, parts: Parts) -> ModuleType:
        module = ModuleType(".".join((f"{self._main.__name__}_files", *parts)))
        sys.modules[module.__name__] = module  # where dataclasses and pydantic look up annotations
        self.modules[name] = module
        file = next((each for each in list_files(parts) if each in self._files), None)
        if file is not None:  # else a folder without __init__.py
            module.__file__ = file
            self._connect(module, file)
            try:
                exec(compile(self._files[file], file, "exec", dont_inherit=True), vars(module))
            except BaseException:
                del self.modules[name]
                raise
        self.on_import(name, module)
        return module
