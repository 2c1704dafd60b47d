"""`torch.amp.GradScaler` across the cut of split learning.

A scaler knows only the optimizers of its process, and nothing in a gradient shows its scale. `install` therefore wraps
the methods of the class, which behave as before for a loss that does not come from the top.
"""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from typing import Any
from weakref import WeakKeyDictionary

import torch

# A scaler whose update the top awaits -> whether the top has overflowed, and how to tell it whether to step.
awaited: WeakKeyDictionary[Any, tuple[bool, Callable[[bool], None]]] = WeakKeyDictionary()
_unscaled: ContextVar[bool] = ContextVar("unscaled", default=False)  # simulated sites share a thread


@functools.cache
def install() -> None:
    """Wrap the methods of GradScaler, once."""
    kind: Any = torch.amp.GradScaler
    for name, around in (("scale", _scale), ("unscale_", _unscale), ("step", _step), ("update", _update)):
        setattr(kind, name, _wrapped(getattr(kind, name), around))


@contextlib.contextmanager
def already_unscaled() -> Iterator[None]:
    """Let scalers pass the gradients of the top to its optimizer as they are."""
    token = _unscaled.set(True)
    try:
        yield
    finally:
        _unscaled.reset(token)


def _wrapped(method: Any, around: Callable[..., Any]) -> Any:
    @functools.wraps(method)
    def call(scaler: Any, *args: Any, **options: Any) -> Any:
        return around(method, scaler, *args, **options) if scaler.is_enabled() else method(scaler, *args, **options)

    return call


def _scale(method: Any, scaler: Any, outputs: Any) -> Any:
    """Give the scaler to the cut's node in the graph of the loss, which has the attribute `scaler` for it."""
    scaled = method(scaler, outputs)
    nodes: list[Any] = [
        getattr(each, "grad_fn", None) for each in (scaled if isinstance(scaled, list | tuple) else [scaled])
    ]
    seen: set[Any] = {None}
    while nodes:
        if (node := nodes.pop()) in seen:
            continue
        seen.add(node)
        if hasattr(node, "remote") and hasattr(node, "scaler"):
            node.scaler = scaler
        else:
            nodes += (each for each, _ in node.next_functions)
    return scaled


def _unscale(method: Any, scaler: Any, optimizer: Any) -> None:
    if not _unscaled.get():
        method(scaler, optimizer)


def _step(method: Any, scaler: Any, optimizer: Any, *args: Any, **options: Any) -> Any:
    step = optimizer.step if _unscaled.get() else functools.partial(method, scaler, optimizer)
    return step(*args, **options)


def _update(method: Any, scaler: Any, new_scale: Any = None) -> None:
    """Tell the top whether the step was taken."""
    if _unscaled.get():
        return
    if scaler not in awaited:
        method(scaler, new_scale)
        return
    overflowed, tell = awaited.pop(scaler)
    checks = [each["found_inf_per_device"] for each in scaler._per_optimizer_states.values()]
    skipped = any(found.item() for each in checks for found in each.values())
    if overflowed and not skipped and new_scale is None:  # frozen layers below the cut show the scaler nothing
        new_scale = scaler.get_scale() * scaler.get_backoff_factor()
    method(scaler, new_scale)
    tell(not skipped)
