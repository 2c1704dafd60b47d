"""A global model that grows by the frozen tensors that training begins to change.  PURE

A site sends them beside its update, whole. From the next round on they travel like all others.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from ..api.defects import Defect
from ..model.description import listed
from ..model.task_kinds import ADDED
from ..tensors import precision
from ..tensors.tree import Tree
from . import aggregation
from .peers import Message, ServerPeers


def grown(peers: ServerPeers, model: Tree, updates: Sequence[Message], by: Callable[[Message], float]) -> Tree:
    """Return the model with the mean of the tensors that every update adds, so that no single site can add one.

    Raises JobFailed if the updates add different tensors.
    """
    if aggregation.agree(updates, ADDED):
        return precision.joined(model, precision.master_form(aggregation.mean(updates, ADDED, by=by)))
    for update in sorted(updates, key=lambda update: update.sender):
        if ADDED in update.parts:
            names = list(update.parts[ADDED].layout.by_name)
            what = f"training changes frozen tensors at {update.sender}, but not the same ones at every site"
            peers.require_accepted(
                Defect("TensorsNotExchanged", f"{what}: {listed(names)}", update.sender, tuple(names))
            )
    return model
