"""The installed modules that a custom workflow uses, whose globals are part of its state.

Any package may hold an algorithm's state, so each one counts unless it is known to be stateless.
"""

from __future__ import annotations

import importlib
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import cache, partial
from importlib.machinery import ModuleSpec, SourceFileLoader
from types import ModuleType

from ..base.sibling_files import list_imports

# Their globals are caches and flags of one process, which a restart must not restore.
_STATELESS = sys.stdlib_module_names | {
    "__main__", "blake3", "click", "cryptography", "fedjob", "flax", "google", "grpc", "jax", "joblib", "keras",
    "loguru", "matplotlib", "ml_dtypes", "mlflow", "mpmath", "networkx", "numba", "numpy", "optax", "pandas", "peft",
    "polars", "prometheus_client", "pyarrow", "pydantic", "pydantic_core", "pytest", "requests", "rich", "safetensors",
    "scipy", "six", "sklearn", "statsmodels", "sympy", "tensorflow", "torch", "tqdm", "transformers",
    "typing_extensions", "wandb", "xgboost", "yaml",
}  # fmt: skip


class ExtensionModules:
    """Passes each module that the sources import, directly or not, to `watch` before the workflow can change it.

    names: the modules that it has passed.
    """

    def __init__(
        self, sources: Iterable[str], stateless: Iterable[str], watch: Callable[[str, ModuleType], None]
    ) -> None:
        self._stateless = _STATELESS.union(stateless)
        self._packages = {package for source in sources for package in _list_packages(source)} - self._stateless
        self._watch = watch
        self._open_imports = 0
        self.names: set[str] = set()
        self._watch_loaded()

    def import_again(self, names: Sequence[str]) -> None:
        """Import the modules that an earlier execution had, as far as they still exist."""
        self._packages |= {name.partition(".")[0] for name in names} - self._stateless
        for name in names:
            with suppress(ModuleNotFoundError):
                importlib.import_module(name)
        self._watch_loaded()

    def advise(self, module: str) -> str:
        """Return a remark on a module's variable that cannot be saved; "" unless it belongs to a package."""
        if module not in self.names:
            return ""
        return f" (if it is only a cache, set STATELESS = [{module.partition('.')[0]!r}])"

    @contextmanager
    def following_imports(self) -> Iterator[None]:
        """Also notice the modules that functions import while they run."""
        sys.meta_path.insert(0, self)
        try:
            yield
        finally:
            sys.meta_path.remove(self)

    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        """Return the spec that Python would find, with a loader that reports the end of the import."""
        if not self._is_wanted(name):
            return None
        finders = (each for each in sys.meta_path if not isinstance(each, ExtensionModules))
        spec = next(filter(None, (finder.find_spec(name, path, target) for finder in finders)), None)
        if spec is not None and isinstance(spec.loader, SourceFileLoader):
            vars(spec.loader)["exec_module"] = partial(self._execute, spec.loader)
        return spec

    def _execute(self, loader: SourceFileLoader, module: ModuleType) -> None:
        del vars(loader)["exec_module"]
        self._open_imports += 1
        try:
            loader.exec_module(module)
        finally:
            self._open_imports -= 1
        if not self._open_imports:  # until then, modules may still fill each other's registries
            self._watch_loaded()

    def _is_wanted(self, name: str) -> bool:
        return name not in self.names and name.partition(".")[0] in self._packages

    def _watch_loaded(self) -> None:
        while found := {name: each for name, each in sys.modules.copy().items() if each and self._is_wanted(name)}:
            self.names |= found.keys()
            for name, module in found.items():
                self._packages |= _list_packages(_read_source(module)) - self._stateless
                self._watch(name, module)


def _read_source(module: ModuleType) -> str:
    """Return a module's text; "" if it is compiled or generated."""
    with suppress(AttributeError, ImportError, KeyError):
        return str(vars(module)["__loader__"].get_source(module.__name__) or "")
    return ""


@cache
def _list_packages(source: str) -> frozenset[str]:
    return frozenset(name.partition(".")[0] for name, level in list_imports(source) if not level)
