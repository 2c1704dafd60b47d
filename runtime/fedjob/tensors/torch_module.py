"""Lazy access to PyTorch: a server does not have it installed, and a training script may import it late."""

from __future__ import annotations

import sys
from types import SimpleNamespace
from typing import Any


def loaded() -> Any:
    """Return torch if it has been imported, else None; without it, no value can be a torch tensor."""
    return sys.modules.get("torch")


def needed() -> Any:
    """Import and return torch; None if it is not installed."""
    try:
        import torch
    except ImportError, OSError:  # OSError: a shared library that torch links to is missing
        return None
    return torch


def view_bytes(tensor: Any) -> memoryview:
    """Return the memory of a contiguous tensor on the host. The view is valid until the tensor is resized.

    `Tensor.numpy` would forbid resizing for good, which the observers of quantization-aware training rely on.
    """
    import numpy as np

    size = tensor.numel() * tensor.element_size()
    if not size:
        return memoryview(bytearray())
    if not _has_plain_memory(tensor, size):
        flat = tensor.as_strided((tensor.numel(),), (1,))
        return memoryview(flat.view(loaded().uint8).numpy())
    interface = {"version": 3, "shape": (size,), "typestr": "|u1", "data": (tensor.data_ptr(), False)}
    owner = SimpleNamespace(__array_interface__=interface, tensor=tensor)
    return np.asarray(owner).data


def _has_plain_memory(tensor: Any, size_bytes: int) -> bool:
    """Return whether a contiguous tensor's values are the bytes at its address."""
    if type(tensor) is not needed().Tensor or tensor.is_neg() or not tensor.data_ptr():
        return False
    stop = tensor.storage_offset() * tensor.element_size() + size_bytes
    return bool(stop <= tensor.untyped_storage().nbytes())


def synchronize(tensor: Any) -> None:
    """Wait for all streams of a tensor's GPU: a copy waits only for the current stream of its thread."""
    if tensor.is_cuda or tensor.is_xpu:
        getattr(loaded(), tensor.device.type).synchronize(tensor.device)
