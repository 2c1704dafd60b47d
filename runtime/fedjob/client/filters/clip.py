"""Bound the influence of one site.  PURE

McMahan, Ramage, Talwar, Zhang: Learning Differentially Private Recurrent Language Models, ICLR 2018, Section 3:
the flat clipping of an update. By itself it gives no privacy guarantee; noise of a known scale, added later, does.

Buffers have a scale of their own, so they get a factor of their own. They stay within the bound all the same: a site's
policy may rely on it, and the server says which tensors are buffers.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Container, Mapping
from dataclasses import dataclass, replace

import numpy as np

from ...errors import LocalProtocolError
from ...model import ParamsType
from ...model.header import CLIPPED_TENSORS, Cutback
from ...tensors import model_buffers
from ...tensors.conversion import widened
from ...tensors.dtypes import FLOATS
from ...tensors.safetensors import TensorSpec
from ...tensors.tree import Block, LazyTree, blocks
from .integers import as_received
from .stage import Update

_TOLERANCE = 1 + 2e-6  # of a squared norm, for the rounding errors of float32
log = logging.getLogger("fedjob")


@dataclass(frozen=True)
class Clip:
    """Scales a difference to an L2 norm of at most `norm` over all tensors. buffer_norm: for the buffers, apart.

    Weights and buffers each have half of the squared norm, and what the others leave of theirs. Integers cannot be
    scaled: a tensor of them changes if that fits in the rest, and else stays as it was received. Batch counters always
    do: they would use up any norm, or carry data around it. Values that are no tensors, such as text, are dropped.
    """

    norm: float
    buffer_norm: float | None = None

    def apply(self, update: Update) -> Update:
        """See `Stage.apply`. It reads the update once."""
        if update.kind != ParamsType.DIFF:
            raise LocalProtocolError("only a difference can be clipped: set spec.model.exchange.params to Diff")
        layout = update.tensors.layout
        known = model_buffers.floats(update.received.layout if update.received else layout)
        squares = {spec.name: _square(update, spec) for spec in layout.data_order if spec.dtype in FLOATS}
        weights, buffers = ({n: s for n, s in squares.items() if (n in known) == kind} for kind in (False, True))
        w, b = sum(weights.values()), sum(buffers.values())
        of_weights, of_buffers, left = self._factors(w, b)
        counters = model_buffers.counters(update.received.layout if update.received else layout)
        held, left = _integers_beyond(update, left, counters)
        log.info("clip: norm %.4g, factor %.4g", math.sqrt(w), of_weights)
        told = [
            _cutback("Weights", of_weights, weights),
            *([_cutback("Buffers", of_buffers, buffers)] if buffers else []),
            *([_cutback("Integers", 0.0, held)] if held else []),
        ]

        def read(spec: TensorSpec, start: int, stop: int) -> Block:
            if spec.name in held or spec.name in counters:
                return as_received(update, spec, start, stop)
            block, factor = update.tensors.read(spec, start, stop), of_buffers if spec.name in known else of_weights
            return widened(block) * np.float32(factor) if spec.dtype in FLOATS and factor != 1.0 else block

        room = left + self.norm**2 * (_TOLERANCE - 1) if self.buffer_norm is None else -math.inf
        tensors = LazyTree(replace(layout, skeleton=""), read)
        return replace(update, tensors=tensors, clipped=_joined(update.clipped, told), room=min(update.room, room))

    def _factors(self, w: float, b: float) -> tuple[float, float, float]:
        """Return the factors for weights and buffers with these squared norms, and the square that is left."""
        if not math.isfinite(w + b):  # else one NaN would let all other numbers pass
            return 0.0, 0.0, 0.0
        if self.buffer_norm is not None:
            return _factor(w, self.norm), _factor(b, self.buffer_norm), max(self.buffer_norm**2 - b, 0.0)
        most = self.norm**2
        for_weights, for_buffers = (math.sqrt(max(most / 2, most - other)) for other in (b, w))
        return _factor(w, for_weights if b else self.norm), _factor(b, for_buffers), max(most - w - b, 0.0)


def _factor(square: float, most: float) -> float:
    return min(1.0, most / math.sqrt(square)) if square else 1.0


def _square(update: Update, spec: TensorSpec) -> float:
    """Return the squared norm of a tensor's change. Integers travel whole."""
    total = 0.0
    for at in blocks(spec):
        values = update.tensors.read(spec, *at)
        if spec.dtype not in FLOATS:
            old = as_received(update, spec, *at)
            # At least 1 where they differ: float64 cannot tell large integers apart.
            values = np.maximum(np.abs(values.astype(np.float64) - old.astype(np.float64)), values != old)
        values = widened(values).astype(np.float64)
        total += float(np.dot(values, values))
    return total


def _integers_beyond(update: Update, left: float, counters: Container[str]) -> tuple[dict[str, float], float]:
    """Return the squared changes of the integer tensors that do not fit in `left`, and what is then left."""
    changes = {
        spec.name: _square(update, spec)
        for spec in update.tensors.layout.specs
        if spec.dtype not in FLOATS and spec.name not in counters
    }
    held = {}
    for name in sorted(changes, key=changes.__getitem__):
        if changes[name] <= left:
            left -= changes[name]
        else:
            held[name] = changes[name]
    return held, left


def _cutback(part: str, factor: float, squares: Mapping[str, float]) -> Cutback:
    """Describe a cut. It leaves the site, so the factor is coarse and the tensors come without their norms."""
    largest = sorted((name for name in squares if squares[name]), key=lambda name: -squares[name])
    return part, float(f"{factor:.2g}"), tuple(largest[:CLIPPED_TENSORS]) if factor < 1 else ()


def _joined(earlier: tuple[Cutback, ...], told: list[Cutback]) -> tuple[Cutback, ...]:
    found = {part: (factor, names) for part, factor, names in earlier}
    for part, factor, names in told:
        before, first = found.get(part, (1.0, ()))
        found[part] = before * factor, first or names
    return tuple((part, factor, names) for part, (factor, names) in found.items())
