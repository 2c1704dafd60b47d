"""A Custom workflow: the mean of all sites' models."""

from dataclasses import dataclass

from fedjob.tensors.tree import Tree
from fedjob.workflows.aggregation import mean
from fedjob.workflows.peers import Train


@dataclass(frozen=True)
class State:
    """What a checkpoint holds."""

    round: int
    model: Tree


def start(model):
    return State(0, model)


def server(peers, state, workflow, options):
    for number in range(state.round, workflow.rounds):
        updates = peers.ask_all(peers.clients, Train(round=number, params=state.model)).all()
        state = State(number + 1, mean(updates, "params"))
        yield state
