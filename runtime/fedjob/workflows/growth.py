"""A global model that grows by the frozen tensors that training begins to change.  PURE

A site sends them beside its update, whole. From the next round on they travel like all others.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from ..api.limits import SENTENCE
from ..base.text.sanitize import one_line
from ..model.task_kinds import ADDED
from ..tensors import precision
from ..tensors.tree import Tree
from . import aggregation
from .peers import Message, ServerPeers


def grown(peers: ServerPeers, model: Tree, updates: Sequence[Message], by: Callable[[Message], float]) -> Tree:
    """Return the model with the mean of the tensors that every update adds, so that no single site can add one."""
    if aggregation.agree(updates, ADDED):
        return precision.joined(model, precision.master_form(aggregation.mean(updates, ADDED, by=by)))
    if senders := sorted((update for update in updates if ADDED in update.meta), key=lambda update: update.sender):
        names = one_line(str(senders[0].meta[ADDED]), SENTENCE.value)
        peers.warn(
            "TensorsNotExchanged",
            f"training changes frozen tensors at {senders[0].sender}, but not the same ones at every site, so the "
            f"global model lacks them: {names}; exchange them from the start with fedjob.init(model.state_dict())",
        )
    return model
