"""What the server checks of buffers and clips: the job's patterns at the start, and the model of each round."""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np

from ..api import JobSpec
from ..api.defects import Defect
from ..api.v1alpha1.workflows.shared import BufferOptions
from ..errors import JobFailed
from ..model import ParamsType
from ..model.description import listed
from ..privacy.secure_aggregation.tasks import FROZEN
from ..telemetry.records import Clipped, RoundRecord
from ..tensors import model_buffers
from ..tensors.conversion import widened
from ..tensors.dtypes import FLOATS
from ..tensors.safetensors import TensorSpec
from ..tensors.tree import Block, Tree, blocks
from ..workflows.aggregation import Summed
from ..workflows.peers import Message
from .rounds.coordinator import Coordinator

_FIELD = "spec.model.exchange.buffers"
_ROUNDING = 2.0**-7  # of a weight and its difference in bfloat16
_LEAST_REACH = 0.5  # of the first change to the buffers, which all rounds together must be able to make


def marked(model: Tree, spec: JobSpec) -> Tree:
    """Return the initial model with the job's buffers. Raises JobFailed for a pattern that matches nothing."""
    patterns, options = spec.model.exchange.buffers or (), getattr(spec.workflow, "options", None)
    if why := model_buffers.unmatched(model.layout, _FIELD, patterns):
        raise JobFailed("NoTensorIncluded", why)
    if isinstance(options, BufferOptions) and options.buffers != BufferOptions().buffers:
        patterns += options.buffers
        if why := model_buffers.unmatched(model.layout, "spec.workflow.options.buffers", options.buffers):
            raise JobFailed("NoTensorIncluded", why)
    return model_buffers.marked(model, patterns)


def check_round(job: Coordinator, spec: JobSpec, model: Tree | None, record: RoundRecord) -> None:
    """Raise JobFailed if a clip keeps the buffers from following the data, or if a variance has become invalid."""
    job.require_accepted(*_find_clipped_buffers(spec, record))
    if model is not None:
        job.require_accepted(*_find_clipped_integers(model, record))
        _check_variances(job, model)


def _check_variances(job: Coordinator, model: Tree) -> None:
    results = job.tasks.results_of(lambda kind: kind.trains)
    updates = [update for update in results if "params" in update.parts]
    is_masked = any(FROZEN in update.parts for update in results)  # then only the model itself can be checked
    if not (updates or is_masked):
        return
    buffers, variances = model_buffers.floats(model.layout), model_buffers.variances(model.layout)
    for spec in model.layout.specs:
        if spec.name in variances:
            _check_variance(job, model, spec, updates)
        elif updates and spec.name not in buffers and model_buffers.may_be_variance(model.layout, spec):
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
        if updates and unexplained.any():
            what = f"the workflow has made the variance {spec.name!r} {made[unexplained].min():.3g}"
            raise JobFailed(
                "OutOfRange", f"{what}, though all sites sent positive ones; average buffers, without a step"
            )
        if (made < 0).any() and model_buffers.is_running_variance(model.layout, spec):
            what = f"{spec.name!r} is negative in the global model, because of noise, a script or the initial model"
            job.require_accepted(Defect("NegativeVariance", what, names=(spec.name,)))


def _check_suspect(job: Coordinator, model: Tree, spec: TensorSpec, updates: list[Message]) -> None:
    """Raise JobFailed if a step or rounding has made an unlisted variance negative that is positive at all sites."""
    at, base = (0, spec.count), updates[0].base
    lost = _read(model, spec, at) < 0
    if not lost.any() or base is None or not ((before := _read(base, spec, at)) > 0).all():
        return
    rounds = job.limits.params_type == ParamsType.DIFF and job.limits.wire_dtype in ("BF16", "F16")
    if all((sent > (-_ROUNDING * before if rounds else 0)).all() for _, sent in _sent(updates, spec, at)):
        what = f"tensor {spec.name!r} was positive, and rounding or the server's step has made it negative"
        job.require_accepted(Defect("NegativeVariance", what, names=(spec.name,)))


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


def _find_clipped_buffers(spec: JobSpec, record: RoundRecord) -> Iterator[Defect]:
    """Yield a defect if, at every site, the clip for the weights keeps the buffers from ever reaching their values.

    Only the first round tells: later, unlike sites keep pulling in different directions.
    """
    has_own_limit = all(each.buffer_clip is not None for each in spec.model.exchange.filters)
    if record.round > 0 or has_own_limit:
        return
    cuts = list(_list_cuts(record, "Buffers").values())
    least = max(cuts, key=lambda cut: cut.factor, default=None)
    if least is not None and least.factor * spec.workflow.rounds < _LEAST_REACH:
        kept = f"the clip keeps at most {100 * least.factor:.2g}% of a site's change to the buffers"
        yield Defect("BuffersClipped", f"{kept}, mostly {listed(least.tensors)}, so they cannot catch up in this job")


def _find_clipped_integers(model: Tree, record: RoundRecord) -> Iterator[Defect]:
    """Yield a defect for each site whose clip has discarded the change to integer tensors, other than counters."""
    tables = model_buffers.integer_tables(model.layout)
    for site, cut in _list_cuts(record, "Integers").items():
        if names := tuple(name for name in cut.tensors if name in tables):
            what = f"the clip at {site} discards the change to {listed(names)}, as integers cannot be scaled"
            yield Defect("BuffersClipped", what, site)


def _list_cuts(record: RoundRecord, part: str) -> dict[str, Clipped]:
    return {site: cut for site, told in record.sites.items() for cut in told.clipped if cut.part == part}
