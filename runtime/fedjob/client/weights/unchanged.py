"""Whether a site's updates equal the models that it received, as when a script trains a copy of its model.

A few numbers of each tensor are compared first, and show nearly every change. Only if they are all the same is the
whole update hashed, because training may have changed a few rows of an embedding. The statistics of batch normalization
do not count: a forward pass moves them without any training.
"""

from __future__ import annotations

from collections.abc import Container, Mapping
from dataclasses import dataclass
from typing import Any

import numpy as np

from ...errors import CodecError
from ...model import FLModel, ParamsType
from ...tensors import model_buffers
from ...tensors.conversion import widened
from ...tensors.dtypes import FLOATS
from ...tensors.precision import rounded
from ...tensors.safetensors import Layout, TensorSpec, flatten
from ...tensors.tree import Block, LazyTree, Tree, blocks, from_encoder, to_encoder
from ...transport.objects.chunks import CHUNK_BYTES, ChunkTable, digest

MESSAGE = (
    "the site's updates have the same weights as the models that it received, so its training has no effect; send "
    "the model that the script trains (some toolkits train a copy), check the optimizer's parameters and learning rate, "
    "or call fedjob.skip if the site has nothing to train"
)
_SAMPLED_TENSORS = 256
_SAMPLED_ELEMENTS = 64


@dataclass(frozen=True)
class _Received:
    layout: Layout  # of the task's file
    digest: str  # of that file
    sample: bytes
    statistics: Mapping[str, Block]


class _ChangedError(Exception):
    """A tensor has numbers that the received file cannot have held."""


class UnchangedUpdates:
    """Compares a site's updates with the models that it received. count: of the unchanged ones."""

    def __init__(self) -> None:
        self.count = 0
        self._received: _Received | None = None

    def note_received(self, params: Any, layout: Layout, file_digest: str) -> None:
        """Remember the model of a training task, before the script can change it."""
        self._received = None
        if tree := _tensors_like(params, layout):
            statistics = _copy_statistics(tree, layout)
            self._received = _Received(layout, file_digest, _sample(tree, layout, statistics), statistics)

    def is_unchanged(self, update: FLModel) -> bool:
        """Return whether an update equals the model of its task, and count it if so."""
        received, self._received = self._received, None
        if received is None or (tree := _tensors_like(update.params, received.layout)) is None:
            return False
        if update.params_type == ParamsType.DIFF:
            is_unchanged = _is_zero(tree, received.statistics)
        else:
            sample = _sample(tree, received.layout, received.statistics)
            is_unchanged = sample == received.sample and _is_file(tree, received)
        self.count += is_unchanged
        return is_unchanged


def equals_file(params: Any, layout: Layout, file_digest: str) -> bool:
    """Return whether params have the numbers of a received file, including all statistics."""
    tree = _tensors_like(params, layout)
    return tree is not None and _is_file(tree, _Received(layout, file_digest, b"", {}))


def _tensors_like(params: Any, layout: Layout) -> Tree | None:
    """Return the tensors that a layout names; None if one is missing, has another shape or cannot be read."""
    try:
        tree = from_encoder(flatten(params, layout.by_name.__contains__))
    except CodecError:
        return None
    shapes = {spec.name: spec.shape for spec in tree.layout.specs}
    return tree if shapes and shapes == {spec.name: spec.shape for spec in layout.specs} else None


def _copy_statistics(tree: Tree, layout: Layout) -> dict[str, Block]:
    """Return the statistics of batch normalization; none if the model has nothing else."""
    names = (model_buffers.floats(layout) - layout.buffers) | model_buffers.counters(layout)
    if names >= layout.by_name.keys():
        return {}
    specs = [tree.layout.by_name[name] for name in names]
    return {spec.name: np.array(tree.read(spec, 0, spec.count)) for spec in specs if spec.count}


def _sample(tree: Tree, layout: Layout, ignored: Container[str]) -> bytes:
    specs = [tree.layout.by_name[spec.name] for spec in layout.specs if spec.count and spec.name not in ignored]
    step = len(specs) // _SAMPLED_TENSORS + 1
    pieces = []
    for spec in specs[::-step]:  # from the end: the last layer is the least likely to be frozen
        start = max(spec.count - _SAMPLED_ELEMENTS, 0) // 2
        pieces.append(_wide(tree.read(spec, start, min(start + _SAMPLED_ELEMENTS, spec.count))).tobytes())
    return b"".join(pieces)


def _is_zero(difference: Tree, ignored: Container[str]) -> bool:
    """Return whether a difference moves no floating-point number. Its integers are whole values, so they are ignored."""
    floats = [spec for spec in difference.layout.specs if spec.dtype in FLOATS and spec.name not in ignored]
    moved = (widened(difference.read(spec, *block)).any() for spec in reversed(floats) for block in blocks(spec))
    return bool(floats) and not any(moved)


def _is_file(tree: Tree, received: _Received) -> bool:
    """Return whether the tensors give the received file, without rounding."""

    def read(spec: TensorSpec, start: int, stop: int) -> Block:
        if spec.name in received.statistics:
            return received.statistics[spec.name][start:stop]
        own = tree.layout.by_name[spec.name]
        block = tree.read(own, start, stop)
        if own.dtype != spec.dtype and not np.array_equal(_wide(rounded(block, spec.dtype)), _wide(block), True):
            raise _ChangedError
        return block

    encoder, size = to_encoder(LazyTree(received.layout, read)), received.layout.size
    table = ChunkTable(size)
    try:
        for index, start in enumerate(range(0, size, CHUNK_BYTES)):
            table.put(index, digest(encoder.read(start, min(start + CHUNK_BYTES, size))))
    except CodecError:  # the encoder wraps what `read` raises
        return False
    return table.object_digest() == received.digest


def _wide(block: Block) -> Block:
    return widened(block).astype(np.float64)
