"""An update on its way out of a site, and the contract of the stages that it passes.  PURE"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Protocol

from ...model import ParamsType
from ...model.header import Cutback
from ...tensors.dtypes import FLOATS
from ...tensors.safetensors import TensorSpec
from ...tensors.tree import Block, LazyTree, Tree

Change = Callable[[TensorSpec, Block, int, int], Block]  # (tensor, its elements [start, stop), start, stop) -> new ones


@dataclass(frozen=True)
class Update:
    """The tensors of an update. kind: weights, or their difference from the received ones. received: by the script.

    exact: buffers that are neither rounded nor packed. clipped: what the clips have done to it. room: by how much its
    squared norm may still grow.
    """

    tensors: Tree
    kind: ParamsType
    received: Tree | None = None
    exact: frozenset[str] = frozenset()
    clipped: tuple[Cutback, ...] = ()
    room: float = math.inf

    def changed(self, change: Change, kind: ParamsType | None = None) -> Update:
        """Return the update with other floating-point numbers, computed block by block as they are read."""
        tensors = self.tensors

        def read(spec: TensorSpec, start: int, stop: int) -> Block:
            block = tensors.read(spec, start, stop)
            return change(spec, block, start, stop) if spec.dtype in FLOATS else block

        return replace(self, tensors=LazyTree(tensors.layout, read), kind=kind or self.kind)


class Stage(Protocol):
    """One stage. It may read the update, but not copy it: its tensors are too large."""

    def apply(self, update: Update) -> Update:
        """Return the changed update, whose blocks are computed when they are read. Raises FedJobError if it cannot pass."""
