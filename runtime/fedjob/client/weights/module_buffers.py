"""The buffers of torch modules among a script's tensors.

A state dict does not say which of its tensors are buffers. They share their module's memory, though, and so do the
arrays that `.numpy()` makes of them. So this module scans the heap for torch modules, and compares addresses.

The interface is `marked` for the first offer, and `select` for an update. `marked` concludes only that a tensor is a
buffer, and only if a live module has a buffer with its address and shape. Any other tensor, such as a copy, counts as a
weight unless the job says otherwise.

Do not extend this inspection: the marks change how models are aggregated. A job names any further buffers in
`spec.model.exchange.buffers`.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any

import numpy as np

from ...base.heap import find_instances
from ...tensors import model_buffers, torch_module
from ...tensors.safetensors import Encoder
from .leaves import leaves
from .round_starts import Sample, take_sample

__all__ = ["marked", "select"]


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


def select(trained: Mapping[str, Sample]) -> list[str]:
    """Return the names of the trained tensors that have the values and the name of a buffer, even if they are copies.

    A buffer with the values of a parameter does not count: it is an anchor or a moving average of that parameter.
    """
    if not trained or (torch := torch_module.loaded()) is None:
        return []
    modules = find_instances(torch.nn.Module)
    parameters = {digest for _, digest in _list_digests(modules, "_parameters")}
    buffers = {(key, digest) for key, digest in _list_digests(modules, "_buffers") if digest not in parameters}
    digests = {digest for _, digest in buffers}

    def is_buffer(name: str, digest: str) -> bool:
        key = name.replace("/", ".").rpartition(".")[2]
        return digest in digests if model_buffers.is_unnamed(name) else (key, digest) in buffers

    return [name for name, sample in trained.items() if is_buffer(name, sample.digest)]


def _list_digests(modules: list[Any], kind: str) -> Iterator[tuple[str, str]]:
    """Yield the key and the digest of each tensor of a kind. A module that is being built may still lack the kind."""
    for module in modules:
        for key, tensor in vars(module).get(kind, {}).items():
            if sample := take_sample(tensor):
                yield key, sample.digest


def _place(torch: Any, value: Any) -> tuple[int, tuple[int, ...]] | None:
    """Return the address and shape of a plain tensor, or of an array that views one; None for any other value."""
    if type(value) is np.ndarray:
        return (value.ctypes.data, value.shape) if value.size and isinstance(value.base, torch.Tensor) else None
    plain = type(value) is torch.Tensor and value.layout == torch.strided and not value.is_nested
    return (value.data_ptr(), tuple(value.shape)) if plain and value.data_ptr() else None
