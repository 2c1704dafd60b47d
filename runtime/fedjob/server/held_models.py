"""All that differs in the server's loop when the sites hold the models.

The loop calls these steps for every job, and each leaves a model alone that is at the server.
"""

from __future__ import annotations

from collections.abc import Sequence

from ..api import Workflow
from ..api.v1alpha1.workflows.peer import PeerWorkflow
from ..model.held import MODEL
from ..transport.objects.tensor_file import existing_file
from ..workflows.algorithm import AnyAlgorithm, State
from ..workflows.decentralized import holding
from ..workflows.peers import ServerPeers


def forget_removed_sites(state: State, sites: Sequence[str]) -> State:
    """Return a saved state in which only the job's present sites hold models."""
    return holding.among(state, sites) if isinstance(state, holding.State) else state


def gather_model(peers: ServerPeers, algorithm: AnyAlgorithm, state: State, workflow: Workflow) -> State:
    """Return the state with its model at the server, if the job publishes that model."""
    if algorithm.at_sites:
        state = algorithm.at_sites.gather(peers, state, workflow, state.round)
    return state


def model_digest(state: State) -> str:
    """Return the digest of the global model, in the checkpoint or at the sites; "" if there is none."""
    if file := existing_file(state.model):
        return file.digest
    if isinstance(state, holding.State) and (held := state.held.get(MODEL)):
        return held.digest
    return ""


def is_model_at_risk(state: State, workflow: Workflow) -> bool:
    """Return whether only the sites have a model that the job is to publish. A suspension may delete their files."""
    publishes_held_model = isinstance(workflow, PeerWorkflow) and workflow.options.publish
    return publishes_held_model and state.model is None
