"""Round an update to the dtype in which it travels.  PURE"""

from __future__ import annotations

import math
from dataclasses import dataclass, replace

import numpy as np

from ...model import ParamsType
from ...tensors import int8
from ...tensors.conversion import truncated_to, widened
from ...tensors.dtypes import FLOATS, ITEM_BYTES, numpy_dtype
from ...tensors.precision import KEEP, rounded, wire_dtype, with_dtypes
from ...tensors.safetensors import Layout, TensorSpec
from ...tensors.stochastic_rounding import StochasticRounding, is_narrow
from ...tensors.tree import Block, blocks, with_layout
from .stage import Update


@dataclass(frozen=True)
class Rounding:
    """Rounds wider floating-point weights to `dtype`, once, as they are read. dtype: see `precision.wire_dtype`.

    It rounds to nearest, or towards zero if that would take an update beyond its clip. packs: `int8.packed` follows.
    stochastic: how to round whole weights instead, as the nearest value of a slightly changed one is the old one.
    """

    dtype: str
    packs: bool = False
    stochastic: StochasticRounding | None = None

    def apply(self, update: Update) -> Update:
        """See `Stage.apply`."""
        layout = update.tensors.layout
        chosen = {
            s.name: wire_dtype(s.dtype, s.shape, KEEP if s.name in update.exact else self.dtype) for s in layout.specs
        }
        if (narrow := with_dtypes(layout, chosen, chosen)) is not layout:
            update = replace(update, tensors=with_layout(update.tensors, narrow))
        if self.stochastic and update.kind == ParamsType.FULL and narrow is not layout:
            return _round_stochastically(update, layout, self.stochastic)
        if update.room == math.inf:
            return update
        coarse = {spec.name: spec for spec in narrow.specs if self._is_coarse(spec, update)}
        if not coarse or sum(_growth(update, spec) for spec in coarse.values()) <= update.room:
            return update

        def block(spec: TensorSpec, values: Block, *_: int) -> Block:
            return truncated_to(values, numpy_dtype(chosen[spec.name])) if spec.name in coarse else values

        return update.changed(block)

    def _is_coarse(self, spec: TensorSpec, update: Update) -> bool:
        packed = self.packs and int8.is_packable(spec, update.exact)
        return spec.dtype in FLOATS and ITEM_BYTES[spec.dtype] < ITEM_BYTES["F32"] and not packed


def _round_stochastically(update: Update, wide: Layout, rounding: StochasticRounding) -> Update:
    """Round the tensors that the update's layout makes narrow. wide: the layout that the script has sent."""

    def block(spec: TensorSpec, values: Block, start: int, _: int) -> Block:
        is_narrowed = is_narrow(spec.dtype) and spec.dtype != wide.by_name[spec.name].dtype
        return rounding.apply(values, spec.dtype, start) if is_narrowed else values

    return update.changed(block)


def _growth(update: Update, spec: TensorSpec) -> float:
    """Return what rounding to nearest adds to the squared norm of a tensor."""
    total = 0.0
    for at in blocks(spec):
        block = update.tensors.read(spec, *at)
        before, after = (widened(each).astype(np.float64) for each in (block, rounded(block, spec.dtype)))
        total += float(np.dot(after, after) - np.dot(before, before))
    return total
