"""Return integer tensors as they were received.  PURE

No mean combines them: the global model takes those of one site, and hands them to all others.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

import numpy as np

from ...tensors.dtypes import FLOATS, numpy_dtype
from ...tensors.safetensors import TensorSpec
from ...tensors.tree import Block, LazyTree
from .stage import Update


@dataclass(frozen=True)
class UnchangedIntegers:
    """Undoes what the script has done to tensors that are no floating-point numbers."""

    def apply(self, update: Update) -> Update:
        """See `Stage.apply`."""
        if all(spec.dtype in FLOATS for spec in update.tensors.layout.specs):
            return update

        def read(spec: TensorSpec, start: int, stop: int) -> Block:
            floats = spec.dtype in FLOATS
            return update.tensors.read(spec, start, stop) if floats else as_received(update, spec, start, stop)

        return replace(update, tensors=LazyTree(update.tensors.layout, read))


def as_received(update: Update, spec: TensorSpec, start: int, stop: int) -> Block:
    """Return a block of integers as it was received; zeros for a tensor that was not."""
    origin = update.received.layout.by_name.get(spec.name) if update.received else None
    if update.received is None or origin is None or (origin.shape, origin.dtype) != (spec.shape, spec.dtype):
        return np.zeros(stop - start, numpy_dtype(spec.dtype))
    return update.received.read(origin, start, stop)
