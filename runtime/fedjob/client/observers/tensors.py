"""Checks of tensors that the job treats differently than the script may expect."""

from __future__ import annotations

import zlib
from collections.abc import Collection, Sequence
from typing import Any

import numpy as np
from typing_extensions import override

from ...api.config import SiteConfig
from ...model.task_kinds import TRAIN
from ...tensors import foreign, model_buffers
from ...tensors.safetensors import Encoder
from ..messages import BUFFERS, Result
from ..observer import Observer, Received, Warn
from ..weights import leaves, module_buffers
from ..weights.module_watch import ModuleWatch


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
    """Reports trained integer tensors in a job that returns them unchanged, because only means may leave the site."""

    def __init__(self, config: SiteConfig, module_watch: ModuleWatch) -> None:
        self._is_active = bool(config.min_sites > 1 or config.masking or config.noise)
        self._module_watch = module_watch
        self._received: dict[str, int] = {}  # checksums

    @override
    def on_receive(self, received: Received) -> None:
        """Record the integer tensors of a training task, other than counters."""
        self._received = {}
        if self._is_active and received.layout is not None and received.task.key.kind == TRAIN.name:
            self._received = _sum_tensors(received.model.params, model_buffers.integer_tables(received.layout))

    @override
    def on_send(self, result: Result, parts: Sequence[Encoder]) -> None:
        """Report those that the script has changed."""
        sent = _sum_tensors(result.model.params, self._received.keys())
        self._module_watch.report_changed(
            "masks, noise and limits.exchange.minSites cover only floating-point tensors, but training changes integers",
            [name for name, checksum in sent.items() if checksum != self._received[name]],
        )


def _sum_tensors(params: Any, names: Collection[str]) -> dict[str, int]:
    """Return checksums of some tensors that do not depend on their framework or dtype."""
    tensors = leaves.leaves(params) if names else {}
    values = ((name, foreign.to_numpy(tensors[name])) for name in names if name in tensors)
    return {name: zlib.crc32(each.astype(np.int64).tobytes()) for name, each in values}
