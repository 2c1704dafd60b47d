"""Stages of an update on its way out of a site.  PURE"""

from __future__ import annotations

from collections.abc import Iterable

from ...api import Filter
from ...model import ParamsType
from ...tensors.safetensors import Encoder
from ...tensors.stochastic_rounding import StochasticRounding
from ...tensors.tree import Tree, from_encoder, to_encoder
from .clip import Clip
from .difference import Difference
from .feedback import Feedback
from .rounding import Rounding
from .stage import Stage, Update


def stages(
    filters: Iterable[Filter],
    dtype: str,
    *,
    differs: bool,
    packs: bool = False,
    feedback: Feedback | None = None,
    stochastic: StochasticRounding | None = None,
) -> list[Stage]:
    """Return the stages of an update by `spec.model.exchange`, in their order.

    differs: whether it is a difference. packs: whether it is quantized after them. feedback: of the previous update.
    stochastic: see `Rounding`.
    """
    clips = (Clip(each.clip, each.buffer_clip) for each in filters)
    rounding = Rounding(dtype, packs, stochastic)
    return [*([Difference()] if differs else []), *([feedback] if feedback else []), *clips, rounding]


def passed(
    tensors: Encoder,
    kind: ParamsType,
    received: Tree | None,
    stages: Iterable[Stage],
    exact: frozenset[str] = frozenset(),
) -> tuple[Encoder, Update]:
    """Return the bytes of an update as it leaves the site, after all stages in their order, and that update.

    Nothing is copied: what no stage changes is read from the tensors' own memory.
    received, exact: see `Update`. Raises what `Stage.apply` raises.
    """
    update = first = Update(from_encoder(tensors), kind, received, exact)
    for stage in stages:
        update = stage.apply(update)
    return tensors if update.tensors is first.tensors else to_encoder(update.tensors), update
