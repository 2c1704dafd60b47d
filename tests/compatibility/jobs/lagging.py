"""A Custom workflow whose State has a further tree and a further number, on which its model depends."""

from dataclasses import dataclass

from fedjob.tensors.tree import Tree
from fedjob.workflows.aggregation import combine, mean
from fedjob.workflows.peers import Train


@dataclass(frozen=True)
class State:
    """What a checkpoint holds."""

    round: int
    model: Tree
    previous: Tree
    share: float = 1.0


def start(model):
    return State(0, model, model)


def server(peers, state, workflow, options):
    for number in range(state.round, workflow.rounds):
        updates = peers.ask_all(peers.clients, Train(round=number, params=state.model)).all()
        trained = mean(updates, "params")
        model = combine(lambda new, old, share=state.share: new + share * old, trained, state.previous)
        state = State(number + 1, model, trained, state.share / 2)
        yield state
