"""Checks of tensors that the job treats differently than the script may expect."""

from __future__ import annotations

import math
import zlib
from collections.abc import Collection, Sequence
from typing import Any, override

import numpy as np

from ...api.config import SiteConfig
from ...api.defects import Defect
from ...model import ParamsType
from ...model.description import listed
from ...model.task_kinds import TRAIN
from ...tensors import foreign, model_buffers, torch_module
from ...tensors.safetensors import Encoder
from ..messages import Result
from ..observer import Observer, Received, ReportDefect
from ..weights import leaves, module_buffers
from ..weights.module_watch import ModuleWatch
from ..weights.round_starts import Sample, holds, sample_tree


class BufferCheck(Observer):
    """Reports the buffers in the first update of a process that the job takes for weights, and therefore distorts."""

    def __init__(self, config: SiteConfig, report: ReportDefect) -> None:
        self._report = report
        self._harmless_change = _find_harmless_change(config)
        # Under noise, the finding would depend on the data.
        self._is_due = config.noise is None and math.isfinite(self._harmless_change)
        self._weights: dict[str, Sample] = {}

    @override
    def on_receive(self, received: Received) -> None:
        """Sample the tensors of a training task that the job takes for weights."""
        self._weights = {}
        is_training = received.task.key.kind == TRAIN.name
        if self._is_due and is_training and received.layout is not None and torch_module.loaded() is not None:
            known = model_buffers.names(received.layout.expanded)
            self._weights = {
                name: each for name, each in sample_tree(received.model.params).items() if name not in known
            }

    @override
    def on_encode(self, result: Result) -> None:
        """Report those that are buffers and have changed too much."""
        weights, self._weights = self._weights, {}
        if not weights or result.model.params is None or result.model.params_type == ParamsType.DIFF:
            return
        self._is_due = False
        sent = sample_tree(result.model.params)
        changed = {
            name: sent[name]
            for name, before in weights.items()
            if name in sent and _measure_change(before, sent[name]) > self._harmless_change
        }
        if names := module_buffers.select(changed):
            what = f"the job's step or clip distorts buffers that it takes for weights: {listed(names)}"
            self._report(Defect("UnknownBuffers", what, names=tuple(names)))


def _find_harmless_change(config: SiteConfig) -> float:
    """Return the largest norm of a change with which a buffer may pass for a weight; infinity if there is no limit."""
    options = config.workflow.get("options", {})
    has_momentum = config.traits.keeps_momentum and config.traits.needs_only_sum and options.get("momentum") != 0
    if has_momentum or options.get("serverLearningRate", 1) > 1:  # the step goes beyond the sites' values
        return 0.0
    clips = [each.clip for each in config.filters]
    return min([*clips, options.get("radius") or math.inf])


def _measure_change(before: Sample, after: Sample) -> float:
    """Return a lower bound for the norm of a tensor's change; 0 if it is only rounded."""
    if before.size != after.size or holds(after, before):
        return 0.0
    return math.dist(before.values.tolist(), after.values.tolist())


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
