"""A model of boosted trees: its predictions, and its form as tensors."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Any, get_args

import numpy as np
from blake3 import blake3

from ...api.v1alpha1.workflows.boosted_trees import MOST_CLASSES, Objective
from ...tensors.dtypes import numpy_dtype
from ...tensors.tree import Block, Tree, in_memory

ABOUT = "boosted_trees"  # the tensor by which a model's file is known: JSON
_FORMAT = 1
LEAF = -1  # as a feature
NODE = np.dtype([
    ("feature", "i4"), ("threshold", "f4"), ("default_left", "u1"), ("left", "i4"), ("value", "f4"), ("gain", "f4"),
    ("cover", "f4"),
])  # fmt: skip
"""left: position of the left child in its tree; the right one follows it. cover: sum of the Hessians of its rows."""
_FIELDS = tuple(NODE.names or ())


def goes_left(values: Block, threshold: float, default_left: bool) -> Block:
    """Return which float32 values take the left branch of a split. default_left: whether NaN does."""
    return ~(values >= np.float32(threshold)) if default_left else values < np.float32(threshold)


def add_leaves(
    margins: Block, columns: Sequence[Block], nodes: Sequence[tuple[Any, ...]], starts: Mapping[int, Block]
) -> None:
    """Add the value of each row's leaf to its margin. nodes: of one tree. starts: the rows that begin at some nodes."""
    pending = list(starts.items())
    while pending:
        at, rows = pending.pop()
        feature, threshold, default_left, left, value, _, _ = nodes[at]
        if feature == LEAF:
            margins[rows] += value
        elif len(rows):
            mask = goes_left(columns[feature].take(rows), threshold, default_left)
            pending += [(left, rows.compress(mask)), (left + 1, rows.compress(~mask))]


def positional(count: int) -> tuple[str, ...]:
    """Return the names of the columns of an array, as XGBoost has them."""
    return tuple(f"f{at}" for at in range(count))


@dataclass(frozen=True, eq=False)
class Ensemble:
    """Trees whose values add up to margins, one for each output. Tree `t` belongs to output `t % outputs`.

    base: the prediction without trees, a float32; 0 in MultiClass. cuts: float32 [features, bins], the upper end of each
    bin. nodes: of all trees. sizes: number of nodes of each tree.
    """

    objective: Objective
    outputs: int
    features: tuple[str, ...]
    base: float
    cuts: Block
    nodes: Block = field(default_factory=lambda: np.zeros(0, NODE))
    sizes: Block = field(default_factory=lambda: np.zeros(0, np.int32))

    def trees(self, first: int = 0) -> list[Block]:
        """Return the nodes of each tree, from that with this number on."""
        stops = np.cumsum(self.sizes)
        return [self.nodes[stop - size : stop] for size, stop in zip(self.sizes[first:], stops[first:], strict=True)]

    def with_trees(self, trees: Sequence[Block]) -> Ensemble:
        """Return the ensemble with further trees."""
        sizes = np.concatenate([self.sizes, np.array([len(tree) for tree in trees], np.int32)])
        return replace(self, nodes=np.concatenate([self.nodes, *trees]), sizes=sizes)

    def last_round(self) -> Ensemble:
        """Return an ensemble with only the trees of the last round, and without cuts."""
        last = self.trees(max(len(self.sizes) - self.outputs, 0))
        return Ensemble(self.objective, self.outputs, self.features, self.base, self.cuts[:, :0]).with_trees(last)

    def margins(self, columns: Sequence[Block]) -> Block:
        """Return float64 [outputs, rows]. columns: float32, one for each feature."""
        start = np.log(self.base / (1 - self.base)) if self.objective == "Binary" else self.base
        found = np.full((self.outputs, len(columns[0])), start)
        self.add_to(found, columns, 0)
        return found

    def add_to(self, margins: Block, columns: Sequence[Block], first: int) -> None:
        """Add the values of the trees from that with this number on, in place."""
        for number, tree in enumerate(self.trees(first), first):
            add_leaves(margins[number % self.outputs], columns, tree.tolist(), {0: np.arange(margins.shape[1])})

    def importance(self) -> dict[str, float]:
        """Return the share of each feature in the gain of all splits, the largest first; without unused features."""
        splits = self.nodes[self.nodes["feature"] != LEAF]
        gains = np.bincount(splits["feature"], splits["gain"], len(self.features))
        ranked = np.argsort(-gains, kind="stable")
        return {self.features[at]: float(gains[at] / gains.sum()) for at in ranked if gains[at] > 0}

    @cached_property
    def digest(self) -> str:
        """Digest of all fields."""
        arrays = (self.cuts, self.sizes, self.nodes)
        return blake3(b"".join([self._about(), *(array.tobytes() for array in arrays)])).hexdigest()

    def tensors(self) -> Tree:
        """Return the ensemble as it is stored and sent."""
        nodes = {name: np.ascontiguousarray(self.nodes[name]) for name in _FIELDS}
        about = np.frombuffer(self._about(), np.uint8)
        return in_memory({ABOUT: about, "cuts": self.cuts, "sizes": self.sizes, **nodes})

    def _about(self) -> bytes:
        about = {"format": _FORMAT, "objective": self.objective, "outputs": self.outputs, "base": self.base}
        return json.dumps({**about, "features": self.features}).encode()


