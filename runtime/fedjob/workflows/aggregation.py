"""Aggregation of updates as stored trees: `mean`, `combine` and `gram`.  PURE

Sums are accumulated in float64, in the order of site names, and rounded once, when they are written. So the
result has the same bytes in any order of arrival, a single update comes back unchanged, and N equal updates
give that update. Integers and bools are not averaged (half a step count means nothing): they are taken from
the first site in name order.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

import numpy as np

from ..api.defects import DefectsFound
from ..tensors import scratch
from ..tensors.conversion import widened
from ..tensors.dtypes import FLOATS
from ..tensors.int8 import unpacked
from ..tensors.safetensors import Layout, TensorSpec, difference_between
from ..tensors.tree import BLOCK_ELEMENTS, Block, LazyTree, Tree
from .block_mean import Mean, Step
from .example_counts import find_fallbacks

if TYPE_CHECKING:
    from .peers import Message

_STACK_ELEMENTS = 1 << 20  # 8 MiB as float64


@dataclass(frozen=True)
class Summed:
    """A part of an update that stays at its aggregator, or under its masks. mean: over all sites, with the job's weighting."""

    mean: Tree

    @property
    def layout(self) -> Layout:
        """See `Tree.layout`."""
        return self.mean.layout

    def read(self, spec: TensorSpec, start: int, stop: int) -> Block:
        """Raise TypeError: a workflow that reads single updates cannot run with aggregators."""
        raise TypeError(f"cannot read {spec.name}[{start}:{stop}] of one update: aggregators pass on only the mean")


def examples(answer: Message) -> float:
    """Weight an update by the examples it was trained on: n_k."""
    return answer.num_examples


def uniform(_: Message) -> float:
    """Weight every update alike."""
    return 1.0


WEIGHTINGS: Mapping[str, Callable[[Message], float]] = {"Examples": examples, "Uniform": uniform}


def weigh(answers: Iterable[Message], by: Callable[[Message], float]) -> dict[str, float]:
    """Return w_k by site. Raises JobFailed if that would mix stated numbers of examples with fallbacks."""
    updates = list(answers)
    _require_comparable(updates, by)
    return {update.sender: by(update) for update in updates}


def _require_comparable(updates: Sequence[Message], by: Callable[[Message], float]) -> None:
    if by is examples and (defects := find_fallbacks(updates)):
        raise DefectsFound(defects)


def shares(answers: Iterable[Message], by: Callable[[Message], float] = examples) -> dict[str, float]:
    """Return p_k = w_k / Σw by site, in name order. answers: at least one, and at most one of each site."""
    weights = dict(sorted(weigh(answers, by).items()))
    return dict(zip(weights, normalized(list(weights.values())), strict=True))


def normalized(weights: Sequence[float]) -> list[float]:
    """Return positive weights, scaled so that they sum to 1."""
    largest = max(weights)  # their sum may overflow, their ratios do not
    total = sum(w / largest for w in weights)
    return [w / largest / total for w in weights]


def mean(answers: Iterable[Message], part: str, *, by: Callable[[Message], float] = examples) -> Tree:
    """Return the weighted mean of one part of several results: x_1 - Σ p_k (x_1 - x_k), p_k = w_k / Σw.

    The form with differences is exact, in every dtype, if all x_k are equal or there is only one; the signs
    keep a -0.0.
    answers: at least one; their parts have the same layout. part: its name, such as "params".
    by: a result's weight, > 0; `examples` or `uniform`.

        model = mean(updates, "params")
    """
    ordered = sorted(answers, key=lambda a: a.sender)
    if not ordered:
        raise ValueError("mean of no results")
    if isinstance(summed := ordered[0].parts[part], Summed):
        return summed.mean
    _require_comparable(ordered, by)
    return weighted_mean([a.parts[part] for a in ordered], normalized([by(a) for a in ordered]))


def agree(answers: Sequence[Message], part: str) -> bool:
    """Return whether every result has this part, with the same names, shapes and dtypes, as `mean` needs it."""
    trees = [a.parts.get(part) for a in answers]
    first = trees[0].layout if trees and trees[0] else None
    return first is not None and all(t is not None and not difference_between(first, t.layout) for t in trees)


def unlike(answers: Sequence[Message], part: str) -> str:
    """Return why a part has no mean, naming sites and tensors; "" if it has one, or if no result has the part."""
    ordered = sorted(answers, key=lambda a: a.sender)
    have = [a for a in ordered if part in a.parts]
    if have and len(have) < len(ordered):
        return f"{', '.join(a.sender for a in ordered if part not in a.parts)} sent none, {have[0].sender} did"
    for other in have[1:]:
        if difference := difference_between(have[0].parts[part].layout, other.parts[part].layout):
            return f"{other.sender} differs from {have[0].sender}: {difference}"
    return ""


def weighted_mean(trees: Sequence[Tree], shares: Sequence[float], before: Tree | None = None) -> Tree:
    """Return Σ p_k x_k over trees with the same layout; the shares p_k sum to 1.

    Where an x_k is NaN or infinite, so is the mean: `workflows.validation` accepts only those that the server
    has sent.
    before: continue this float64 result of a call with the same x_1 and the terms that precede the other trees.
    The shares of all calls sum to 1, and the operations are those of a single call.
    """
    blocks = Mean(tuple(trees), tuple(shares), before)  # the caller may change its lists before the result is read
    return _like(trees[0], LazyTree(trees[0].layout, blocks.read, fill=blocks.fill))


