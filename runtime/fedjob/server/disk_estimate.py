"""The sizes of a job's files, from its spec and the layout of its model.  PURE

Not included: `optimizer_params`, further tasks of a Custom workflow, and masked uploads that a dropout repeats.
"""

from __future__ import annotations

from ..api import JobSpec
from ..api.config import exchanged
from ..api.v1alpha1.traits import Correction, Model, Schedule
from ..api.v1alpha1.workflow import least_results
from ..api.v1alpha1.workflows.overlap import count_site_models, overlaps
from ..tensors import int8, model_buffers
from ..tensors.precision import own_size, wire_form
from ..tensors.ties import download_size
from ..tensors.tree import Tree

_MASKED_BYTES, _SUM_BYTES = 4, 8  # of a number in a masked update, and in an aggregator's sum
_KEPT_STATES = 3  # the two that `kept_state` retains, and the next


def first_files(spec: JobSpec, model: Tree | None) -> list[int]:
    """Return the sizes of the files that the server writes once the sites have trained: updates, and the next model."""
    if model is None or spec.workflow.traits.models_stay_at_sites:
        return []
    return [_update_bytes(spec, model)] * (0 if spec.server.aggregators else _sampled(spec)) + [model.layout.size]


def needed_bytes(spec: JobSpec, model: Tree, state_bytes: int, initial_bytes: int = 0) -> int:
    """Return the peak of the server's files if each checkpoint is synced before the next is written.

    model: in master weights. state_bytes: of a checkpoint. initial_bytes: of the initial file, whose tensors the final
    model has even if they never travel.
    """
    form = wire_form(model, spec.model.exchange.dtype)
    task = 0 if form is model else form.layout.size  # else sites download the checkpoint
    packed = download_size(form.layout)
    published = max(own_size(model.layout), initial_bytes)
    if spec.workflow.traits.model is Model.PER_SITE:  # the first state has only the initial model
        sites = len(spec.training_sites)
        state_bytes = max(state_bytes, (sites + 1) * model.layout.size)
        task *= sites
        packed *= sites
        published *= sites
    in_rounds = 2 * state_bytes + task + packed + _round_bytes(spec, model, form.layout.size, task)
    at_end = state_bytes + task + published * (2 if spec.best else 1)
    if spec.best and spec.evaluators:  # they get both models
        at_end += task + packed
    if spec.workflow.traits.scores_models_of_sites:  # each site's model, as a result and as a task
        at_end += task + 2 * len(spec.training_sites) * form.layout.size
    return max(in_rounds, at_end) + (model.layout.size if spec.best else 0)


def delta_bytes(spec: JobSpec, model: Tree) -> int:
    """Return what lossless deltas on slow links add at the server: the previous download, and the coded next one.

    The server does without them if its disk is short, so they are no part of `needed_bytes`.
    """
    size = wire_form(model, spec.model.exchange.dtype).layout.size
    return 2 * size if spec.model.exchange.lossless_deltas != "Never" else 0


def sites_bytes(spec: JobSpec, model: Tree) -> int:
    """Return the peak of the files of all sites and aggregators, without what the scripts themselves keep."""
    wire, update = wire_form(model, spec.model.exchange.dtype).layout.size, _update_bytes(spec, model)
    params = spec.model.exchange.params
    stateful = spec.workflow.traits.sites_keep_correction
    differs = exchanged(spec.model.exchange, spec.privacy)["params_type"] == "DIFF"
    site = wire if differs or stateful or overlaps(spec.workflow) else 0  # the received model
    if overlaps(spec.workflow):
        site += count_site_models(spec.workflow.traits) * wire
    if stateful:
        site += _KEPT_STATES * model.layout.size
    if params == "Int8Diff":  # its residual
        site += _KEPT_STATES * update
    if spec.privacy.masks:  # the update before it is masked
        site += wire
    if spec.privacy.differential is not None:  # the last noised update and the next
        site += 2 * wire
    # The task, an offered initial model, the sum, and the master weights to which it adds differences.
    aggregator = 2 * wire + _SUM_BYTES * _numbers(model) + (model.layout.size if differs else 0)
    if spec.server.summation == "InOrder":  # the first update, and the sum that it continues
        aggregator += update + _SUM_BYTES * _numbers(model)
    spools = spec.server.aggregators * aggregator + _sampled(spec) * update if spec.server.aggregators else 0
    return len(spec.training_sites) * site + spools


def _round_bytes(spec: JobSpec, model: Tree, wire: int, task: int) -> int:
    """Return the size of a round's files besides its first task. wire: size of the wire form. task: of its own file."""
    workflow, sites, update = spec.workflow, _sampled(spec), _update_bytes(spec, model)
    if aggregators := min(spec.server.aggregators, sites):
        return aggregators * _SUM_BYTES * _numbers(model) + (update if spec.server.summation == "InOrder" else 0)
    further = 0
    if spec.privacy.masks:  # the opened sum; a server optimizer still holds that of the previous round
        further = update * (1 if workflow.traits.server_replaces_model else 2)
    elif workflow.traits.correction is Correction.KEPT_AND_SENT:  # the server's first one, which no checkpoint has
        further = model.layout.size
    elif workflow.traits.schedule is Schedule.IN_TURN:  # a task for each site
        further = (sites - 1) * (wire + (model.layout.size if task and spec.model.exchange.params != "Full" else 0))
    elif workflow.traits.is_asynchronous:  # the older models on which sites still train
        further = max(sites - least_results(workflow, len(spec.training_sites), 0), 0) * (model.layout.size + task)
    return sites * update + further


def _update_bytes(spec: JobSpec, model: Tree) -> int:
    if spec.privacy.masks:
        return _MASKED_BYTES * _numbers(model)
    sent = wire_form(model, spec.model.exchange.dtype).layout
    packs = spec.model.exchange.params == "Int8Diff"
    return (int8.packed_layout(sent, model_buffers.floats(sent)) if packs else sent).size


def _sampled(spec: JobSpec) -> int:
    return spec.workflow.clients_per_round or len(spec.training_sites)


def _numbers(model: Tree) -> int:
    return sum(spec.count for spec in model.layout.specs)
