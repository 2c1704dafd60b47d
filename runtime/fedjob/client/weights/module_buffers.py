"""The buffers of torch modules among a script's tensors.

A state dict does not say which of its tensors are buffers. They share their module's memory, though, and so do the
arrays that `.numpy()` makes of them. So this module scans the heap for torch modules, and compares addresses.

The interface is `marked` for the first offer, and `Unknown` for the updates. They conclude only that a tensor is a
buffer, and only if a live module has a buffer with its address and shape. Any other tensor, such as a copy, counts as a
weight unless the job says otherwise.

Do not extend this inspection: the marks change how models are aggregated. A job names any further buffers in
`spec.model.exchange.buffers`.
"""

from __future__ import annotations

import zlib
from collections.abc import Container
from dataclasses import replace
from typing import Any

import numpy as np

from ...api.config import SiteConfig
from ...base.heap import find_instances
from ...tensors import model_buffers, torch_module
from ...tensors.dtypes import FLOATS
from ...tensors.precision import KEEP
from ...tensors.safetensors import Encoder, flatten
from ...tensors.tree import blocks, from_encoder
from .leaves import leaves

__all__ = ["Unknown", "marked"]


def marked(offer: Encoder, model: Any) -> Encoder:
    """Return the offer of a model with marks for the buffers of its modules."""
    return replace(offer, layout=model_buffers.marked_layout(offer.layout, _buffer_names(model)))


def _buffer_names(model: Any) -> set[str]:
    """Return the names of the tensors in a tree that are buffers of a live module."""
    if (torch := torch_module.loaded()) is None:
        return set()
    sent = {name: place for name, value in leaves(model).items() if (place := _place(torch, value))}
    if not sent:  # looking through all objects takes a tenth of a second
        return set()
    modules = find_instances(torch.nn.Module)
    places = {_place(torch, each) for module in modules for each in vars(module).get("_buffers", {}).values()}
    return {name for name, place in sent.items() if place in places}


class Unknown:
    """Finds buffers that training changes and that the job takes for weights, as it may with `spec.model.initial`."""

    def __init__(self) -> None:
        self._sums: dict[str, int] | None = None  # of the suspects, when they were last sent

    def changed(self, params: Any, known: Container[str], sent: Container[str], config: SiteConfig) -> list[str]:
        """Return those that differ from the previous update, once. known: the job's buffers. sent: names."""
        travels_unchanged = config.wire_dtype == KEEP and not config.filters
        if travels_unchanged and config.traits.treats_tensors_alike:
            return []
        suspects = _buffer_names(params) if self._sums is None else self._sums
        chosen = {name for name in suspects if name in sent and name not in known}
        sums = _checksums(params, chosen) if chosen else {}
        found = sorted(name for name, before in (self._sums or {}).items() if sums.get(name, before) != before)
        self._sums = {} if found else sums
        return found


def _checksums(params: Any, chosen: set[str]) -> dict[str, int]:
    tree = from_encoder(flatten(params, chosen.__contains__))
    floats = (spec for spec in tree.layout.specs if spec.dtype in FLOATS)
    return {spec.name: sum(zlib.crc32(tree.read(spec, *at).tobytes()) for at in blocks(spec)) for spec in floats}


def _place(torch: Any, value: Any) -> tuple[int, tuple[int, ...]] | None:
    """Return the address and shape of a plain tensor, or of an array that views one; None for any other value."""
    if type(value) is np.ndarray:
        return (value.ctypes.data, value.shape) if value.size and isinstance(value.base, torch.Tensor) else None
    plain = type(value) is torch.Tensor and value.layout == torch.strided and not value.is_nested
    return (value.data_ptr(), tuple(value.shape)) if plain and value.data_ptr() else None
