"""Weights that a script has trained in 16 bits, although the global model holds them in more.  PURE

Only their values show this, and their dither must be as wide as a step of 16 bits.
"""

from __future__ import annotations

import numpy as np

from ...tensors.conversion import widened
from ...tensors.precision import rounded
from ...tensors.safetensors import TensorSpec, own_dtypes
from ...tensors.tree import Block, Tree, blocks

_WIDE = ("F32", "F64")
_SAMPLE = 1024  # changed values of a tensor
_LEAST_SHARE = 0.9  # of a sample that must fit a dtype; the difference of two numbers is not always exact
_LEAST_VALUES = 32
_LEAST_BINADES = 3


def find_widened(update: Tree, base: Tree) -> dict[str, str]:
    """Return the 16-bit dtype in which each such tensor was trained. update: the difference from `base`."""
    own = {spec.name: spec.dtype for spec in base.layout.specs} | own_dtypes(base.layout)
    specs = [spec for spec in update.layout.specs if own[spec.name] in _WIDE]
    with np.errstate(all="ignore"):  # the model may have constants that are not finite
        samples = {spec.name: _sample_changed(update, base, spec) for spec in specs}
        for dtype in ("BF16", "F16"):
            trained = {name: _recover_trained(*sample, dtype) for name, sample in samples.items()}
            fitting = {name: values for name, values in trained.items() if values.size}
            if fitting and _uses_last_bit(np.concatenate(list(fitting.values()))):
                return dict.fromkeys(fitting, dtype)
    return {}


def _sample_changed(update: Tree, base: Tree, spec: TensorSpec) -> tuple[Block, Block]:
    """Return old values and their changes, from the first block of a tensor in which any has changed."""
    for block in blocks(spec):
        change = widened(update.read(spec, *block))
        changed = np.flatnonzero(change)[:_SAMPLE]
        if changed.size:
            old = widened(base.read(base.layout.by_name[spec.name], *block)[changed])
            dtype = np.float64 if old.dtype == np.float64 else np.float32
            return old.astype(dtype), change[changed].astype(dtype)
    return np.empty(0, np.float32), np.empty(0, np.float32)


def _recover_trained(old: Block, change: Block, dtype: str) -> Block:
    """Return the trained values of a sample in a 16-bit dtype; none unless nearly all fit it."""
    # A site does not count the rounding of the received model as a change if it sees the script's dtype.
    for origin in (old, _narrowed(old, dtype)):
        new = origin + change
        fits = _narrowed(new, dtype) == new
        if np.count_nonzero(fits) >= _LEAST_SHARE * fits.size:
            return rounded(new[fits], dtype)
    return rounded(old[:0], dtype)


def _narrowed(values: Block, dtype: str) -> Block:
    return widened(rounded(values, dtype)).astype(values.dtype)


def _uses_last_bit(values: Block) -> bool:
    """Return whether 16-bit values were rounded to their dtype. Counts and round numbers merely fit it."""
    odd = np.unique(values.view(np.uint16)[values.view(np.uint16) & 1 == 1]).view(values.dtype)
    _, exponents = np.frexp(widened(odd).astype(np.float32))
    return odd.size >= _LEAST_VALUES and np.unique(exponents).size >= _LEAST_BINADES
