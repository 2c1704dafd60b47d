"""The settings that PyTorch keeps for each thread, which simulated sites would otherwise share.

PyTorch has no public way to switch them as a whole, so this module uses the functions behind its context managers.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

from ...tensors import torch_module


@contextmanager
def set_aside() -> Iterator[None]:
    """Run a block with the settings of a new thread, and restore the caller's afterwards.

    Blocks of different greenlets may end in any order.
    """
    with ExitStack() as restore:
        if torch := _imported_torch():
            # When they end, these guards restore all modes of autograd and the thread's dispatch keys.
            restore.enter_context(torch._C._InferenceMode(False))
            restore.enter_context(torch._C._EnableTorchFunction())
            _reset(torch, restore.callback)
        try:
            yield
        finally:
            if torch := _imported_torch():  # a script may have imported it, and may have ended with other settings
                _reset(torch, lambda *_: None)


def keep_backward_in_thread() -> None:
    """Let `backward` run in the calling thread on a GPU too: a site cannot pause in a thread of autograd."""
    if torch := _imported_torch():
        torch.autograd.set_multithreading_enabled(False)


def is_in_backward() -> bool:
    """Return whether a backward pass is under way in this thread."""
    torch = _imported_torch()
    return torch is not None and torch._C._current_graph_task_id() != -1


def _imported_torch() -> Any:
    torch = torch_module.loaded()
    return torch if hasattr(torch, "autograd") else None


def _reset(torch: Any, undo: Callable[..., object]) -> None:
    """Give the thread its default settings. undo: gets each function that restores one, and its arguments."""
    _empty_stacks(torch, undo)
    _reset_autocast(torch, undo)
    _reset_devices(torch, undo)
    torch._C._set_grad_enabled(True)
    torch._C._set_multithreading_enabled(True)


def _empty_stacks(torch: Any, undo: Callable[..., object]) -> None:
    """Leave all function modes, dispatch modes, transforms of `torch.func` and hooks for saved tensors."""
    core, dispatch = torch._C, torch.utils._python_dispatch
    while core._len_torch_function_stack():
        undo(core._push_on_torch_function_stack, core._pop_torch_function_stack())
    while core._len_torch_dispatch_stack():
        undo(dispatch._push_mode, dispatch._pop_mode())
    while core._functorch.peek_interpreter_stack() is not None:
        undo(core._functorch.push_dynamic_layer_stack, core._functorch.pop_dynamic_layer_stack())
    top_hooks = getattr(core._autograd, "_top_saved_tensors_default_hooks", None)  # older versions lack it
    while top_hooks is not None and (hooks := top_hooks(True)) is not None:
        core._autograd._pop_saved_tensors_default_hooks()
        undo(core._autograd._push_saved_tensors_default_hooks, *hooks)


def _reset_autocast(torch: Any, undo: Callable[..., object]) -> None:
    defaults = {"cpu": torch.bfloat16, "cuda": torch.float16, "mps": torch.float16, "xpu": torch.float16}
    for device, dtype in defaults.items():
        if torch.amp.is_autocast_available(device):
            undo(torch.set_autocast_enabled, device, torch.is_autocast_enabled(device))
            undo(torch.set_autocast_dtype, device, torch.get_autocast_dtype(device))
            torch.set_autocast_enabled(device, False)
            torch.set_autocast_dtype(device, dtype)
    undo(torch.set_autocast_cache_enabled, torch.is_autocast_cache_enabled())
    torch.set_autocast_cache_enabled(True)

    # The cache of cast weights is cleared when the outermost block ends. Its depth can be read only by changing it.
    while torch.autocast_decrement_nesting() >= 0:
        undo(torch.autocast_increment_nesting)
    torch.autocast_increment_nesting()


def _reset_devices(torch: Any, undo: Callable[..., object]) -> None:
    """Forget the default device, whose function mode has left the stack, and select the GPU's default stream."""
    default = torch._GLOBAL_DEVICE_CONTEXT
    undo(setattr, default, "device_context", getattr(default, "device_context", None))
    default.device_context = None
    if devices := getattr(torch.utils, "_device", None):
        undo(setattr, devices, "CURRENT_DEVICE", devices.CURRENT_DEVICE)
        devices.CURRENT_DEVICE = None
    if torch.cuda.is_initialized():
        undo(torch.cuda.set_stream, torch.cuda.current_stream())  # also selects the stream's device
        torch.cuda.set_stream(torch.cuda.default_stream())
