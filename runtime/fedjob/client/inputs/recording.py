"""Starts the record of a script's inputs, and hooks each library once the script has imported it.

A script usually prepares its data before it joins the job, so the record begins with `import fedjob` at a site.
This module therefore imports nothing slow.
"""

from __future__ import annotations

import contextlib
import os
import sys
import threading
from collections.abc import Sequence
from importlib.machinery import ModuleSpec, SourceFileLoader
from types import ModuleType
from typing import Any

from ...base.environment import CONFIG_VARIABLE
from . import current, data_frames, encoders

_HOOKS = {
    "pandas": data_frames.hook_pandas,
    "sklearn.preprocessing": encoders.hook_one_hot_encoder,
    "sklearn.feature_extraction.text": encoders.hook_vectorizer,
    "transformers.tokenization_utils_base": encoders.hook_tokenizer,
}
_installation = threading.Lock()


def start_at_site() -> None:
    """Record what this process does from now on, if a job has started it."""
    if os.environ.get(CONFIG_VARIABLE):
        current.begin_for_process()
        _watch_libraries()


def start_simulated() -> None:
    """Record what the calling thread does from now on, apart from the other sites in this process."""
    current.begin_for_thread()
    _watch_libraries()


def _watch_libraries() -> None:
    with _installation:
        if any(isinstance(finder, _ImportWatch) for finder in sys.meta_path):
            return
        sys.meta_path.insert(0, _ImportWatch())
        for name in [name for name in _HOOKS if name in sys.modules]:
            _hook_library(name, sys.modules[name])


def _hook_library(name: str, library: ModuleType) -> None:
    with contextlib.suppress(AttributeError, KeyError):  # another version of a library must still load
        _HOOKS[name](library)


class _ImportWatch:
    """A finder that leaves each import to the other finders, and hooks a library once it is loaded."""

    def find_spec(self, name: str, path: Sequence[str] | None = None, target: Any = None) -> ModuleSpec | None:
        """See `importlib.abc.MetaPathFinder.find_spec`."""
        if name not in _HOOKS:
            return None
        later = sys.meta_path[sys.meta_path.index(self) + 1 :]
        specs = (finder.find_spec(name, path, target) for finder in later if hasattr(finder, "find_spec"))
        spec = next(filter(None, specs), None)
        if spec is not None and type(spec.loader) is SourceFileLoader:
            spec.loader = _HookingLoader(spec.loader.name, spec.loader.path)
        return spec


class _HookingLoader(SourceFileLoader):
    """The loader of a library that has hooks."""

    def exec_module(self, module: ModuleType) -> None:
        """Run the library, and hook it."""
        super().exec_module(module)
        _hook_library(self.name, module)
