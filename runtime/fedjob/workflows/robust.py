"""What the robust means share: order statistics, and geometry on the Gram matrix of the differences.  PURE

None of them uses `num_examples`, which an attacker chooses freely. Integers are the lower median of the sites',
because the first site in name order may be the attacker. Distances are those of the weights alone, so they say
nothing of an update's buffers: these are order statistics in every rule.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import replace

import numpy as np

from ..telemetry.records import Details
from ..tensors.dtypes import FLOATS
from ..tensors.safetensors import TensorSpec
from ..tensors.tree import Block, LazyTree, Tree
from .aggregation import mean, stacks, uniform
from .peers import Message
from .steps import moved, with_buffers


def trimmed(updates: Sequence[Message], count: int) -> Tree:
    """Return for each element the mean without its `count` lowest and highest values; 2 * count < len(updates)."""
    trees, plain = [update.parts["params"] for update in updates], mean(updates, "params", by=uniform)

    def middle(spec: TensorSpec, ordered: Block) -> Block:
        if spec.dtype not in FLOATS:
            return np.array(ordered[(len(trees) - 1) // 2])
        kept = ordered[count:-count].astype(np.float64)
        return np.asarray((kept / len(kept)).sum(axis=0).clip(kept[0], kept[-1]))  # rounding stays within the range

    def block(spec: TensorSpec, start: int, stop: int) -> Block:
        if spec.dtype in FLOATS and not count:
            return plain.read(spec, start, stop)
        return np.concatenate([middle(spec, np.sort(rows, axis=0)) for rows in stacks(trees, spec, start, stop)])

    return LazyTree(plain.layout, block)


def distances(products: Block, b: Block) -> Block:
    """Return ‖x_k - Σ b_j x_j‖ for each k, [N]. products: the Gram matrix of the x_k, [N, N]. b: [N]."""
    along = products @ b
    return np.asarray(np.sqrt(np.maximum(products.diagonal() - 2 * along + b @ along, 0.0)))


def median(updates: Sequence[Message], tie: Tree | None = None) -> Tree:
    """Return the median of each element. tie: decides between two middle values, of which one may be hostile."""
    if tie is not None and len(updates) % 2 == 0:
        updates = [*updates, replace(updates[0], parts={"params": tie}, sender="")]
    return trimmed(updates, (len(updates) - 1) // 2)


def next_model(model: Tree, step: Tree, buffers: Tree, patterns: Sequence[str] = ()) -> Tree:
    """Return model + step, with the buffers of another tree. patterns: see `with_buffers`."""
    return with_buffers(moved(model, 1.0, step), buffers, patterns)


def details(updates: Sequence[Message], products: Block, b: Block) -> Details:
    """Return the weights b_k and the drift. The first rows of `products` and of `b` belong to the updates."""
    return Details(
        weights={update.sender: float(b[k]) for k, update in enumerate(updates)},
        drift={update.sender: math.sqrt(products[k, k]) for k, update in enumerate(updates)},
    )
