"""Warnings about tensors that the job treats differently than the script may expect."""

from __future__ import annotations

from collections.abc import Sequence

from typing_extensions import override

from ...tensors import int8, model_buffers
from ...tensors.safetensors import Encoder
from ..messages import BUFFERS, Result
from ..observer import Observer, Warn
from ..outbound.withheld import WARNINGS_UNDER_NOISE
from ..weights import module_buffers

_INTEGERS = (
    "the site returns integer tensors as it received them: no mean combines them, which secure aggregation or the "
    "site's policy requires (limits.exchange.minSites); make a tensor a float if it must be trained"
)


class BufferCheck(Observer):
    """Gives the warning `UnknownBuffers`."""

    def __init__(self, warn: Warn) -> None:
        self._warn = warn
        self._unknown = module_buffers.Unknown()

    @override
    def on_send(self, result: Result, parts: Sequence[Encoder]) -> None:
        """Warn of the first buffer that the job takes for a weight."""
        if result.model.params is None or BUFFERS not in result.forms:
            return
        sent = result.forms.get("params", {})
        names = self._unknown.changed(result.model.params, result.forms[BUFFERS], sent, result.config)
        if names:
            what = f"{names[0]!r} is a buffer of the script's module, but the job takes it for a weight"
            self._warn("UnknownBuffers", f"{what}; name such tensors in spec.model.exchange.buffers")


class IntegerCheck(Observer):
    """Gives the warning `IntegersUnchanged`."""

    def __init__(self, warn: Warn) -> None:
        self._warn = warn

    @override
    def on_send(self, result: Result, parts: Sequence[Encoder]) -> None:
        """Warn if an update has integer tensors, other than counters, and only aggregates may leave the site."""
        config = result.config
        if not parts or not (config.min_sites > 1 or config.masking or config.noise):
            return
        layout = parts[0].layout.expanded
        integers = model_buffers.names(layout) - model_buffers.floats(layout) - model_buffers.counters(layout)
        if config.int8_diff:
            integers -= {spec.name for spec in layout.specs if int8.looks_packed(spec)}
        if integers:
            self._warn("IntegersUnchanged", WARNINGS_UNDER_NOISE["IntegersUnchanged"] if config.noise else _INTEGERS)
