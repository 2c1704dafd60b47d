"""Whether a round has trained the model, or has only returned it.  PURE"""

from __future__ import annotations

import numpy as np

from ..tensors import model_buffers
from ..tensors.dtypes import FLOATS
from ..tensors.precision import rounded
from ..tensors.tree import Block, Tree, blocks

_MEAN_ERROR = 1e-14  # relative; a weighted mean of equal numbers may differ from them in float64


def has_changed(before: Tree, after: Tree) -> bool:
    """Return whether a weight differs by more than rounding. It reads only up to the first difference.

    Batch statistics and single integers count only in a model without other tensors, because they move without training.
    """
    shapes = {spec.name: spec.shape for spec in after.layout.specs}
    if shapes != {spec.name: spec.shape for spec in before.layout.specs}:
        return True
    statistics = (model_buffers.floats(after.layout) - after.layout.buffers) | model_buffers.counters(after.layout)
    statistics |= {spec.name for spec in after.layout.specs if spec.count == 1 and spec.dtype not in FLOATS}
    specs = [spec for spec in after.layout.specs if spec.name not in statistics] or list(after.layout.specs)
    for spec in reversed(specs):  # the last layer is the least likely to be frozen
        for block in blocks(spec):
            old = before.read(before.layout.by_name[spec.name], *block)
            new = after.read(spec, *block)
            is_same = _is_rounded(old, rounded(new, spec.dtype)) if spec.dtype in FLOATS else np.array_equal(old, new)
            if not is_same:
                return True
    return False


def _is_rounded(old: Block, new: Block) -> bool:
    """Return whether numbers are the old ones, perhaps after a way through a narrower dtype."""
    values = new.astype(np.float64)  # NumPy 1 cannot compare bfloat16
    with np.errstate(over="ignore"):
        forms = (rounded(old, dtype).astype(np.float64) for dtype in ("F64", "F32", "BF16", "F16"))
        return any(np.allclose(values, form, rtol=_MEAN_ERROR, atol=0.0, equal_nan=True) for form in forms)
