"""The libraries that the first site imports, in a file from which the fork server imports them too.

A line is a JSON list: ["library", MODULE], ["own", MODULE] for the user's code, or ["set", VARIABLE, VALUE], as a library
may read at import what the script has set before. Without a value, the variable is unset.
"""

from __future__ import annotations

import contextlib
import json
import os
import sys
import sysconfig
from collections.abc import Iterator, Sequence
from importlib.machinery import PathFinder
from pathlib import Path
from traceback import walk_stack
from types import FrameType

_INSTALLED = ("site-packages", "dist-packages")


def record(path: Path) -> None:
    """Write the imports and the changes of the environment of this process from now on."""
    recorder = _Recorder(path)
    sys.meta_path.insert(0, recorder)
    put, unset = os.putenv, os.unsetenv

    def putenv(name: bytes, value: bytes) -> None:
        recorder.note_variable(os.fsdecode(name), os.fsdecode(value))
        put(name, value)

    def unsetenv(name: bytes) -> None:
        recorder.note_variable(os.fsdecode(name))
        unset(name)

    os.putenv, os.unsetenv = putenv, unsetenv  # type: ignore[assignment]  # `os.environ` calls them


class Reader:
    """Follows the file while the first site writes it."""

    def __init__(self, path: Path) -> None:
        self._path, self._offset = path, 0

    def new(self) -> Iterator[list[str]]:
        """Yield the whole lines that have been added since the last call."""
        with contextlib.suppress(FileNotFoundError), self._path.open("rb") as file:
            file.seek(self._offset)
            for line in file.read().split(b"\n")[:-1]:
                self._offset += len(line) + 1
                yield json.loads(line)


class _Recorder:
    """A finder of modules that only takes notes."""

    def __init__(self, path: Path) -> None:
        self._path, self._pid = path, os.getpid()
        self._written: set[tuple[str, ...]] = set()
        folders = [sysconfig.get_path("stdlib"), *(entry for entry in sys.path if Path(entry).name in _INSTALLED)]
        self._libraries = tuple(f"{folder}{os.sep}" for folder in folders)
        self._kinds = {"fedjob": "library"}  # by package; fedjob also if it is installed as editable

    def find_spec(self, name: str, _path: Sequence[str] | None = None, _target: object = None) -> None:
        """Note an import, and leave it to the next finder."""
        package = name.partition(".")[0]
        if not self._kinds.get(package):
            self._kinds[package] = self._kind(package)
        if kind := self._kinds[package]:
            self.write(kind, name)

    def _kind(self, package: str) -> str:
        """Return "library" for an installed package, "own" for any other on the path, else ""."""
        spec = PathFinder.find_spec(package)
        if spec is None:
            return ""
        places = spec.submodule_search_locations or [spec.origin or ""]
        return "library" if all(place.startswith(self._libraries) for place in places) else "own"

    def note_variable(self, name: str, *value: str) -> None:
        """Note a change, unless a library makes it on import: it does so in the fork server too."""
        files = [frame.f_code.co_filename for frame, _ in walk_stack(None) if _is_import(frame)]
        if not (files and files[0].startswith(self._libraries)):
            self.write("set", name, *value)

    def write(self, *line: str) -> None:
        """Add a line, once."""
        if line not in self._written and os.getpid() == self._pid:
            self._written.add(line)
            with contextlib.suppress(OSError), self._path.open("ab") as file:  # the others then share less
                file.write(json.dumps(line).encode() + b"\n")


def _is_import(frame: FrameType) -> bool:
    return (
        frame.f_code.co_name == "<module>"
        and "__file__" in frame.f_globals
        and frame.f_globals.get("__name__") != "__main__"
    )
