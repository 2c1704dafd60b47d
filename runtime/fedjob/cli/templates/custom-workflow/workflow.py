"""The server's algorithm: averaging with momentum, and a learning rate for the sites that decays.

A restarted server continues from the last State. Keep everything that a later round needs in it,
and keep this file deterministic: no clock, file or unseeded random number.
"""

from dataclasses import dataclass

from pydantic import BaseModel, Field

from fedjob.tensors.tree import Tree
from fedjob.workflows.aggregation import combine, mean
from fedjob.workflows.peers import Train
from fedjob.workflows.sampling import sample
from fedjob.workflows.trees import with_buffers, zeros


class Options(BaseModel):
    """The job's `customOptions`."""

    learning_rate: float = Field(default=0.1, gt=0)
    momentum: float = Field(default=0.5, ge=0, lt=1)


@dataclass(frozen=True)
class State:
    round: int  # the number of completed rounds
    model: Tree
    velocity: Tree  # the next round needs it, so it must survive a restart


def start(model):
    return State(round=0, model=model, velocity=zeros(model))


def server(peers, state, workflow, options):
    """Continue from `state`, and yield the new State after each round."""
    for t in range(state.round, workflow.rounds):
        sites = sample(peers.clients, workflow.clients_per_round, workflow.seed, t)
        learning_rate = options.learning_rate / (1 + t) ** 0.5
        task = Train(round=t, params=state.model, meta={"learning_rate": learning_rate})
        updates = peers.ask_all(sites, task, quorum=workflow.quorum or 1, close=workflow.close).all()

        average = mean(updates, "params")  # weighted by num_examples
        velocity = combine(lambda v, new, old: options.momentum * v + new - old, state.velocity, average, state.model)
        model = combine(lambda old, v: old + v, state.model, velocity)
        state = State(round=t + 1, model=with_buffers(model, average), velocity=velocity)
        yield state
