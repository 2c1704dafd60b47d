"""Which jobs keep their master weights in a file, and how the others keep small steps.  PURE

A server that replaces its model in each round only rounds the master weights, to send or publish them. Its checkpoint
can hold the rounded model instead, which sites then download as it is.
"""

from __future__ import annotations

from dataclasses import replace

from ..api import JobSpec
from ..tensors import precision
from ..tensors.safetensors import own_dtypes
from ..tensors.stochastic_rounding import StochasticRounding
from ..tensors.tree import LazyTree, Tree
from ..workflows.algorithm import State, StatePerSite


def is_redundant(spec: JobSpec) -> bool:
    """Return whether a job has master weights whose further bits cannot reach any of its models."""
    return spec.model.has_master_weights and not spec.setting_with_small_steps()


def convert_initial(spec: JobSpec, model: Tree, include: tuple[str, ...] = ()) -> Tree:
    """Return the included tensors of an initial model as the first checkpoint holds them."""
    master = precision.master_form(model, include, widens=spec.model.has_master_weights)
    is_in_own_dtypes = not own_dtypes(model.layout)
    if not (is_in_own_dtypes and is_redundant(spec)):
        return master
    narrow = LazyTree(master.layout, master.read)
    precision.skip_master(narrow)
    return narrow


def round_new_model(spec: JobSpec, state: State) -> None:
    """Round a state's new model stochastically, if the next round would discard what its sites do not receive."""
    traits = spec.workflow.traits
    if not (spec.rounds_stochastically and traits.builds_on_returned_weights):
        return
    is_copy = traits.server_replaces_model and len(spec.training_sites) == 1
    if isinstance(state.model, LazyTree) and state.model.stored is None and not is_copy:
        StochasticRounding(spec.workflow.seed, state.round).round_model(state.model, spec.model.exchange.dtype)


def skip(spec: JobSpec, state: State) -> None:
    """Let a checkpoint hold the new models of a state in their own dtypes, if the master file is redundant."""
    if not is_redundant(spec):
        return
    for model in state.site_models.values() if isinstance(state, StatePerSite) else [state.model]:
        if isinstance(model, LazyTree) and model.stored is None:
            precision.skip_master(model)


def restore(spec: JobSpec, state: State) -> State:
    """Return a loaded state with master weights if the job needs them now, as after masks were turned on."""
    may_lack_them = spec.model.has_master_weights and spec.workflow.traits.server_replaces_model
    if not may_lack_them or state.model is None or is_redundant(spec):
        return state
    return replace(state, model=precision.master_form(state.model))  # type: ignore[type-var]
