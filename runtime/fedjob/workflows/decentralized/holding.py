"""What workflows share whose models stay at the sites.

Theory of operation
-------------------
The server keeps the life cycle: it says who does what, and records the digest and the holders of each file. Sites
train, download files from each other, validate and aggregate them. Every step is a task of the server, so that the
journal replays it, and a result that comes after its task has closed is refused. Files never change, so that
another site can repeat any step but training.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import islice

from ...api.v1alpha1.workflows.peer import PeerWorkflow
from ...errors import JobFailed, PeerFailed
from ...model.held import MODEL, Held, read_held
from ...model.task_kinds import EVALUATE, OFFER, TRAIN, TaskKind, table
from ...tensors.tree import Tree
from ..peers import Holdings, Message, ServerPeers, SitePeers

SEED = TaskKind("Seed", holds=True, aside=True)  # take a model from the server
HOLD = TaskKind("Hold", aside=True)  # keep copies of files
COLLECT = TaskKind(
    "Collect", returns=("params",), needs=("params",), copies=True, aside=True
)  # give the server a model
# These tell a site how to connect, and send it a file through the server. Without an answer, it asks another holder.
LOCATE = TaskKind("Locate", aside=True, ignores_required=True)
RELAY = TaskKind("Relay", returns=("file",), needs=("file",), aside=True, ignores_required=True)


def task_kinds(*more: TaskKind) -> dict[str, TaskKind]:
    """Return the kinds of tasks of such a workflow, in which the server takes no tensors from scripts."""
    held = [replace(kind, returns=(), needs=(), holds=True) for kind in (OFFER, TRAIN)]
    kinds = table(*held, EVALUATE, SEED, HOLD, COLLECT, *more)
    return kinds | table(*(replace(kind, within=tuple(kinds)) for kind in (LOCATE, RELAY)))


@dataclass(frozen=True)
class State:
    """What a checkpoint holds between rounds.

    held: the global model as MODEL, or the model of each site. mass: of each site's model, in gossip.
    model: only if the server has it: an initial file, or the model at a suspension or at the end.
    """

    round: int
    held: Mapping[str, Held] = field(default_factory=dict)
    mass: Mapping[str, float] = field(default_factory=dict)
    model: Tree | None = None

    def __post_init__(self) -> None:
        object.__setattr__(self, "held", read_held(self.held))  # a checkpoint has lists


def start(model: Tree | Held) -> State:
    """Return the state before the first round."""
    return State(0, {MODEL: model}) if isinstance(model, Held) else State(0, model=model)


# -------------------------------------------------------------------------------------------------------- the server


def among(s: State, sites: Sequence[str]) -> State:
    """Return a state without the sites that the job no longer has. Raises JobFailed if only they hold its model."""
    held = {name: file.at(*(site for site in file.holders if site in sites)) for name, file in s.held.items()}
    if s.mass:  # each site has a model of its own; one that lacks it adopts another's
        held = {site: file for site, file in held.items() if site in sites and file.holders}
    if s.held and s.model is None and not (held and all(file.holders for file in held.values())):
        gone = ", ".join(sorted({site for file in s.held.values() for site in file.holders} - {*sites}))
        raise JobFailed("ChangeRefused", f"spec.sites: only removed sites hold the model; add {gone} again")
    return replace(s, held=held, mass={site: mass for site, mass in s.mass.items() if site in held})


def at_sites(peers: ServerPeers, s: State, w: PeerWorkflow) -> Mapping[str, Held]:
    """Return the models from which a round starts, once enough sites hold them."""
    if s.model is not None:
        return {MODEL: seeded(peers, s.round, s.model, peers.clients)}
    if s.round == 0:  # only the site that has offered it holds it
        return {**s.held, **replicated(peers, s.round, s.held, peers.clients, w.options.replicas)}
    return s.held


def seeded(peers: ServerPeers, t: int, model: Tree, sites: Sequence[str]) -> Held:
    """Send sites a model of the server to hold."""
    got = by_site(peers.ask_all(sites, Message(SEED.name, t, {"model": model})).all())
    return got[min(got)].held[MODEL].at(*got)


def replicated(
    peers: ServerPeers, t: int, files: Mapping[str, Held], sites: Sequence[str], count: int
) -> dict[str, Held]:
    """Return the files with `count` holders each, or with as many as there can be; without those that are lost.

    sites: that may hold them. Each file goes to those that follow its first holder.
    """
    present = frozenset(peers.clients).__contains__  # a run may resume without a holder
    untried = {
        name: filter(present, held.at(*held.holders, *starting_at(held.holders[0], sites)).holders)
        for name, held in files.items()
    }
    holders: dict[str, list[str]] = {name: [] for name in files}
    while any((asked := {name: list(islice(untried[name], count - len(holders[name]))) for name in files}).values()):
        for name, confirmed in _hold(peers, t, files, asked).items():
            holders[name] += confirmed
    # Copies may have failed because the only holder has died since it confirmed.
    holders |= _hold(peers, t, files, {name: found for name, found in holders.items() if len(found) < count})
    return {name: files[name].at(*found) for name, found in holders.items() if found}


def starting_at(site: str, sites: Sequence[str]) -> list[str]:
    """Return the sites rotated so that this one is first, if it is among them."""
    place = sites.index(site) if site in sites else 0
    return [*sites[place:], *sites[:place]]


def _hold(
    peers: ServerPeers, t: int, files: Mapping[str, Held], asked: Mapping[str, Sequence[str]]
) -> dict[str, list[str]]:
    """Ask sites to hold files; return those that do. asked: by file, as the result."""
    wanted = defaultdict[str, dict[str, Held]](dict)
    for name, sites in asked.items():
        for site in sites:
            wanted[site][name] = files[name]
    got = ask_each(peers, {site: Message(HOLD.name, t, held=held) for site, held in wanted.items()})
    return {name: [site for site in sites if site in got and name in got[site].held] for name, sites in asked.items()}


def ask_each(peers: ServerPeers, tasks: Mapping[str, Message]) -> dict[str, Message]:
    """Send each site a task of its own, all at once; return the results that come."""
    asked = [peers.ask_all([site], tasks[site], quorum=0) for site in sorted(tasks)]
    return by_site([result for answers in asked for result in answers.all()])


def ask_first(peers: ServerPeers, sites: Sequence[str], task: Message) -> Message:
    """Return the result of the first site that has one. Raises JobFailed if none has."""
    for site in sites:
        if results := peers.ask_all([site], task, quorum=0).all():
            return results[0]
    got = by_site(peers.ask_all(sites, task, close="Quorum").all())  # waits or fails, as the job's policy says
    return got[min(got)]


def by_site(results: Sequence[Message]) -> dict[str, Message]:
    """Return results in name order: that of their arrival differs after a restart."""
    return {result.sender: result for result in sorted(results, key=lambda result: result.sender)}


def gather(peers: ServerPeers, s: State, w: PeerWorkflow, t: int) -> State:
    """Return the state with its model at the server, if the job publishes it. t: the open round."""
    if s.model is not None or not w.options.publish:
        return s
    task = Message(COLLECT.name, t, held=s.held)
    return replace(s, model=ask_first(peers, s.held[MODEL].holders, task).parts["params"])


def ending(peers: ServerPeers, s: State, w: PeerWorkflow, gathered: State) -> Iterator[State]:
    """Let every site evaluate the final model if the job asks for it; yield the last state, unless that is `s`."""
    if s.round == w.rounds and w.options.evaluate:
        peers.ask_all(peers.clients, Message(EVALUATE.name, s.round, held=gathered.held), quorum=0).all()
    elif gathered is s:
        return
    yield replace(gathered, round=s.round + 1)


# ------------------------------------------------------------------------------------------------------------ a site


def holder(peers: SitePeers, files: Holdings) -> None:
    """Hold models beside the script."""
    peers.serve(
        SEED.name, lambda task, _: Message(task.kind, task.round, held={MODEL: files.hold(task.parts["model"])})
    )
    peers.serve(HOLD.name, partial(_copy, files))


def _copy(files: Holdings, task: Message, peers: SitePeers) -> Message:
    held = {}
    for name, wanted in task.held.items():
        try:
            held[name] = files.copy(wanted, peers)
        except PeerFailed:
            continue  # the server asks another site
    return Message(task.kind, task.round, held=held)


def collect(files: Holdings, task: Message, peers: SitePeers) -> Message:
    """Return a model for the server."""
    return Message(task.kind, task.round, {"params": files.model(task.held[MODEL], peers)})
