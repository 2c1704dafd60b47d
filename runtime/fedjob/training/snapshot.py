"""A copy of some tensors of a module, in host memory, to undo what hooks and scripts write into them."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import torch

from . import weights
from .held_tensors import local


class Snapshot:
    """The tensors with these names; of a sharded one, this rank's part."""

    def __init__(self, module: Any, names: Iterable[str]) -> None:
        own = weights.named(module)
        self._values = {name: local(own[name]).to("cpu", copy=True) for name in names if torch.is_tensor(own[name])}

    def changed(self, module: Any) -> list[str]:
        """Return the names of the tensors that differ in a module."""
        own = weights.named(module)
        return [name for name, value in self._values.items() if name in own and not _same(local(own[name]), value)]

    def write(self, module: Any) -> None:
        """Write the tensors into a module."""
        own = weights.named(module)
        for name in self._values.keys() & own.keys():
            local(own[name]).copy_(self._values[name])


def _same(own: torch.Tensor, saved: torch.Tensor) -> bool:
    return own.shape == saved.shape and torch.equal(own.cpu().nan_to_num(), saved.to(own.dtype).nan_to_num())
