"""The move of a script from its accelerator to the CPU, within a fork.

A fork must not touch the accelerator. So the script's process copies the device's tensors to the host beforehand, and
the fork gives each tensor that memory and reads every mention of the device as the CPU.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import torch
from torch.overrides import TorchFunctionMode, _get_current_function_mode_stack
from torch.utils._device import DeviceContext

from ...base import heap
from . import backward

_HOST = torch.device("cpu")


class HostCopy:
    """The tensors that a process has on its accelerator, copied to the host.

    most_bytes: beyond this total, the largest are left out. A step may not need them, as with a whole dataset.
    Raises MemoryError if a weight of the model is left out.
    """

    def __init__(self, model: torch.nn.Module, most_bytes: int) -> None:
        accelerator = torch.accelerator.current_accelerator()
        assert accelerator is not None
        self._kind = accelerator.type
        self._has_16_bits = any(weight.element_size() < 4 for weight in model.parameters())
        # Freeing device memory or pinned memory can call the driver, so a fork must keep all of it alive.
        self._alive = _find_tensors()
        on_device = [each for each in self._alive if each.device.type == self._kind]
        self._alive += [each.data for each in on_device]
        self._copies = _copy_tensors(on_device, most_bytes)
        self._moved = {id(tensor) for tensor, _ in self._copies}
        for name, weight in model.named_parameters():
            if not weight.is_cpu and id(weight) not in self._moved:
                raise MemoryError(f"{name} is not a plain tensor, or does not fit into the host's free memory")

    def activate(self) -> None:
        """In a fork: compute on the CPU from now on."""
        for tensor, copy in self._copies:
            tensor.data = copy
        for mode in _get_current_function_mode_stack():  # type: ignore[no-untyped-call]
            if isinstance(mode, DeviceContext):  # the default device
                mode.device = _HOST
        _OnHost(self._kind, self._moved).__enter__()  # type: ignore[no-untyped-call]
        _hide_accelerator(self._kind)
        _redirect_autocast(is_needed=self._has_16_bits)
        backward.replace_engine()


def _find_tensors() -> list[torch.Tensor]:
    """Return the tensors that Python refers to, and their gradients."""
    tensors = [each for each in heap.find_instances(torch.Tensor) if not torch.nn.parameter.is_lazy(each)]
    return tensors + [each.grad for each in tensors if each.is_leaf and each.grad is not None]


def _copy_tensors(tensors: list[torch.Tensor], most_bytes: int) -> list[tuple[torch.Tensor, torch.Tensor]]:
    """Return tensors with their copies. Views of one storage remain so."""
    copies = []
    views = defaultdict(list)
    for tensor in tensors:
        if tensor.is_sparse:
            copies.append((tensor, tensor.detach().cpu()))
        elif _is_plain(tensor):
            views[tensor.untyped_storage()].append(tensor)

    for storage in sorted(views, key=len):
        most_bytes -= len(storage)
        if most_bytes < 0:
            break
        memory = storage.cpu()  # type: ignore[no-untyped-call]
        copies += [(tensor, _view_like(tensor, memory)) for tensor in views[storage]]
    return copies


def _is_plain(tensor: torch.Tensor) -> bool:
    """Return whether a storage with strides is all there is to a tensor."""
    is_wrapper = type(tensor).__torch_dispatch__ is not torch.Tensor.__torch_dispatch__
    return torch._C._has_storage(tensor) and not (is_wrapper or tensor.is_nested or tensor.is_quantized)


def _view_like(tensor: torch.Tensor, memory: torch.UntypedStorage) -> torch.Tensor:
    with torch.inference_mode(tensor.is_inference()):
        view = torch.empty(0, dtype=tensor.dtype, device=_HOST)
        return view.set_(memory, tensor.storage_offset(), tensor.shape, tensor.stride())


class _OnHost(TorchFunctionMode):
    """Replaces the accelerator in calls of torch. kind: its type. moved: the ids of the tensors that were on it."""

    def __init__(self, kind: str, moved: set[int]) -> None:
        super().__init__()
        self._kind = kind
        self._moved = moved
        self._generators: defaultdict[torch.Generator, torch.Generator] = defaultdict(torch.Generator)

    def __torch_function__(
        self, func: Callable[..., Any], types: Any, args: Sequence[Any] = (), kwargs: Mapping[str, Any] | None = None
    ) -> Any:
        options = dict(kwargs or {})
        name = getattr(func, "__name__", "")
        if name in (self._kind, "pin_memory"):  # as in `tensor.cuda()`
            return self._transfer(args[0])
        if name == "to" and len(args) > 1 and self._is_accelerator(args[1]):
            args = (self._transfer(args[0]), _HOST, *args[2:])
        if self._is_accelerator(options.get("device")):
            options["device"] = _HOST
            if name == "to":
                args = (self._transfer(args[0]), *args[1:])
        if (generator := options.get("generator")) is not None and self._is_accelerator(generator.device):
            options["generator"] = self._generators[generator]
        options.pop("pin_memory", None)
        return func(*args, **options)

    def _transfer(self, tensor: torch.Tensor) -> torch.Tensor:
        """A script may change a tensor that it has sent to the device, and count on the original to stay the same."""
        return tensor if id(tensor) in self._moved or tensor.requires_grad else tensor.clone()

    def _is_accelerator(self, device: object) -> bool:
        return type(device) is int or (isinstance(device, str | torch.device) and str(device).startswith(self._kind))


def _hide_accelerator(kind: str) -> None:
    """Keep `torch.cuda` and its like from calling the driver."""
    replacements: dict[str, Any] = {
        "is_available": lambda: False,
        "device_count": lambda: 0,
        "current_device": lambda: 0,
        "is_bf16_supported": lambda *_, **__: True,
        "synchronize": lambda *_, **__: None,
        "empty_cache": lambda: None,
    }
    for module in (torch.get_device_module(kind), torch.accelerator):
        vars(module).update(replacements)


def _redirect_autocast(*, is_needed: bool) -> None:
    """Most CPUs are slow with 16 bits, so the device's autocast applies only if the model has such weights."""
    initialize = torch.autocast.__init__

    def initialize_on_host(
        self: Any, device_type: str, dtype: Any = None, enabled: bool = True, cache_enabled: bool | None = None
    ) -> None:
        initialize(self, "cpu", dtype, enabled and (is_needed or device_type == "cpu"), cache_enabled)

    torch.autocast.__init__ = initialize_on_host  # type: ignore[method-assign]
