"""The arithmetic of a weighted mean, on one block of each site at a time.  PURE

Released models depend on the exact float64 operations and their order, so none may be merged or rearranged.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property

import numpy as np

from ..tensors import model_buffers
from ..tensors.conversion import SLICE_ELEMENTS, round_into, widened
from ..tensors.dtypes import FLOATS, ITEM_BYTES
from ..tensors.extents import address_of
from ..tensors.precision import largest, peak, rounded
from ..tensors.safetensors import TensorSpec, own_dtypes
from ..tensors.tree import BLOCK_ELEMENTS, Block, LazyTree, Tree, finite

_LINE_ELEMENTS = 8
_HELD_BYTES = 3 << 19  # of the sites' blocks, which are then summed before more are read


class Step:
    """Computes w_t + D_k; see `aggregation.stepped`. difference: unpacked."""

    def __init__(self, weights: Tree, difference: Tree) -> None:
        self.weights = weights
        self.difference = difference
        self.buffers = model_buffers.floats(weights.layout)
        self._own = own_dtypes(weights.layout) if self.buffers else {}

    def __call__(self, spec: TensorSpec, start: int, stop: int) -> Block:
        """See `Tree.read`."""
        change = _read(self.difference, spec, start, stop)
        if spec.dtype not in FLOATS:
            return change
        old = _read(self.weights, spec, start, stop)
        if spec.name in self.buffers:
            return self._step_buffer(spec, old, change)
        new: Block = _to_float64(old) + _to_float64(change)
        return new

    def _step_buffer(self, spec: TensorSpec, old: Block, change: Block) -> Block:
        w = _to_float64(old)
        d = _to_float64(change)
        # A site has measured a buffer anew, so what rounding took from the old one must not return.
        received = _to_float64(rounded(old, self._own.get(spec.name, spec.dtype)))
        return np.where(d == 0, w, received + d)


@dataclass(frozen=True)
class Mean:
    """Computes x_1 - Σ p_k (x_1 - x_k); see `aggregation.weighted_mean`."""

    trees: Sequence[Tree]
    shares: Sequence[float]
    before: Tree | None

    def read(self, spec: TensorSpec, start: int, stop: int) -> Block:
        """See `Tree.read`. Floats are float64."""
        if spec.dtype not in FLOATS:
            return self.trees[0].read(spec, start, stop)
        total = np.empty(stop - start)
        with np.errstate(over="ignore", invalid="ignore"):
            self._sum_into(total, spec, start)
        return total if finite(total) else self._settle(total, spec, start, stop)

    def fill(self, out: Block, spec: TensorSpec, start: int) -> bool:
        """See `LazyTree.fill`."""
        is_single = len(self.trees) == 1 and self.before is None
        if is_single and not _find_step(self.trees[0]):
            round_into(out, _read(self.trees[0], spec, start, start + out.size), via=spec.dtype)
        else:
            read_bytes = len(self.trees) * out.size * ITEM_BYTES[self._own[spec.name]]
            width = out.size if read_bytes <= _HELD_BYTES else BLOCK_ELEMENTS
            for at in range(0, out.size, width):
                self._sum_into(out[at : at + width], spec, start + at, via=spec.dtype)
        return peak(out) < largest(self._own[spec.name])

    @cached_property
    def _own(self) -> dict[str, str]:
        layout = self.trees[0].layout
        return {spec.name: spec.dtype for spec in layout.specs} | own_dtypes(layout)

    def _sum_into(self, out: Block, spec: TensorSpec, start: int, via: str = "F64") -> None:
        stop = start + out.size
        origin, trees = self._split_steps(spec)
        weights = _read(origin, spec, start, stop) if origin else None
        first = _read(trees[0], spec, start, stop)
        total = _read(self.before, spec, start, stop).copy() if self.before else None

        terms: list[tuple[Block, float]] = []
        held_bytes = 0
        for tree, share in zip(trees[1:], self.shares[1:], strict=True):
            if held_bytes >= _HELD_BYTES:
                partial = np.empty(out.size) if total is None else total
                total = _sum_slices(partial, "F64", first, terms, weights, total)
                terms.clear()
                held_bytes = 0
            block = _read(tree, spec, start, stop)
            terms.append((block, share))
            held_bytes += block.nbytes
        _sum_slices(out, via, first, terms, weights, total)

    def _split_steps(self, spec: TensorSpec) -> tuple[Tree | None, Sequence[Tree]]:
        """Return w_t and each D_k if every x_k is w_t + D_k, so that w_t is read once; else None and each x_k."""
        steps = [step for tree in self.trees if (step := _find_step(tree))]
        if len(steps) < len(self.trees) or spec.name in steps[0].buffers:
            return None, self.trees
        if any(step.weights is not steps[0].weights for step in steps):
            return None, self.trees
        return steps[0].weights, [step.difference for step in steps]

    def _settle(self, total: Block, spec: TensorSpec, start: int, stop: int) -> Block:
        """Fill in what differences cannot give: infinity minus infinity, and numbers whose difference overflows."""

        def read(tree: Tree) -> Block:  # twice each, as the blocks of all sites may not fit in memory
            return _to_float64(_read(tree, spec, start, stop))

        trees = self.trees
        sums = sum(share * read(tree) for share, tree in zip(self.shares, trees, strict=True))
        np.copyto(total, sums, where=~np.isfinite(total))
        for values in map(read, [trees[0], self.before, *trees[1:]] if self.before else trees):
            np.copyto(total, values, where=~np.isfinite(values))
        return total


def _sum_slices(
    out: Block,
    via: str,
    first: Block,
    terms: Sequence[tuple[Block, float]],
    weights: Block | None,
    before: Block | None,
) -> Block:
    """Sum blocks slice by slice, round the sum into `out` and return that. via: see `round_into`.

    first: x_1. terms: further x_k with p_k. weights: to add to x_1 and to each x_k. before: the sum to continue.
    """
    rows = _allocate_rows(4, min(first.size, SLICE_ELEMENTS))
    base, term, spare, origin = rows
    for at in range(0, first.size, SLICE_ELEMENTS):
        part = slice(at, at + SLICE_ELEMENTS)
        if first.size - at < base.size:
            base, term, spare, origin = rows[:, : first.size - at]
        base[:] = widened(first[part])
        if weights is not None:
            origin[:] = widened(weights[part])
            base += origin
        total = base if before is None else before[part]
        for block, share in terms:
            term[:] = widened(block[part])
            if weights is not None:
                term += origin
            np.subtract(base, term, out=term)
            term *= share
            total = np.subtract(total, term, out=term)
            term, spare = spare, term
        round_into(out[part], total, via)
    return out


def _allocate_rows(count: int, length: int) -> Block:
    """Return float64 [count, length] that starts with a cache line, so that no vector load straddles two."""
    space = np.empty(count * length + _LINE_ELEMENTS)
    skipped = -address_of(space) // space.itemsize % _LINE_ELEMENTS
    return space[skipped : skipped + count * length].reshape(count, length)


def _find_step(tree: Tree) -> Step | None:
    return tree.compute if isinstance(tree, LazyTree) and isinstance(tree.compute, Step) else None


def _read(tree: Tree, spec: TensorSpec, start: int, stop: int) -> Block:
    return tree.read(tree.layout.by_name[spec.name], start, stop)


def _to_float64(block: Block) -> Block:
    return widened(block).astype(np.float64)
