"""Results under differential privacy: from the script's model to the noised update, and from that to what travels.

Filters, rounding, int8 with its residual, and a workflow's state at the site read only the noised update.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

import numpy as np

from ....api.config import Noise, SiteConfig
from ....client.filters import passed, stages
from ....client.filters.stage import Update
from ....client.outbound import kept_state, local_rule, quantization
from ....client.outbound.private_training import MISSING, PrivateTraining
from ....client.outbound.withheld import NO_OPTIMIZER
from ....errors import LocalProtocolError
from ....model import MetaKey, ParamsType
from ....model.header import Header
from ....tensors import int8, model_buffers, ties
from ....tensors.dtypes import FLOATS
from ....tensors.safetensors import Encoder, TensorSpec
from ....tensors.tree import Block, LazyTree, Tree, from_encoder, to_encoder
from ....transport.wire import wire_pb2 as wire
from ....workflows.updates import STEPS
from ....workflows.validation import mismatch
from .noise_stage import ReceivedForm, SiteNoise

_COUNTS = (MetaKey.NUM_EXAMPLES, MetaKey.NUM_EVALUATED, MetaKey.NUM_STEPS_CURRENT_ROUND)


def declared(header: Header, noise: Noise) -> Header:
    """Return a header without what tells of the size of the data: the job's numbers take the place of counted ones."""
    meta: dict[str, Any] = {name: value for name, value in header.meta.items() if name not in _COUNTS}
    steps = {STEPS: noise.steps_per_round} if STEPS in meta else {}
    return replace(header, num_examples=noise.examples, meta=meta | steps, whole=0)


def noised(
    parts: Mapping[str, Encoder], kind: ParamsType, received: Tree, config: SiteConfig, training: PrivateTraining | None
) -> Tree:
    """Return the noised difference of a script's result, to be read once. Raises LocalProtocolError."""
    assert config.noise is not None
    noise, exact = config.noise, model_buffers.floats(received.layout)
    if parts.keys() != {"params"}:
        raise LocalProtocolError(NO_OPTIMIZER)
    way = stages((), config.wire_dtype, differs=True)
    difference, update = passed(parts["params"], kind, received, way, exact)
    if unlike := mismatch(received.layout, difference.layout, ParamsType.DIFF) or _packed(difference, received):
        raise LocalProtocolError(f"params differ from the received model in names, shapes or dtypes: {unlike}")
    update = ReceivedForm().apply(update)
    if noise.unit == "Site":
        return SiteNoise(noise.clip, noise.multiplier).apply(update).tensors
    if training is None:
        raise LocalProtocolError(MISSING)
    training.check(from_encoder(parts["params"]), received)
    return update.tensors


def _packed(difference: Encoder, received: Tree) -> str:
    """Describe a script's integers that pass for an int8 difference, which `mismatch` allows; "" without any."""
    is_packed = int8.expected_layout(received.layout, difference.layout) is not received.layout
    return "found int8 tensors, expected floating-point ones" if is_packed else ""


def leaving(task: wire.Task, header: str, update: Tree, config: SiteConfig) -> tuple[wire.Announce, list[Encoder]]:
    """Return the result of a task from its frozen update, and save the states that follow from it."""
    assert config.noise is not None
    tied = ties.marked(update.layout)
    if config.noise.unit == "Site":
        # Each name of a tied tensor has noise of its own. Their mean is post-processing, and keeps the names equal.
        update = ties.averaged(update, ties.marked(update.layout, "torch"))
    sent, made = _filtered(task, update, config)
    if local_rule.has_state(task, config):
        local_rule.replay_state(task, int8.unpacked(from_encoder(sent), update.layout), config)
    if task.takes_packed and not config.masking:
        sent = ties.packed_encoder(sent, tied)
    for folder in (config.work, config.work / quantization.FOLDER, config.work / local_rule.FOLDER):
        kept_state.sync(folder, task.key)
    header = json.dumps(json.loads(header) | ({"clipped": made.clipped} if made.clipped else {}), ensure_ascii=False)
    return wire.Announce(key=task.key, parts=[wire.Part(name="params", size=sent.layout.size)], header=header), [sent]


def _filtered(task: wire.Task, update: Tree, config: SiteConfig) -> tuple[Encoder, Update]:
    def of_model(spec: TensorSpec, start: int, stop: int) -> Block:
        return np.zeros(stop - start, np.float32) if spec.dtype in FLOATS else update.read(spec, start, stop)

    # A repeated task is not downloaded. Filters need only the model's layout and integers, which the update has too.
    received, params = LazyTree(update.layout, of_model), to_encoder(update)
    exact = model_buffers.floats(update.layout)
    if quantization.applies(task, config):
        return quantization.quantized(task, params, ParamsType.DIFF, received, config, exact)
    return passed(params, ParamsType.DIFF, received, stages(config.filters, config.wire_dtype, differs=False), exact)
