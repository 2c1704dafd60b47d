"""Send how the weights have changed, instead of the weights.  PURE"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace

import numpy as np

from ...model import ParamsType
from ...tensors.conversion import widened
from ...tensors.dtypes import FLOATS
from ...tensors.precision import with_dtypes
from ...tensors.safetensors import TensorSpec
from ...tensors.tree import Block, blocks, finite, with_layout
from .stage import Update


@dataclass(frozen=True)
class Difference:
    """Subtracts the received model, unless the script has done so.

    Integers travel in full, since a fraction of a count is meaningless, and so do tensors that were not received.
    The difference of a buffer is float64: a variance may fall by more orders of magnitude than its own dtype resolves.
    """

    def apply(self, update: Update) -> Update:
        """See `Stage.apply`."""
        received = update.received
        assert received is not None
        change = _minus if update.kind == ParamsType.FULL else _unchanged
        wide = {name for name in update.exact if update.kind == ParamsType.FULL and _has_changed(update, name)}

        def block(spec: TensorSpec, new: Block, start: int, stop: int) -> Block:
            origin = received.layout.by_name.get(spec.name)
            if origin is None or origin.shape != spec.shape:
                return new
            return (_minus_exactly if spec.name in wide else change)(new, lambda: received.read(origin, start, stop))

        made = update.changed(block, ParamsType.DIFF)
        if not wide:
            return made
        dtypes = {spec.name: "F64" if spec.name in wide else spec.dtype for spec in made.tensors.layout.specs}
        return replace(made, tensors=with_layout(made.tensors, with_dtypes(made.tensors.layout, dtypes, dtypes)))


def _has_changed(update: Update, name: str) -> bool:
    """Return whether a floating-point tensor differs from the received one. Constants, such as masks, may be large."""
    assert update.received is not None
    spec, origin = update.tensors.layout.by_name.get(name), update.received.layout.by_name.get(name)
    if spec is None or origin is None or spec.shape != origin.shape or spec.dtype not in FLOATS:
        return False
    pairs = ((update.tensors.read(spec, *at), update.received.read(origin, *at)) for at in blocks(spec))
    return any(new.tobytes() != old.tobytes() for new, old in pairs)


def _minus_exactly(new: Block, received: Callable[[], Block]) -> Block:
    """Return new - base in float64, such that adding it to base leaves a positive number positive."""
    new, base = (widened(each).astype(np.float64) for each in (new, received()))
    difference = _minus(new, lambda: base)
    return np.where((new > 0) & (difference == -base), np.nextafter(difference, 0), difference)


def _unchanged(difference: Block, base: Callable[[], Block]) -> Block:
    """Replace NaN in a difference by -0 (no change) where the received value is NaN or infinite."""
    if finite(difference):
        return difference
    wide = widened(difference)
    return np.where(np.isnan(wide) & ~np.isfinite(widened(base())), wide.dtype.type(-0.0), wide)


def _minus(new: Block, received: Callable[[], Block]) -> Block:
    """Return new - base, computed as -(base - new).

    This way no change is -0, and adding -0 preserves every number bit for bit, including -0 itself.
    """
    wide = np.float64 if new.dtype == np.float64 else np.float32
    with np.errstate(over="ignore", invalid="ignore"):
        new, base = widened(new), widened(received())
        difference = np.subtract(base, new, dtype=wide)
        if not finite(difference):  # an unchanged infinity or NaN is no change either
            np.copyto(difference, 0.0, where=~np.isfinite(new) & ((new == base) | (np.isnan(new) & np.isnan(base))))
        return np.negative(difference, out=difference)
