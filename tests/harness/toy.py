"""A workflow that uses every verb, at the server and at its sites.

In each round the server asks one site to lead: it asks all scripts for an update, and returns the mean. Then the
server sends a hint and asks the sites for a number each: they send theirs to the next site, and wait for that of
the previous one.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Literal

import numpy as np

from fedjob.api import Custom, Workflow
from fedjob.model.task_kinds import TRAIN, TaskKind, table
from fedjob.tensors.tree import Tree, in_memory
from fedjob.workflows.aggregation import combine, mean
from fedjob.workflows.peers import Message, Peers, SitePeers, Train

LEAD = TaskKind("Lead", returns=("params",), needs=("params",))
MIX = TaskKind("Mix")
SHARE = TaskKind("Share", within=("Mix",), sends=("number",), note=True)
HINT = TaskKind("Hint", note=True)
TASK_KINDS = table(replace(TRAIN, within=("Lead", "Mix")), LEAD, MIX, SHARE, HINT)


class Toy(Workflow):
    """A job with the toy workflow. Sites take it for a user's own, so they encrypt their messages."""

    traits = Custom.traits

    type: Literal["Custom"] = "Custom"
    file: str = "toy.py"


@dataclass(frozen=True)
class State:
    """The number of completed rounds, and the model."""

    round: int
    model: Tree


def start(model: Tree) -> State:
    """Return the state before the first round."""
    return State(0, model)


def server(peers: Peers, s: State, w: Toy) -> Iterator[State]:
    """Let the sites lead by turns."""
    for t in range(s.round, w.rounds):
        led = peers.ask(peers.clients[t % len(peers.clients)], Message("Lead", t, {"params": s.model}))
        peers.send(peers.clients, Message("Hint", t, meta={"step": 10 * (t + 1)}))
        numbers = [result.metrics["number"] for result in peers.ask_all(peers.clients, Message("Mix", t))]
        s = State(t + 1, combine(lambda block, step=sum(numbers): block + step, led.parts["params"]))
        yield s


def client(peers: SitePeers) -> None:
    """Lead, and mix, beside the script that trains."""
    peers.serve("Lead", lead)
    peers.serve("Mix", mix)


def lead(task: Message, peers: SitePeers) -> Message:
    """Return the mean of all updates."""
    updates = peers.ask_all(peers.clients, Train(round=task.round, params=task.parts["params"]), quorum=2).all()
    return Message("Lead", task.round, {"params": mean(updates, "params")})


def mix(task: Message, peers: SitePeers) -> Message:
    """Return the sum of this site's number and of the previous site's, as the server's hint scales them."""
    place, count = peers.clients.index(peers.me), len(peers.clients)
    step = peers.receive("Hint", sender="server").meta["step"]
    number = np.full(1, step * (place + 1), np.float64)
    peers.send(peers.clients[(place + 1) % count], Message("Share", task.round, {"number": in_memory({"n": number})}))
    got = peers.receive("Share", sender=peers.clients[place - 1]).parts["number"]
    other = got.read(got.layout.by_name["n"], 0, 1)
    return Message("Mix", task.round, metrics={"number": float(number[0] + other[0])})
