"""An update under differential privacy: its form is that of the received model, whatever the script has done.

The unit Site is the Gaussian mechanism on a flatly clipped update; see McMahan, Ramage, Talwar, Zhang: Learning
Differentially Private Recurrent Language Models, ICLR 2018, Section 3. Here each site adds the noise itself.
"""

from __future__ import annotations

import logging
import math
from dataclasses import dataclass, replace

import numpy as np

from ....client.filters.stage import Update
from ....tensors import model_buffers, ties
from ....tensors.conversion import widened
from ....tensors.dtypes import FLOATS
from ....tensors.safetensors import Layout, TensorSpec, place_specs
from ....tensors.tree import Block, LazyTree, Tree, blocks
from ..noise import noised

_LARGEST_FALL = 31 / 32  # of a variance; the rest survives rounding to bfloat16
log = logging.getLogger("fedjob")


@dataclass(frozen=True)
class ReceivedForm:
    """Gives a difference the order, dtypes and ties of the received model, and its integers. Texts are dropped.

    The difference must have the same names and shapes.
    """

    def apply(self, update: Update) -> Update:
        """See `Stage.apply`."""
        received, tensors = update.received, update.tensors
        assert received is not None

        def read(spec: TensorSpec, start: int, stop: int) -> Block:
            source = tensors if spec.dtype in FLOATS else received
            return source.read(source.layout.by_name[spec.name], start, stop)

        return replace(update, tensors=LazyTree(_aligned(received.layout), read))


@dataclass(frozen=True)
class SiteNoise:
    """Clips all floating-point numbers of a difference to one L2 norm, and adds Gaussian noise to each.

    Every read draws new noise, so the result must be read once, into a file. Other data can turn an update around:
    the sensitivity is twice the clip.
    """

    clip: float
    multiplier: float

    def apply(self, update: Update) -> Update:
        """See `Stage.apply`. A difference with NaN or infinity counts as zero, since a refusal would tell of the data."""
        received, norm = update.received, _norm(update.tensors)
        assert received is not None
        factor = self.clip / max(norm, self.clip) if math.isfinite(norm) else 0.0
        if factor:
            log.info("differential privacy: norm %.4g, factor %.4g", norm, factor)
        else:
            log.warning("the update has NaN or infinite values; sending noise alone, so the server cannot tell")
        variances = model_buffers.variances(received.layout)

        def block(spec: TensorSpec, values: Block, start: int, stop: int) -> Block:
            clipped = _wide(values) * factor if factor else np.zeros(stop - start)
            made = noised(clipped, 2 * self.clip * self.multiplier)
            if spec.name not in variances:
                return made
            base = _wide(received.read(received.layout.by_name[spec.name], start, stop))
            return np.where(base > 0, np.maximum(made, -_LARGEST_FALL * base), made)  # a negative one yields NaN

        return update.changed(block)


def _norm(tree: Tree) -> float:
    floats = (spec for spec in tree.layout.data_order if spec.dtype in FLOATS)
    with np.errstate(over="ignore", invalid="ignore"):
        return math.sqrt(sum(float(np.square(_wide(tree.read(s, *at))).sum()) for s in floats for at in blocks(s)))


def _wide(block: Block) -> Block:
    return widened(block).astype(np.float64)


def _aligned(layout: Layout) -> Layout:
    """Return the tensors of a layout, widest first: no number then lies in two chunks, to be noised for each."""
    return Layout(place_specs(layout.specs), ties.flat_skeleton(layout), layout.framework, layout.buffers)
