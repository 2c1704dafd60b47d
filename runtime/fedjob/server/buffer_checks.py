"""What the server checks of buffers and clips: the job's patterns at the start, and the model of each round."""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np

from ..api import JobSpec
from ..api.v1alpha1.workflows.shared import BufferOptions
from ..base.text.formatting import round_text
from ..errors import JobFailed
from ..model import ParamsType
from ..telemetry.records import RoundRecord
from ..tensors import model_buffers
from ..tensors.conversion import widened
from ..tensors.dtypes import FLOATS
from ..tensors.safetensors import TensorSpec
from ..tensors.tree import Block, Tree, blocks
from ..workflows.aggregation import Summed
from ..workflows.peers import Message
from .rounds.coordinator import Coordinator

_FIELD = "spec.model.exchange.buffers"
_LITTLE = 0.5  # a clip that keeps less has cut most of a change
_ROUNDING = 2.0**-7  # of a weight and its difference in bfloat16
_CLIP_FIXES = {
    "Weights": "raise clip in spec.model.exchange.filters, unless training is meant to be this slow",
    "Buffers": "they lag behind the data; set or raise bufferClip beside clip in spec.model.exchange.filters",
    "Integers": "they stay as they were; set or raise bufferClip beside clip in spec.model.exchange.filters",
}


def marked(model: Tree, spec: JobSpec, job: Coordinator) -> Tree:
    """Return the initial model with the job's buffers. Raises JobFailed for a pattern that matches nothing."""
    patterns, options = spec.model.exchange.buffers or (), getattr(spec.workflow, "options", None)
    if why := model_buffers.unmatched(model.layout, _FIELD, patterns):
        raise JobFailed("NoTensorIncluded", why)
    if isinstance(options, BufferOptions) and options.buffers != BufferOptions().buffers:
        patterns += options.buffers
        if why := model_buffers.unmatched(model.layout, "spec.workflow.options.buffers", options.buffers):
            job.warn("PatternUnmatched", why)
    return model_buffers.marked(model, patterns)


def check_round(job: Coordinator, model: Tree | None, record: RoundRecord) -> None:
    """Warn of clips. Raises JobFailed if the model has lost a variance that all sites had."""
    _warn_of_clips(job, record)
    updates = job.tasks.results_of(lambda kind: kind.trains)
    if model is None or not (updates := [update for update in updates if "params" in update.parts]):
        return
    buffers, variances = model_buffers.floats(model.layout), model_buffers.variances(model.layout)
    for spec in model.layout.specs:
        if spec.name in variances:
            _check_variance(job, model, spec, updates)
        elif spec.name not in buffers and model_buffers.may_be_variance(spec):
            _check_suspect(job, model, spec, updates)


def _check_variance(job: Coordinator, model: Tree, spec: TensorSpec, updates: list[Message]) -> None:
    for at in blocks(spec):
        made = _read(model, spec, at)
        if not (unexplained := made <= 0).any():
            continue
        for update, sent in _sent(updates, spec, at):
            unexplained &= sent > 0
            if update.base is not None:  # a model that has not moved is no new fault
                unexplained &= _read(update.base, spec, at) > 0
        if unexplained.any():
            what = f"the workflow has made the variance {spec.name!r} {made[unexplained].min():.3g}"
            raise JobFailed(
                "OutOfRange", f"{what}, though all sites sent positive ones; average buffers, without a step"
            )
        if (made < 0).any():
            what = f"{spec.name!r} is negative in the global model, because a script or the initial model made it so"
            _once(job, "NegativeVariance", f"{what}; add no noise to buffers")


def _check_suspect(job: Coordinator, model: Tree, spec: TensorSpec, updates: list[Message]) -> None:
    """Warn if a step or rounding has taken a vector to zero or below that is positive at all sites."""
    at, base = (0, spec.count), updates[0].base
    lost = _read(model, spec, at) <= 0
    if not lost.any() or base is None or not ((before := _read(base, spec, at)) > 0).all():
        return
    rounds = job.limits.params_type == ParamsType.DIFF and job.limits.wire_dtype in ("BF16", "F16")
    if all((sent > (-_ROUNDING * before if rounds else 0)).all() for _, sent in _sent(updates, spec, at)):
        what = f"tensor {spec.name!r} was positive, and rounding or the server's step has made it zero or negative"
        _once(job, "UnknownBuffers", f"{what}; if it is a variance, name it and its mean in {_FIELD}")


def _sent(updates: list[Message], spec: TensorSpec, at: tuple[int, int]) -> Iterator[tuple[Message, Block]]:
    for update in updates:
        tree = update.parts["params"]
        yield update, _read(tree.mean if isinstance(tree, Summed) else tree, spec, at)
        if isinstance(tree, Summed):
            return


def _read(tree: Tree, spec: TensorSpec, at: tuple[int, int]) -> Block:
    """Return a block in float64; ones if the tree lacks the tensor, as a custom workflow's update may."""
    own = tree.layout.by_name.get(spec.name)
    if own is None or own.shape != spec.shape or own.dtype not in FLOATS:
        return np.ones(at[1] - at[0])
    return widened(tree.read(own, *at)).astype(np.float64)


def _warn_of_clips(job: Coordinator, record: RoundRecord) -> None:
    for part, fix in _CLIP_FIXES.items():
        cuts = {
            site: each
            for site, told in record.sites.items()
            for each in told.clipped
            if each.part == part and each.factor < _LITTLE
        }
        if cuts:
            site = min(cuts, key=lambda site: cuts[site].factor)
            others = f" (and less than half at {len(cuts) - 1} more)" if len(cuts) > 1 else ""
            what = f"the clip kept {100 * cuts[site].factor:.2g}% of the change to the {part.lower()} at {site}{others}"
            largest = ", ".join(cuts[site].tensors)
            _once(job, f"{part}Clipped", f"{round_text(record.round)}: {what}, mostly {largest}; {fix}")


def _once(job: Coordinator, reason: str, message: str) -> None:
    """Warn unless the job has this warning already, with other figures."""
    if all(each.reason != reason for each in job.warnings.shown()[0]):
        job.warn(reason, message)
