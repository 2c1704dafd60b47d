"""Follows the forward passes of torch modules, and the optimizers' steps, on the script's thread."""

from __future__ import annotations

import sys
import threading
import warnings
import weakref
from abc import ABC, abstractmethod
from collections.abc import Callable
from functools import partial
from typing import Any

from ...tensors import torch_module
from .optimizer_watch import watch_steps

_HOOK_WARNING = r"Using `torch\.compile\(module\)` when there are global hooks"
_thread = threading.local()  # is_script: the thread runs a site's script; `fedjob.testing` has one for each site


class ForwardWatch(ABC):
    """Sees each forward pass from its creation until it is stopped or freed.

    steps: the number of optimizer steps in that time. It sees nothing in a script that compiles, because removing the
    hook would make PyTorch compile again.
    """

    def __init__(self) -> None:
        self.steps = 0
        self._script_thread = threading.get_ident()
        self._is_blind = False
        self._remove_hook: Callable[[], object] | None = None
        _thread.is_script = True
        torch = torch_module.loaded()
        if torch is None or _has_compiled():
            return
        warnings.filterwarnings("ignore", _HOOK_WARNING)  # the script may compile later
        hook = partial(_before_forward, weakref.ref(self))
        handle = torch.nn.modules.module.register_module_forward_pre_hook(hook)
        self._remove_hook = weakref.finalize(self, handle.remove)
        watch_steps(self)

    @property
    def may_have_missed(self) -> bool:
        """Whether the script may have run passes that the watch has not followed."""
        return self._is_blind or _has_compiled()

    @abstractmethod
    def note_forward(self, module: Any, inputs: tuple[Any, ...]) -> None:
        """Record a pass of a module."""

    def note_step(self, optimizer: Any) -> None:  # noqa: ARG002
        """Count a step; see `watch_steps`."""
        self.steps += self.is_on_script_thread()

    def is_on_script_thread(self) -> bool:
        """Return whether the caller runs on the thread that has created the watch."""
        return threading.get_ident() == self._script_thread

    def give_up(self) -> None:
        """Stop for a pass that cannot be judged."""
        self._is_blind = True
        self.stop()

    def stop(self) -> None:
        """Remove the hook, which slows down every module of the process."""
        if self._remove_hook is not None:
            self._remove_hook()


def _before_forward(reference: weakref.ref[ForwardWatch], module: Any, inputs: tuple[Any, ...]) -> None:
    if torch_module.loaded().compiler.is_compiling():
        return
    watch = reference()
    if watch is None:
        return
    if type(module).__name__ == "OptimizedModule":  # the hook must be gone before PyTorch compiles the module
        watch.give_up()
    elif watch.is_on_script_thread():
        watch.note_forward(module, inputs)
    elif not getattr(_thread, "is_script", False):
        watch.give_up()


def _has_compiled() -> bool:
    """Return whether the process has called `torch.compile`, for which PyTorch has no public query."""
    backends = getattr(sys.modules.get("torch._dynamo.eval_frame"), "cached_backends", {})
    return any(map(callable, list(backends.values())))
