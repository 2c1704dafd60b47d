"""Imports in the fork server, and whether a fork of it then behaves as a process that imports the same itself."""

from __future__ import annotations

import contextlib
import importlib
import os
import sys
import tempfile
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path, PurePath
from types import ModuleType
from typing import Any

from .reseed import Generators

_PREFIX = "FEDJOB_"  # of the variables that differ between sites
# What a package imports only once a site trains or exits, which the first has not yet done when the others are forked.
_LATER = {
    "torch": ("torch._dynamo", "torch.profiler._cupti_monitor", "tabulate"),
    "numpy": ("numpy.random",),
    "fedjob.client.connection": ("fedjob.client.weights.temporaries",),
}
_FORK_SAFE_THREADS = ("jemalloc_bg_thd",)  # of pyarrow's allocator, which handles forks
# Packages that remember a folder on import, but keep no data of a site there.
_HARMLESS_FOLDERS = {*sys.stdlib_module_names, "multiprocess", "rich", "torch", "transformers"}
_STATELESS_FILES = ("/dev/null", "/dev/random", "/dev/urandom")


class Preload:
    """The libraries of a fork server. folder: from which the script imports its own modules. argv: of the first site.

    unsafe: why a fork would differ from a new process; "" if it would not.
    assumed: by module, the variables that its import has read, with the values that they had.
    """

    def __init__(self, folder: Path, argv: Sequence[str]) -> None:
        sys.argv = self._argv = _Arguments(argv)
        self._first_argv = list(argv)
        self._made: list[str] = []  # temporary folders
        self.assumed: dict[str, dict[str, str | None]] = {}
        self.generators = Generators()
        self._own = {path.stem for path in folder.glob("*.py")} | {p.parent.name for p in folder.glob("*/__init__.py")}
        self._before: dict[str, str | None] = {}  # the variables that the script has changed
        self._inherited: list[tuple[str, str]] = []  # module and variable, where the script had not
        self._files = _open_files()
        self.unsafe = self._hidden_module()

    def follow(self, lines: Iterable[list[str]]) -> None:
        """Repeat what the first site has done."""
        for kind, name, *value in lines:
            if kind == "own":
                self._own.add(name.partition(".")[0])
            elif kind == "library":
                self._import(name)
            elif not name.startswith(_PREFIX):
                self._before.setdefault(name, os.environ.get(name))
                _assign(name, next(iter(value), None))

    def finish(self) -> None:
        """Import what sites need later, undo the script's variables, and decide whether to fork."""
        for name in [name for package, names in _LATER.items() if package in sys.modules for name in names]:
            self._import(name)
        if "fedjob.api.config" in sys.modules:
            for model in (sys.modules["fedjob.api.config"].SiteConfig, sys.modules["fedjob.api.config"].Ranks):
                model.model_rebuild()  # else each site builds its validator
        for name, before in self._before.items():
            _assign(name, before)
        for module, name in self._inherited:  # a fork has them as the libraries have left them
            self.assumed.setdefault(module, {}).setdefault(name, os.environ.get(name))
        self.generators.collect()
        checks = (self._hidden_module, self._open_file, self._kept_folder, _thread, self.generators.objection)
        self.unsafe = self.unsafe or next(filter(None, (check() for check in checks)), "")

    def objection(self, argv: Sequence[str]) -> str:
        """Return why a site with this command line cannot be a fork; "" if it can."""
        parsed = self._argv.was_read and list(argv) != self._first_argv
        return self.unsafe or ("a library reads the arguments on import, which differ between sites" if parsed else "")

    def _import(self, name: str) -> None:
        if name not in sys.modules and not self.unsafe:
            with self._watching(name), contextlib.suppress(Exception, SystemExit):  # as the site may have
                importlib.import_module(name)

    @contextlib.contextmanager
    def _watching(self, module: str) -> Iterator[None]:
        """Note the folders that an import makes, and the variables that it reads.

        `getenv`, `get` and `in` all end in `__getitem__`.
        """
        kind, started = type(os.environ), {name: os.environ.get(name) for name in self._before}
        before, mkdtemp = kind.__getitem__, tempfile.mkdtemp

        def make(*arguments: Any, **options: Any) -> Any:
            self._made.append(os.fsdecode(made := mkdtemp(*arguments, **options)))
            return made

        def get(environment: Any, name: Any) -> Any:
            if isinstance(name, str) and name.startswith(_PREFIX):
                self.unsafe = self.unsafe or f"importing {module} reads {name}, which differs between sites"
            elif name in self._before:
                self.assumed.setdefault(module, {}).setdefault(name, started.get(name))
            elif isinstance(name, str):
                self._inherited.append((module, name))
            return before(environment, name)

        kind.__getitem__, tempfile.mkdtemp = get, make  # type: ignore[method-assign]
        try:
            yield
        finally:
            kind.__getitem__, tempfile.mkdtemp = before, mkdtemp  # type: ignore[method-assign]

    def _hidden_module(self) -> str:
        both = sorted(self._own & sys.modules.keys() - {"__main__", *sys.builtin_module_names})
        return f"the script's module {both[0]} has the name of an installed one" if both else ""

    def _open_file(self) -> str:
        """Forks would share the position in a file, or the other end of a socket."""
        new = sorted(_open_files() - self._files - set(_STATELESS_FILES))
        return f"a library opens {new[0]} on import" if new else ""

    def _kept_folder(self) -> str:
        """Forks would all write to a folder that a library has chosen for one process."""
        folders = (str(Path.cwd()), *self._made)
        for name, module in list(sys.modules.items()):
            if name.partition(".")[0] not in _HARMLESS_FOLDERS and type(module) is ModuleType:
                paths = (v for k, v in vars(module).items() if issubclass(type(v), str | PurePath) and k[:2] != "__")
                if any(str(path).startswith(folders) for path in paths):
                    return f"{name} keeps the working directory or a temporary one on import"
        return ""


class _Arguments(list[str]):
    """`sys.argv`, which notes a read of more than the script's name."""

    was_read = False

    def __getitem__(self, index: Any) -> Any:
        self.was_read |= index != 0
        return super().__getitem__(index)


def _assign(name: str, value: str | None) -> None:
    if value is None:
        os.environ.pop(name, None)
    else:
        os.environ[name] = value


def _open_files() -> set[str]:
    found = set()
    for link in Path("/proc/self/fd").iterdir():
        with contextlib.suppress(OSError):  # that of this listing
            found |= {str(link.readlink())} if int(link.name) > 2 else set()
    return found


def _thread() -> str:
    """A fork lacks all other threads, but has the locks that they hold."""
    if (child := os.fork()) == 0:  # OpenBLAS ends its threads at the first fork
        os._exit(0)
    os.waitpid(child, 0)
    for task in Path("/proc/self/task").iterdir():
        with contextlib.suppress(OSError):
            name = (task / "comm").read_text(encoding="utf-8", errors="replace").strip()
            if int(task.name) != os.getpid() and name not in _FORK_SAFE_THREADS:
                return "a library starts a thread on import"
    return ""
