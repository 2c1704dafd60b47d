"""FLModel: the object that a training script receives and sends."""

from __future__ import annotations

import enum
import math
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from . import values
from .correction import Correction
from .cut import Cut
from .read_mark import ReadMark


class ParamsType(enum.StrEnum):
    """Content of `FLModel.params`: weights, or new weights minus received weights."""

    FULL = "FULL"  # weights
    DIFF = "DIFF"  # new weights minus received weights


class WeightSource(enum.StrEnum):
    """What the weight of an update counts, in the order of preference."""

    EXAMPLES = "Examples"
    STEPS = "Steps"
    DEFAULT = "Default"


Weights = Mapping[str, Any] | list[Any] | tuple[Any, ...]  # a state dict, or the arrays of a framework without names
PARTS = ("params", "optimizer_params")  # fields of FLModel with tensors; also the names of the parts of a result


class MetaKey:
    """Keys of `FLModel.meta` that the server uses."""

    NUM_EXAMPLES = "num_examples"
    NUM_EVALUATED = "num_evaluated"
    NUM_STEPS_CURRENT_ROUND = "NUM_STEPS_CURRENT_ROUND"  # for scripts written for NVFLARE


@dataclass(repr=False)
class FLModel(ReadMark):
    """A model exchanged between the server and a training script.

    params_type: "FULL", the default, if params are weights; "DIFF" if they are new weights minus received ones.
    params: a dict or list of tensors (torch, numpy or Python number; may be nested), or None.
    optimizer_params: an optimizer's `state_dict()` or a similar tree; averaged like params.
    metrics: name -> number, or an array or tensor with one element. If sent with params, they evaluate the
    model that was received.
    start_round, current_round: counted from 0. total_rounds: number of rounds of the job.
    meta: JSON-compatible values; `num_examples` is the weight of the update in the mean. `num_evaluated` is the weight
    of the metrics: the number of rows on which they were computed, or a dict with that number for each metric.
    keep: tensors that stay at this site, in the same forms as params. A received model has those that were sent
    with the site's last result that counted. With several processes at a site, those of rank 0.
    correction, personal: of a received model, each a `Correction`: what the workflow adds to the gradients of the
    update, and to those of a personal model.
    cut: of a received model in split learning, a `Cut`: the way to the other half of the network.
    Raises ValueError for a params_type without params, or a negative round.
    """

    params_type: ParamsType | str | None = None
    params: Any = None
    optimizer_params: Any = None
    metrics: Mapping[str, float] | None = None
    start_round: int | None = 0
    current_round: int | None = None
    total_rounds: int | None = None
    meta: dict[str, Any] | None = field(default_factory=dict)
    keep: Any = None
    correction: Correction = field(default_factory=Correction, repr=False, compare=False)
    personal: Correction = field(default_factory=Correction, repr=False, compare=False)
    cut: Cut = field(default_factory=Cut, repr=False, compare=False)

    def __post_init__(self) -> None:
        if self.meta is None:
            self.meta = {}
        if self.params_type is not None:
            if self.params is None:
                raise ValueError(f"params_type is {self.params_type}, but params is None; omit params_type")
            self.params_type = ParamsType(self.params_type)
        elif self.params is not None:
            self.params_type = ParamsType.FULL
        for name in ("start_round", "current_round", "total_rounds"):
            value = getattr(self, name)
            if value is not None and (isinstance(value, bool) or not isinstance(value, int) or value < 0):
                raise ValueError(f"{name} is {value!r}; expected a non-negative integer")

    def close_corrections(self) -> None:
        """End the corrections of a received model, as the client does when its task is over."""
        self.correction.close()
        self.personal.close()

    @property
    def num_examples(self) -> float:
        """Weight of this update in the mean: `meta["num_examples"]`, else the number of steps in the round, else 1.

        Raises TypeError if the value is not a number.
        """
        return values.examples(self.meta or {}, (MetaKey.NUM_EXAMPLES, MetaKey.NUM_STEPS_CURRENT_ROUND))


def find_weight_source(model: FLModel) -> WeightSource:
    """Return where `FLModel.num_examples` comes from."""
    meta = model.meta or {}
    if meta.get(MetaKey.NUM_EXAMPLES) is not None:
        return WeightSource.EXAMPLES
    if meta.get(MetaKey.NUM_STEPS_CURRENT_ROUND) is not None:
        return WeightSource.STEPS
    return WeightSource.DEFAULT


def usable_weight(value: float) -> bool:
    """Return whether `value` is a valid aggregation weight: finite and positive."""
    return math.isfinite(value) and value > 0


class AnalyticsDataType(enum.StrEnum):
    """Data types that `log` accepts, for compatibility; only scalars are recorded."""

    SCALAR = "SCALAR"
    METRIC = "METRIC"


def holds_tensors(tree: object) -> bool:
    """Return whether nested mappings, lists and tuples contain any value; if not, there is nothing to train."""
    left = [tree]
    while left:
        node = left.pop()
        if isinstance(node, Mapping):
            left.extend(node.values())
        elif isinstance(node, list | tuple):
            left.extend(node)
        else:
            return True
    return False
