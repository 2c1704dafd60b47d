"""A workflow's `LocalRule` at a site: the correction that the script gets, and the state behind its shift.

The state is kept as a script's is, so it moves only with a result that counts. It is computed from the update as
that leaves the site, after filters and rounding. The server can therefore follow the mean of all states from the
updates alone: no state travels.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import numpy as np

from ...algorithms import WORKFLOWS
from ...api.config import SiteConfig
from ...errors import LocalProtocolError, RemoteProtocolError
from ...model import FLModel
from ...model.correction import Correction, LocalRule
from ...model.header import Header, read_header
from ...model.task_kinds import AT_REST, CONTROL, LEAST_REPORTED, TRAIN
from ...tensors.conversion import widened
from ...tensors.dtypes import FLOATS, numpy_dtype
from ...tensors.precision import master_dtype
from ...tensors.tree import Block, Tree, blocks, in_memory
from ...transport.wire import wire_pb2 as wire
from ...workflows.updates import SINCE, STATE_LOST, STEPS, TOTAL_RATE
from . import kept_state

FOLDER = "workflow"  # within the site's work folder, apart from the script's own state


def of_job(config: SiteConfig) -> LocalRule | None:
    """Return what the job's workflow asks of local training, if anything."""
    algorithm = WORKFLOWS.get(config.workflow["type"])  # a Custom workflow has no such rule
    return algorithm.local_rule(config.workflow["options"]) if algorithm and algorithm.local_rule else None


def _of_task(task: wire.Task, config: SiteConfig) -> LocalRule | None:
    return of_job(config) if task.key.kind == TRAIN.name else None


def has_state(task: wire.Task, config: SiteConfig) -> bool:
    """Return whether the result of a task moves a state of the workflow at this site."""
    rule = _of_task(task, config)
    return rule is not None and rule.next_state is not None


def shift(task: wire.Task, control: Mapping[str, Any], config: SiteConfig) -> dict[str, Any]:
    """Return the task's control variate minus the site's state, and whether that state is lost.

    Raises RemoteProtocolError if the task does not say since when states count.
    """
    control = {name: np.asarray(value) for name, value in control.items()}  # they may have arrived as torch tensors
    state, lost = _state(task, config)
    own = {name: control.get(name, value.dtype.type(0)) - value for name, value in state.items()}
    return {"shift": own or control, "lost": lost}


def is_lost(task: wire.Task, config: SiteConfig) -> bool:
    """Return whether the site lacks the state for a task. Raises as `shift` does."""
    return _is_expected(task) and kept_state.find_round(config.work / FOLDER, task.counted) < task.counted


def _is_expected(task: wire.Task) -> bool:
    """Return whether a result of this site has counted since the states of all sites were zero."""
    header = read_header(task.header)
    since = header.meta.get(SINCE) if isinstance(header, Header) else None
    if not isinstance(since, int):
        raise RemoteProtocolError(f"invalid task from the server: its meta has no round in {SINCE!r}")
    return bool(task.counted > since)


def _state(task: wire.Task, config: SiteConfig) -> tuple[Mapping[str, Block], bool]:
    """Return the site's state, empty if it is zero, and whether it is lost."""
    expected = _is_expected(task)
    kept = kept_state.load(config.work / FOLDER, task.counted)
    if expected and kept is not None and kept["round"] == task.counted - 1:
        return kept["state"], False
    return {}, expected


def corrections(task: wire.Task, parts: Mapping[str, Any], config: SiteConfig) -> dict[str, Any]:
    """Return the fields of a received FLModel that hold the workflow's correction. parts: as downloaded."""
    if (rule := _of_task(task, config)) is None or "params" not in parts:  # a rank with a shard gets no parts
        return {}
    model, control = in_memory(parts["params"]), parts.get(CONTROL, {"shift": {}, "lost": False})
    anchor = _copied(model) if rule.mu else {}
    correction = Correction(rule, frozenset(model.layout.by_name), anchor, control["shift"], control["lost"])
    return {"personal" if rule.personal else "correction": correction}


def report(task: wire.Task, received: FLModel, config: SiteConfig) -> dict[str, Any]:
    """Return what an update's meta says of the local steps. Raises LocalProtocolError if none was corrected."""
    if (rule := _of_task(task, config)) is None:
        return {}
    name, used = ("personal", received.personal) if rule.personal else ("correction", received.correction)
    if not used.steps:
        raise LocalProtocolError(
            f"the workflow {config.workflow['type']} saw no training step: call received.{name}.attach(model, "
            f"optimizer) after each receive(), or without torch received.{name}.apply(params, gradients, lr) in "
            "each step; to sit out a round, call fedjob.skip(reason)"
        )
    rate = {TOTAL_RATE: used.total_rate} if rule.needs_rate else {}
    rest = {TOTAL_RATE: 0.0, AT_REST: True} if _is_at_rest(used) else {}
    return {STEPS: used.steps, STATE_LOST: used.state_lost, **rate, **rest}


def _is_at_rest(used: Correction) -> bool:
    return used.rule is not None and used.rule.needs_rate and 0 <= used.total_rate < LEAST_REPORTED


def save_state(task: wire.Task, used: Correction, difference: Tree, config: SiteConfig) -> None:
    """Save the site's next state. difference: w_k - w_t, as the server will see it."""
    assert used.rule is not None
    assert used.rule.next_state is not None
    if _is_at_rest(used):  # the difference tells of no gradient
        state = _state(task, config)[0]
    else:
        state = _copied(difference)
        for name, array in state.items():
            d = np.atleast_1d(array)  # numpy 1 would compute a scalar in float64
            d[...] = used.rule.next_state(used.shift.get(name, 0.0), d, used.total_rate)
    kept_state.save(config.work / FOLDER, task.key, {"round": task.key.round, "state": state})


def replay_state(task: wire.Task, difference: Tree, config: SiteConfig) -> None:
    """Save the site's next state from the difference alone, for a rule without control variate and learning rate."""
    known = shift(task, {}, config)
    save_state(task, Correction(of_job(config), frozenset(), {}, known["shift"], known["lost"]), difference, config)


def _copied(tree: Tree) -> dict[str, Block]:
    """Return the floating-point tensors of a tree as new arrays, in float32 at least."""
    arrays = {}
    for spec in (spec for spec in tree.layout.specs if spec.dtype in FLOATS):
        flat = np.empty(spec.count, numpy_dtype(master_dtype(spec.dtype)))
        for start, stop in blocks(spec):
            flat[start:stop] = widened(tree.read(spec, start, stop))
        arrays[spec.name] = flat.reshape(spec.shape)
    return arrays
