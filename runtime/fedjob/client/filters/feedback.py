"""Error feedback: what rounding to int8 takes from one update, the residual, is added to the next.  PURE

Karimireddy, Rebjock, Stich, Jaggi: Error Feedback Fixes SignSGD and other Gradient Compression Schemes, ICML 2019,
Algorithm 2. The residual is added before the filters and taken after them. So a clip bounds all that leaves the
site, and what it has cut off never follows later.

A residual is itself packed, to a quarter of the disk space. This loses 0.4 % of it.
"""

from __future__ import annotations

from collections.abc import Container
from dataclasses import dataclass

import numpy as np

from ...tensors import int8
from ...tensors.conversion import widened
from ...tensors.safetensors import Layout, TensorSpec, difference_between
from ...tensors.tree import Block, LazyTree, Tree, blocks, finite
from .stage import Update


@dataclass(frozen=True)
class Feedback:
    """Adds a residual, as `residual_of` has returned it, to a difference with the same tensors.

    spares_frozen: an unchanged tensor gets none, so that a server with momentum sees that it is not trained.
    """

    residual: Tree
    spares_frozen: bool = False

    def apply(self, update: Update) -> Update:
        """See `Stage.apply`."""
        layout = _packable(update.tensors.layout, update.exact)
        if difference_between(int8.packed_layout(layout), self.residual.layout):
            return update
        owed = int8.unpacked(self.residual, layout)
        names = {spec.name for spec in layout.specs if not (self.spares_frozen and _is_zero(update.tensors, spec))}

        def block(spec: TensorSpec, new: Block, start: int, stop: int) -> Block:
            return widened(new) + owed.read(spec, start, stop) if spec.name in names else new

        return update.changed(block)


def residual_of(difference: Tree, exact: Container[str] = ()) -> Tree:
    """Return what `int8.packed` takes from a difference. It is finite: a round that diverges spoils no later one."""

    def block(spec: TensorSpec, start: int, stop: int) -> Block:
        error = int8.rounding_error(difference.read(spec, start, stop))
        return error if finite(error) else np.where(np.isfinite(error), error, 0)

    return int8.packed(LazyTree(_packable(difference.layout, exact), block))


def _packable(layout: Layout, exact: Container[str]) -> Layout:
    return Layout(tuple(spec for spec in layout.specs if int8.is_packable(spec, exact)))


def _is_zero(tree: Tree, spec: TensorSpec) -> bool:
    return not any(widened(tree.read(spec, *at)).any() for at in blocks(spec))
