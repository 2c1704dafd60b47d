"""Whether a script goes on to use its model after its loop, judged by its source.

Hooks on the module would tell for certain, but they would end up in pickled and compiled models, and arrays have none.
"""

from __future__ import annotations

import ast
import contextlib
import inspect
import linecache
import sysconfig
import threading
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from types import FrameType, FunctionType
from typing import Any
from weakref import WeakValueDictionary

from ..tensors import torch_module
from .frozen import is_dense, is_module

_LIBRARIES = (str(Path(__file__).parents[1]), *(sysconfig.get_path(name) for name in ("stdlib", "purelib", "platlib")))
_DEPTH = 3  # as from a function to a trainer, its wrapper and the module
_SCOPES = ast.FunctionDef | ast.AsyncFunctionDef | ast.Module
_PARSING = threading.Lock()  # in Python 3.11.5 to 3.11.7, parses that overlap raise SystemError (gh-106905)


class SentModule:
    """Stands for the module whose state dict a script has offered or sent. It keeps no tensor alive."""

    def __init__(self) -> None:
        self._storages = WeakValueDictionary[int, Any]()

    def __bool__(self) -> bool:
        """Return whether any of that memory is still in use."""
        return bool(self._storages)

    def add(self, params: Any) -> None:
        """Note the memory of a state dict."""
        if isinstance(params, Mapping) and torch_module.loaded() is not None:
            self._storages.update({id(storage): storage for storage in _storages(params.values())})

    def matches(self, value: Any) -> bool:
        """Return whether a value is a module with parameters in that memory."""
        parameters = value.parameters() if is_module(value) else ()
        return any(id(storage) in self._storages for storage in _storages(parameters))


def _storages(tensors: Iterable[Any]) -> Iterator[Any]:
    with contextlib.suppress(RuntimeError):  # a device whose tensors have no storage
        yield from (each.untyped_storage() for each in tensors if is_dense(each))


def uses(model: Any) -> bool:
    """Return whether the callers' code after the loop that they are in names the model, or something that has it."""
    in_loop = False
    for frame in _script_frames():
        try:
            with _PARSING:
                tree = ast.parse("".join(linecache.getlines(frame.f_code.co_filename)))
        except (SyntaxError, ValueError, RecursionError, SystemError):  # the file has changed, or other code parses too
            continue
        around = [node for node in ast.walk(tree) if _spans(node, frame.f_lineno)]  # from the outside in
        scope = [tree, *(node for node in around if isinstance(node, _SCOPES))][-1]
        loops = [node for node in ast.walk(scope) if isinstance(node, ast.While | ast.For) and node in around]
        in_loop = in_loop or bool(loops)
        end = (loops[0].end_lineno or 0) if loops else frame.f_lineno
        known = {**frame.f_globals, **frame.f_locals}
        names = {node.id for node in ast.walk(scope) if isinstance(node, ast.Name) and node.lineno > end}
        if in_loop and any(_has(known.get(name), model, _DEPTH) for name in names):
            return True
    return False


def _script_frames() -> Iterator[FrameType]:
    frame = inspect.currentframe()
    while frame is not None:
        if frame.f_globals.get("__name__") == "__main__" or not frame.f_code.co_filename.startswith(_LIBRARIES):
            yield frame
        frame = frame.f_back


def _spans(node: ast.AST, line: int) -> bool:
    return isinstance(node, ast.stmt) and node.lineno <= line <= (node.end_lineno or 0)


def _has(value: Any, model: Any, depth: int) -> bool:
    with contextlib.suppress(Exception):  # inspecting a script's objects can raise, and this check only warns
        if value is model or (isinstance(model, SentModule) and model.matches(value)):
            return True
        return bool(depth) and any(_has(each, model, depth - 1) for each in _referents(value))
    return False


def _referents(value: Any) -> list[Any]:
    if inspect.ismodule(value) or inspect.isclass(value) or type(value).__module__.startswith("fedjob"):
        return []
    if isinstance(value, FunctionType):
        return [value.__globals__.get(name) for name in value.__code__.co_names]
    submodules = value.children() if is_module(value) else ()  # torch keeps them apart
    return [*getattr(value, "__dict__", {}).values(), *submodules]
