"""Receiving into torch tensors whose memory cannot take a file's bytes as they are.  PURE

Such a tensor is on a GPU, has other strides (channels_last), or has another dtype.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from . import torch_module
from .dtypes import ITEM_BYTES, NAMES
from .extents import address_of


def accepts(name: str, own: Any, shape: tuple[int, ...]) -> bool:
    """Return whether `own` is a plain torch tensor of this shape. Raises ValueError if it is sharded."""
    torch = torch_module.loaded()
    if torch is None or not isinstance(own, torch.Tensor):
        return False
    if type(own).__name__ == "DTensor":
        raise ValueError(
            f"{name!r} is a DTensor, which is sharded across devices (FSDP2) and cannot be filled in place; pass the "
            "params of fedjob.receive(), without into=, to torch.distributed.checkpoint.state_dict."
            "set_model_state_dict with StateDictOptions(full_state_dict=True)"
        )
    plain = type(own).__torch_dispatch__ is torch.Tensor.__torch_dispatch__ and not own.is_quantized
    return bool(plain and own.layout == torch.strided and tuple(own.shape) == shape)


def place(target: memoryview | Staged) -> object:
    """Return a key that is equal for targets that are the same memory."""
    if isinstance(target, Staged):
        return target.place
    return address_of(target), len(target)


class Staged:
    """Takes the bytes of a tensor as a memoryview would, in any order, and passes them on to `own`.

    Bytes that need no conversion pass at once. Others wait in host memory until the tensor is complete.
    dtype: in the file. allocate: returns a host tensor of that dtype and its memory.
    """

    def __init__(self, own: Any, dtype: str, allocate: Callable[[], tuple[Any, memoryview]]) -> None:
        self._torch = torch_module.loaded()
        self._own, self._allocate = own.detach(), allocate
        self._direct = own.is_contiguous() and own.dtype == getattr(self._torch, NAMES[dtype])
        self._missing = own.numel() * ITEM_BYTES[dtype]
        self.place = (own.device, own.data_ptr() or id(own), own.dtype, own.shape, own.stride())
        self._host: tuple[Any, memoryview] | None = None
        torch_module.synchronize(own)  # another stream may still read it

    def __setitem__(self, span: slice, data: memoryview) -> None:
        if self._direct:
            flat = self._own.as_strided((self._own.numel(),), (1,)).view(self._torch.uint8)
            flat[span].copy_(self._torch.frombuffer(bytearray(data), dtype=self._torch.uint8))
            return
        self._host = tensor, memory = self._host or self._allocate()
        memory[span] = data
        self._missing -= len(data)
        if not self._missing:
            self._own.copy_(tensor)
            self._host = None
