"""The trees of one round, grown level by level from the histograms of all sites.

Chen, Guestrin: XGBoost: A Scalable Tree Boosting System, KDD 2016. A histogram is int64 [features, bins + 1, 2]: the sums
of gradients and Hessians in each bin, and last of the rows whose value is missing.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np

from ...api.v1alpha1.workflows.boosted_trees import BoostedTreesOptions
from ...tensors.tree import Block
from .ensemble import LEAF, NODE

EXACT = 2**53  # float64 adds integers exactly below this
_NOISE = 1e-12  # of a gain, relative to the terms of which it is the difference
_LARGEST = float(np.finfo(np.float32).max)


class Branch(NamedTuple):
    """One side of a split."""

    feature: int
    threshold: float
    default_left: bool
    left: bool


class Path(NamedTuple):
    """A node: the output of its tree, and the branches that lead to it."""

    output: int
    branches: tuple[Branch, ...] = ()


Histograms = Callable[[Sequence[Path]], Block]
"""Returns the histogram of each node, all of one level."""


@dataclass(frozen=True)
class _Node:
    path: Path
    at: int  # in its tree
    sums: Block


@dataclass(frozen=True)
class _Split:
    feature: int
    last_bin: int  # on the left
    default_left: bool
    gain: float
    left: Block  # its sums


def exponent_for(magnitudes: float) -> int:
    """Return the exponent of the finest unit in which all sums of some numbers are exact, from their absolute sum."""
    return math.frexp(magnitudes)[1] - 52


def grow(histograms: Histograms, cuts: Block, exponents: tuple[int, int], o: BoostedTreesOptions) -> list[Block]:
    """Return the nodes of a tree for each output. exponents: of the units of gradients and Hessians."""
    units, trees = np.ldexp(1.0, exponents), [list[tuple[float, ...]]() for _ in range(o.outputs)]

    def leaf(path: Path, sums: Block) -> _Node:
        gradient, hessian = sums * units
        value = -o.learning_rate * gradient / (hessian + o.reg_lambda) if hessian else 0.0
        trees[path.output].append((LEAF, 0, 0, 0, value, 0, min(hessian, _LARGEST)))
        return _Node(path, len(trees[path.output]) - 1, sums)

    def divide(node: _Node, split: _Split) -> list[_Node]:
        (output, branches), threshold = node.path, float(cuts[split.feature, split.last_bin])
        left, right = (
            leaf(Path(output, (*branches, Branch(split.feature, threshold, split.default_left, is_left))), sums)
            for is_left, sums in ((True, split.left), (False, node.sums - split.left))
        )
        *_, value, _, cover = trees[output][node.at]
        gain = min(split.gain, _LARGEST)
        trees[output][node.at] = (split.feature, threshold, split.default_left, left.at, value, gain, cover)
        return [left, right]

    roots = [Path(output) for output in range(o.outputs)]
    level = [(leaf(path, each[:, 0, -1]), each) for path, each in zip(roots, _running(histograms(roots)), strict=True)]
    for depth in range(1, o.max_depth + 1):
        families = []
        for node, histogram in level:
            if split := _best_split(histogram, units, o):
                smaller, larger = sorted(divide(node, split), key=lambda child: int(child.sums[1]))
                if larger.sums[1] * units[1] >= 2 * o.min_child_weight:
                    families.append((histogram, smaller, larger))
        if depth == o.max_depth or not families:
            break
        asked, level = _running(histograms([smaller.path for _, smaller, _ in families])), []
        for (parent, smaller, larger), histogram in zip(families, asked, strict=True):
            level += [(smaller, histogram), (larger, parent - histogram)]
    return [np.array(tree, NODE) for tree in trees]


def _running(histograms: Block) -> Block:
    """Return the sums up to each bin: [nodes, 2, features, bins + 1]. numpy is fastest along the last axis."""
    planes = histograms.transpose(0, 3, 1, 2)
    return planes.cumsum(axis=-1, out=np.empty(planes.shape, np.int64))


def _best_split(running: Block, units: Block, o: BoostedTreesOptions) -> _Split | None:
    """Return the split with the largest gain, the first of equal ones; None if none is worthwhile."""
    whole, present, missing = running[:, 0, -1], running[..., :-1], running[..., -1:] - running[..., -2:-1]
    left = np.stack([present, present + missing], axis=-1) if missing.any() else present[..., None]
    scores = _scores(left, units, o)
    scores += _scores(whole[:, None, None, None] - left, units, o)
    feature, last_bin, default_left = best = np.unravel_index(scores.argmax(), scores.shape)
    if scores[best] == -np.inf:
        return None
    gain = float(scores[best] - _scores(whole[:, None], units, o)[0])
    if gain <= max(o.min_split_loss, _NOISE * scores[best]):
        return None
    sums = left[:, feature, last_bin, default_left].copy()
    if not missing[:, feature].any():  # a value that is missing later follows most of the rows
        default_left = 2 * sums[1] >= whole[1]
    return _Split(int(feature), int(last_bin), bool(default_left), gain, sums)


def _scores(sums: Block, units: Block, o: BoostedTreesOptions) -> Block:
    """Return the score of each node, or -inf if it is too light. sums: gradients, then Hessians."""
    scores, hessians = sums.astype(np.float64)
    scores *= units[0]
    hessians *= units[1]
    too_light = hessians < o.min_child_weight if o.min_child_weight else hessians <= 0
    scores *= scores
    hessians += o.reg_lambda
    with np.errstate(divide="ignore", invalid="ignore"):
        scores /= hessians
    scores[too_light] = -np.inf
    return scores  # type: ignore[no-any-return]