def read_ensemble(tensors: Tree) -> Ensemble:
    """Return the ensemble whose `tensors` these are. Raises ValueError."""

    def array(name: str) -> Block:
        spec = tensors.layout.by_name[name]
        return np.array(tensors.read(spec, 0, spec.count), numpy_dtype(spec.dtype)).reshape(spec.shape)

    try:
        about = json.loads(array(ABOUT).tobytes())
        if about["format"] != _FORMAT:
            raise ValueError(f"its format is not {_FORMAT}; upgrade fedjob")
        nodes = np.zeros(len(array("feature")), NODE)
        for name in _FIELDS:
            nodes[name] = array(name).astype(NODE[name], casting="no")
        cuts, sizes = array("cuts").astype(np.float32, casting="no"), array("sizes").astype(np.int32, casting="no")
        features, base = tuple(map(str, about["features"])), float(about["base"])
        found = Ensemble(about["objective"], int(about["outputs"]), features, base, cuts, nodes, sizes)
        if not _is_whole(found):
            raise ValueError("its tensors do not fit each other")
    except (KeyError, TypeError, ValueError, OverflowError, RecursionError) as e:
        raise ValueError(f"not a model of boosted trees: {e if type(e) is ValueError else repr(e)}") from None
    return found


def _is_whole(model: Ensemble) -> bool:
    """Return whether each tree is one: every node but the root is the child of one earlier node."""
    sizes, nodes, cuts = model.sizes, model.nodes, model.cuts
    if not (
        model.objective in get_args(Objective)
        and 1 <= model.outputs <= (MOST_CLASSES if model.objective == "MultiClass" else 1)
        and (0 < model.base < 1 if model.objective == "Binary" else np.isfinite(model.base))
        and cuts.ndim == 2
        and 0 < len(cuts) == len(set(model.features)) == len(model.features)
        and sizes.ndim == 1
        and (sizes > 0).all()
        and sizes.sum() == len(nodes)
        and len(sizes) % model.outputs == 0
    ):
        return False
    starts = np.cumsum(sizes) - sizes
    splits = np.flatnonzero(nodes["feature"] != LEAF)
    within, features = np.repeat(starts, sizes)[splits], nodes["feature"][splits]
    left = within + nodes["left"][splits]
    return bool(
        all(np.isfinite(nodes[name]).all() for name in ("threshold", "value", "gain", "cover"))
        and ((features >= 0) & (features < len(cuts))).all()
        and ((left > splits) & (left + 1 < within + np.repeat(sizes, sizes)[splits])).all()
        and np.array_equal(np.sort(np.concatenate([starts, left, left + 1])), np.arange(len(nodes)))
    )
