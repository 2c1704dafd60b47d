"""The installed modules that are part of a custom workflow, so that their globals are its state.  PURE

General libraries are left out. Their globals are caches and flags of one process, which a restart must not restore.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Mapping
from functools import partial
from types import FunctionType, MethodType, ModuleType
from typing import Any

_NEVER = sys.stdlib_module_names | {"fedjob", "numpy", "pydantic", "__main__"}


def find_extension_modules(algorithm: Any, files: Iterable[Mapping[str, Any]]) -> dict[str, ModuleType]:
    """Return the loaded modules of the package that defines the algorithm, and of those that import fedjob.

    files: the globals of the job's files; only packages that they refer to count.
    """
    found: dict[str, ModuleType] = {}
    for package in sorted({_name_package(value) for names in files for value in names.values()} - _NEVER):
        modules = _list_modules(package)
        used = (_name_package(value) for module in modules.values() for value in list(vars(module).values()))
        if package == _name_package(algorithm) or "fedjob" in used:
            found |= modules
    return found


def _list_modules(package: str) -> dict[str, ModuleType]:
    """Return a package's loaded modules. The job's own files have no spec."""
    loaded = ((name, module) for name, module in sys.modules.copy().items() if name.partition(".")[0] == package)
    return {name: module for name, module in loaded if type(module) is ModuleType and module.__spec__}


def _name_package(value: Any) -> str:
    """Return the package that a value comes from, without waking a lazy proxy."""
    kind = type(value)
    if kind is partial:
        return _name_package(value.func)
    if kind is ModuleType:
        return str(value.__name__).partition(".")[0]
    definition = value if issubclass(kind, FunctionType | MethodType | type) else kind
    return str(getattr(definition, "__module__", "builtins")).partition(".")[0]
