"""The defect `ModelUnchanged`: no round of a job has changed its model.

Only the end of the training proves it, because a warm-up may last any number of rounds. A marker file exists as long as
every round has left the model unchanged, so a job that trains compares two models only once.
"""

from __future__ import annotations

import logging
from functools import partial

from ..api.defects import Defect
from ..base.files import atomic_write, exists
from ..base.text.formatting import plural, round_text
from ..workflows import stagnation
from ..workflows.algorithm import State, StatePerSite
from ..workflows.decentralized import holding
from . import held_models
from .job_run import JobRun

_MARKER = "model-unchanged"
log = logging.getLogger("fedjob.server")


def note_round(run: JobRun, before: State, after: State) -> None:
    """Record whether the model is still the initial one after a training round. Call it before the checkpoint."""
    marker = run.config.state / _MARKER
    traits = run.spec.workflow.traits
    expects_training = traits.starts_from_model and not traits.trains_freely
    if not expects_training or (before.round and not exists(marker)):
        return
    if not _is_unchanged(before, after):
        marker.unlink(missing_ok=True)
        return
    log.warning("%s: no update has changed the model so far", round_text(before.round))
    run.coordinator.retry_while_disk_full(partial(atomic_write, marker, b""))


def _is_unchanged(before: State, after: State) -> bool:
    if before.model is not None and after.model is not None:
        return not stagnation.has_changed(before.model, after.model)
    if isinstance(after, StatePerSite):
        return not any(stagnation.has_changed(after.initial, model) for model in after.site_models.values())
    digests = _list_digests(after)
    return bool(digests) and digests == _list_digests(before)


def _list_digests(state: State) -> set[str]:
    """Return the digest of the global model or, in gossip, those of the sites' models."""
    if digest := held_models.model_digest(state):
        return {digest}
    return {file.digest for file in state.held.values()} if isinstance(state, holding.State) else set()


def require_training(run: JobRun, state: State) -> None:
    """Raise JobFailed if the rounds up to this state have left the model unchanged, unless the job accepts that."""
    if state.round and exists(run.config.state / _MARKER):
        cause = f"after {plural(state.round, 'round')}, the model still has its initial weights"
        run.coordinator.require_accepted(Defect("ModelUnchanged", cause))