def combine(
    function: Callable[..., Block], *trees: Tree, layout: Layout | None = None, with_name: bool = False
) -> Tree:
    """Apply `function` element-wise to flat float64 blocks of trees with equal names and shapes.

    The function has seen each element once, in order, when this returns. Integers do not pass through it: they come from
    the first tree that is made from a site's result of this round, or else from the first tree.

    function: takes one block of each tree, and returns the block of the result.
    layout: of the result; default: that of the first tree. with_name: the function first gets the tensor's name.
    Raises ValueError if the trees differ in names or shapes.

        halfway = combine(lambda old, new: (old + new) / 2, model, mean(updates, "params"))
    """
    layout = layout or trees[0].layout
    for number, tree in enumerate(trees, 1):
        for spec in layout.specs:
            if (other := tree.layout.by_name.get(spec.name)) is None or other.count != spec.count:
                raise ValueError(f"combine: tree {number} has no tensor {spec.name!r} of shape {list(spec.shape)}")
    counted = next(filter(_is_fresh, trees), trees[0])

    def block(spec: TensorSpec, start: int, stop: int) -> Block:
        if spec.dtype not in FLOATS:
            source = counted if counted.layout.by_name[spec.name].dtype == spec.dtype else trees[0]
            return source.read(source.layout.by_name[spec.name], start, stop)
        blocks = [widened(t.read(t.layout.by_name[spec.name], start, stop)).astype(np.float64) for t in trees]
        made = function(spec.name, *blocks) if with_name else function(*blocks)
        if (shape := np.shape(made)) != (stop - start,):
            raise ValueError(
                f"combine: the function returned the shape {shape} for {spec.name}, expected ({stop - start},)"
            )
        return made

    with np.errstate(all="ignore"):  # `finite` deals with the model's NaN and infinity
        return _like(counted, scratch.evaluated(LazyTree(layout, block)))


def _is_fresh(tree: Tree) -> bool:
    return isinstance(tree, LazyTree) and tree.fresh and tree.stored is None


def _like(source: Tree, made: LazyTree) -> Tree:
    """Return a tree that has its integers from `source`."""
    made.fresh = _is_fresh(source)
    return made


def weighted_sum(trees: Sequence[Tree], factors: Iterable[float]) -> Tree:
    """Return Σ b_k x_k of finite trees in float64. Integers come from the first tree.

    Unlike in `weighted_mean`, a huge x_k with a tiny factor costs the others no precision.
    """
    trees = tuple(trees)
    terms = list(zip(trees, factors, strict=True))

    def block(spec: TensorSpec, start: int, stop: int) -> Block:
        if spec.dtype not in FLOATS:
            return trees[0].read(spec, start, stop)
        total = np.zeros(stop - start)
        for tree, factor in terms:
            total += factor * widened(tree.read(tree.layout.by_name[spec.name], start, stop)).astype(np.float64)
        return total

    return _like(trees[0], LazyTree(trees[0].layout, block))


def stacks(trees: Sequence[Tree], spec: TensorSpec, start: int, stop: int) -> Iterator[Block]:
    """Yield elements [start, stop) of a tensor of N trees as matrices [N, width], each of at most 8 MiB."""
    width = min(BLOCK_ELEMENTS, _STACK_ELEMENTS // len(trees))
    for at in range(start, stop, width):
        yield np.stack([widened(t.read(t.layout.by_name[spec.name], at, min(at + width, stop))) for t in trees])


def gram(trees: Sequence[Tree]) -> Block:
    """Return the inner products of N finite trees, float64 [N, N], in one pass over them. Integers do not count.

    The last bit may differ between kinds of processors.
    """
    products = np.zeros((len(trees), len(trees)))
    for spec in trees[0].layout.data_order:
        for rows in stacks(trees, spec, 0, spec.count) if spec.dtype in FLOATS else ():
            wide = np.asarray(rows, np.float64)
            products += wide @ wide.T
    return products


def stepped(weights: Tree, difference: Tree) -> Tree:
    """Return w_t + D_k in float64, in the layout of the weights.

    difference: as it has travelled, packed or not. Integers come from it, as it has them whole.
    """
    return LazyTree(weights.layout, Step(weights, unpacked(difference, weights.layout)))


def mean_metrics(weighted: Sequence[tuple[float, Mapping[str, float]]]) -> dict[str, float]:
    """Return the weighted mean of each metric over the sites that sent a finite value.

    Metrics of the most sites come first. So where only some are shown, the many names of one site displace none
    that others share.
    """
    sent: dict[str, list[tuple[float, float]]] = {}
    for weight, metrics in weighted:
        for name, value in metrics.items():
            if math.isfinite(value):
                sent.setdefault(name, []).append((weight, value))
    senders = Counter(name for _, metrics in weighted for name in metrics)
    return {name: _mean_value(sent[name]) for name in sorted(sent, key=lambda name: -senders[name])}


def _mean_value(weighted: list[tuple[float, float]]) -> float:
    # Scaled by a power of two, which is exact, so that no weight makes the sums overflow.
    _, exponent = math.frexp(max(weight for weight, _ in weighted))
    total = weights = 0.0
    for weight, value in weighted:
        scaled = math.ldexp(weight, -exponent)
        total, weights = total + scaled * value, weights + scaled
    return total / weights
