"""An update as int8 blocks, and its residual on the site's disk.

The residual is kept as a script's state is: written before the update leaves, and used once the update has counted.
"""

from __future__ import annotations

import shutil

from ...api.config import SiteConfig
from ...api.v1alpha1.names import STATE_FOLDER
from ...model import ParamsType
from ...model.task_kinds import TRAIN
from ...tensors import int8
from ...tensors.safetensors import Encoder
from ...tensors.tree import Tree, to_encoder
from ...transport.wire import wire_pb2 as wire
from ...workflows.validation import mismatch
from ..filters import passed, stages
from ..filters.feedback import Feedback, residual_of
from ..filters.stage import Update
from . import kept_state

FOLDER = "residual"  # within the site's work folder


def applies(task: wire.Task, config: SiteConfig) -> bool:
    """Return whether the params of a result are quantized: only if a later update can make up for the error."""
    return config.int8_diff and task.key.kind == TRAIN.name and not task.key.HasField("sender")


def conclude(config: SiteConfig) -> None:
    """Delete the residuals of a complete job from a pod's volume. A local run keeps them: it may get more rounds."""
    if str(config.work) == STATE_FOLDER:
        shutil.rmtree(config.work / FOLDER, ignore_errors=True)


def quantized(
    task: wire.Task, params: Encoder, kind: ParamsType, received: Tree, config: SiteConfig, exact: frozenset[str]
) -> tuple[Encoder, Update]:
    """Return the difference as `filters.passed` does, but packed, and save its residual. Raises CodecError or OSError."""
    folder = config.work / FOLDER
    kept_state.drop(folder, task.key)  # of a killed process; it would count if an earlier task of this round has
    residual = kept_state.last_file(folder, task.counted)
    feedback = Feedback(residual, config.traits.keeps_momentum) if residual else None
    way = stages(config.filters, config.wire_dtype, differs=True, packs=True, feedback=feedback)
    plain, update = passed(params, kind, received, way, exact)
    if mismatch(received.layout, plain.layout, ParamsType.DIFF):
        return plain, update  # to be refused: packing would hide a wrong shape or dtype
    kept_state.save_tree(folder, task.key, residual_of(update.tensors, exact))
    return to_encoder(int8.packed(update.tensors, exact)), update
