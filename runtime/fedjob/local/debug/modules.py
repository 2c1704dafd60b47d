"""The user's modules, of which each site has its own, as opposed to the installed libraries, which all sites share."""

from __future__ import annotations

import contextlib
import os
import sys
import sysconfig
from collections.abc import Iterator
from functools import partial
from importlib import machinery
from pathlib import Path
from types import CodeType, ModuleType

_MAIN = ("__main__", "__mp_main__")  # multiprocessing adds the second name


class OriginalLoader(machinery.SourceFileLoader):
    """Loads a site's copy of a file under the name of the original, in which the user sets breakpoints."""

    def __init__(self, copies: Path, originals: Path, name: str, path: str) -> None:
        super().__init__(name, path)
        self._original = originals / os.path.relpath(path, copies)

    def get_code(self, fullname: str) -> CodeType:  # noqa: ARG002
        """Compile the file. A cached one would have the name of the copy."""
        source = self.get_data(self.path)
        is_copy = self._original.is_file() and self._original.read_bytes() == source
        return compile(source, str(self._original) if is_copy else self.path, "exec", dont_inherit=True)


class OwnModules:
    """The modules of one site. directory: its copy of the folder `source`. first: the first entry of its `sys.path`."""

    def __init__(self, directory: Path, source: Path, first: Path) -> None:
        self.main = ModuleType("__main__")
        self.loader = partial(OriginalLoader, directory, source)
        self._directory = directory
        self._modules = dict.fromkeys(_MAIN, self.main)
        self._libraries = _library_folders()
        names = {path.stem for path in first.glob("*.py")} | {path.parent.name for path in first.glob("*/__init__.py")}
        self._preloaded = {name.partition(".")[0] for name in sys.modules} - names
        # Such as a statistics.py beside the script, if the server has imported Python's.
        self._hidden = [name for name in sys.modules if name.partition(".")[0] in names - {"fedjob"}]
        sys.path_hooks.insert(0, self._find_in)

    @contextlib.contextmanager
    def imported(self) -> Iterator[None]:
        """Have the site's modules in `sys.modules` during a block, and keep those that the block imports."""
        displaced = {name: sys.modules.pop(name) for name in {*self._modules, *self._hidden} & sys.modules.keys()}
        shared = set(sys.modules)
        sys.modules.update(self._modules)
        try:
            yield
        finally:
            own = [name for name in sys.modules.keys() - shared if name in self._modules or self._is_own(name)]
            self._modules = {name: sys.modules.pop(name) for name in own}
            sys.modules.update(displaced)
            for entry in [entry for entry in sys.path_importer_cache if not Path(entry).is_absolute()]:
                del sys.path_importer_cache[entry]  # it leads to another folder at the next site

    def _is_own(self, name: str) -> bool:
        top = name.partition(".")[0]
        package = sys.modules.get(top)
        if top in self._preloaded or not isinstance(package, ModuleType):
            return False
        variables = vars(package)
        places = [variables["__file__"]] if variables.get("__file__") else list(variables.get("__path__", ()))
        return any(not place.startswith(self._libraries) for place in places)

    def _find_in(self, entry: str) -> machinery.FileFinder:
        folder = Path(entry).absolute()
        if not (folder.is_relative_to(self._directory) and folder.is_dir()) or entry.startswith(self._libraries):
            raise ImportError(entry)  # the next hook takes it
        return machinery.FileFinder(
            entry,
            (machinery.ExtensionFileLoader, machinery.EXTENSION_SUFFIXES),
            (self.loader, machinery.SOURCE_SUFFIXES),  # type: ignore[arg-type]
            (machinery.SourcelessFileLoader, machinery.BYTECODE_SUFFIXES),
        )


def _library_folders() -> tuple[str, ...]:
    installed = [entry for entry in sys.path if any(Path(entry).glob("*.dist-info"))]
    return tuple(f"{folder}{os.sep}" for folder in (sysconfig.get_path("stdlib"), *installed))
