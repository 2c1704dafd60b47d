"""Where live tensors and arrays are in memory, to tell which of them share it.  PURE"""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

import numpy as np

from . import torch_module


@dataclass(frozen=True, slots=True)
class Extent:
    """The memory of a tensor; equal for two names of one tensor. address: of its first element. strides: in bytes."""

    device: str
    address: int
    item_bytes: int
    shape: tuple[int, ...]
    strides: tuple[int, ...]

    @property
    def bounds(self) -> tuple[int, int]:
        """The addresses [start, stop) that enclose all elements."""
        reaches = [(size - 1) * stride for size, stride in zip(self.shape, self.strides, strict=True)]
        start = self.address + sum(reach for reach in reaches if reach < 0)
        stop = self.address + sum(reach for reach in reaches if reach > 0) + self.item_bytes
        return start, stop

    @property
    def repeats_elements(self) -> bool:
        """Whether several elements have the same address, as in an expanded view."""
        if any(size > 1 and not stride for size, stride in zip(self.shape, self.strides, strict=True)):
            return True
        start, stop = self.bounds
        return stop - start < math.prod(self.shape) * self.item_bytes


def extent_of(value: Any) -> Extent | None:
    """Return the extent of an array or a plain torch tensor; None for an empty one and for any other value."""
    if isinstance(value, np.ndarray):
        device, address, item_bytes = "cpu", value.__array_interface__["data"][0], value.itemsize
        strides = value.strides
    elif is_plain_tensor(value):
        device, address, item_bytes = str(value.device), value.data_ptr(), value.element_size()
        strides = tuple(stride * item_bytes for stride in value.stride())
    else:
        return None
    if not address or 0 in value.shape:
        return None
    return Extent(device, address, item_bytes, tuple(value.shape), strides)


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
    for extent in sorted(set(extents), key=lambda each: (each.device, each.bounds)):
        start, stop = extent.bounds
        if farthest is None or farthest.device != extent.device:
            farthest_stop = 0
        elif start < farthest_stop:
            found |= {extent, farthest}
        if stop > farthest_stop:
            farthest, farthest_stop = extent, stop
    return found
