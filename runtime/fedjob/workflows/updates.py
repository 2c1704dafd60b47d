"""What the workflows that refine FedAvg share: requesting a round's updates, and describing them."""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from dataclasses import replace

from ..api import Workflow
from ..api.defects import Defect
from ..api.v1alpha1.defects import SITE_STATE_LOST
from ..api.v1alpha1.workflows.shared import DriftOptions
from ..base.text.formatting import round_text
from ..model.task_kinds import EVALUATE, TRAIN, TaskKind, table
from ..telemetry.records import Details
from .aggregation import shares
from .peers import Message, Peers, ServerPeers
from .sampling import sample
from .steps import drift

# Keys in the meta of an update; `model.correction.Correction` explains them.
STEPS, TOTAL_RATE, STATE_LOST = "local_steps", "total_rate", "state_lost"
SINCE = "state_since"  # in the meta of a task: the round in which the states of all sites were zero

log = logging.getLogger(__name__)


def task_kinds(*reports: str, beside: Sequence[str] = ()) -> dict[str, TaskKind]:
    """Return the kinds of a workflow whose updates have params, and the parts `beside`. reports: see `TaskKind`."""
    return table(replace(TRAIN, returns=("params", *beside), reports=reports), EVALUATE)


def ask_sample(peers: Peers, w: Workflow, task: Message, least: int = 1) -> list[Message]:
    """Return the updates of the round's sample of sites, in name order. least: fewest that the algorithm needs."""
    chosen = sample(peers.clients, w.clients_per_round, w.seed, task.round)
    updates = peers.ask_all(chosen, task, quorum=max(w.quorum or least, least), close=w.close).all()
    return sorted(updates, key=lambda update: update.sender)


def details(updates: Sequence[Message], by: Callable[[Message], float], options: DriftOptions) -> Details:
    """Return the weights of a mean, and the drift if the job asks for it."""
    return Details(weights=shares(updates, by), drift=drift(updates) if options.drift else {})


def total_rate(update: Message) -> float:
    """Return K η of an update; the server has refused any that is negative."""
    return float(update.meta[TOTAL_RATE])


def moving(updates: Sequence[Message]) -> list[Message]:
    """Return the updates that tell of a gradient: not those at a learning rate of 0, as in a warm-up."""
    return [update for update in updates if total_rate(update)]


def state_is_lost(peers: ServerPeers, updates: Sequence[Message]) -> bool:
    """Return whether a site has lost its state. Raises JobFailed unless the job accepts that.

    The server's mean of the states then has a term that no site cancels, and would bias all later rounds.
    Only a site of fedjob 0.5 sends such an update to a job that does not accept it.
    """
    lost = [update.sender for update in updates if update.meta.get(STATE_LOST) is True]
    if not lost:
        return False
    peers.require_accepted(*(Defect(SITE_STATE_LOST, f"{site} has lost the workflow's state", site) for site in lost))
    where = round_text(updates[0].round)
    log.warning("%s: %s lost the workflow's state; resetting it at all sites", where, ", ".join(lost))
    return True
