"""Where live tensors and arrays are in memory, to tell which of them share it.  PURE"""

from __future__ import annotations

import ctypes
import math
from collections.abc import Iterable
from functools import lru_cache
from typing import Any, NamedTuple

import numpy as np

from . import torch_module


class Extent(NamedTuple):
    """The memory of a tensor; equal for two names of one tensor. address: of its first element. strides: in bytes."""

    device: str
    address: int
    item_bytes: int
    shape: tuple[int, ...]
    strides: tuple[int, ...]

    @property
    def bounds(self) -> tuple[int, int]:
        """The addresses [start, stop) that enclose all elements."""
        start, stop = _find_reach(self.shape, self.strides)
        return self.address + start, self.address + stop + self.item_bytes

    @property
    def repeats_elements(self) -> bool:
        """Whether several elements have the same address, as in an expanded view."""
        if 0 in self.strides and any(n > 1 and not stride for n, stride in zip(self.shape, self.strides, strict=True)):
            return True
        start, stop = self.bounds
        return stop - start < math.prod(self.shape) * self.item_bytes


@lru_cache(maxsize=256)  # the tensors of a model have few distinct shapes
def _find_reach(shape: tuple[int, ...], strides: tuple[int, ...]) -> tuple[int, int]:
    """Return the lowest and the highest offset of an element from the first one."""
    reaches = [(size - 1) * stride for size, stride in zip(shape, strides, strict=True)]
    return sum(reach for reach in reaches if reach < 0), sum(reach for reach in reaches if reach > 0)


def address_of(data: np.ndarray[Any, Any] | memoryview) -> int:
    """Return the address of the first element of an array or a view."""
    try:
        return ctypes.addressof(ctypes.c_char.from_buffer(data))  # three times as fast as the array interface
    except TypeError, ValueError:  # it is read-only, not contiguous, empty, or of a dtype such as bfloat16
        return int(np.asarray(data).__array_interface__["data"][0])


def extent_of(value: Any) -> Extent | None:
    """Return the extent of an array or a plain torch tensor; None for an empty one and for any other value."""
    if isinstance(value, np.ndarray):
        device, address, item_bytes = "cpu", address_of(value), value.itemsize
        strides = value.strides
    elif is_plain_tensor(value):
        device = "cpu" if value.is_cpu else str(value.device)
        address = value.data_ptr()
        item_bytes = value.element_size()
        strides = tuple([stride * item_bytes for stride in value.stride()])
    else:
        return None
    shape = tuple(value.shape)
    if not address or 0 in shape:
        return None
    return Extent(device, address, item_bytes, shape, strides)


def is_plain_tensor(value: Any) -> bool:
    """Return whether a value is a dense torch tensor that keeps its numbers in its own storage."""
    torch = torch_module.loaded()
    if torch is None or not isinstance(value, torch.Tensor) or torch.nn.parameter.is_lazy(value):
        return False
    is_wrapper = type(value).__torch_dispatch__ is not torch.Tensor.__torch_dispatch__
    return value.layout == torch.strided and not (is_wrapper or value.is_quantized or value.is_nested)


def overlapping(extents: Iterable[Extent]) -> set[Extent]:
    """Return the extents whose bounds overlap those of a different one, such as a matrix and its transpose."""
    found = set[Extent]()
    farthest, farthest_stop = None, 0  # of the extents so far, the one that ends last
    for device, (start, stop), extent in sorted((each.device, each.bounds, each) for each in set(extents)):
        if farthest is None or farthest.device != device:
            farthest_stop = 0
        elif start < farthest_stop:
            found |= {extent, farthest}
        if stop > farthest_stop:
            farthest, farthest_stop = extent, stop
    return found
