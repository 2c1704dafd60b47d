"""Split learning: sites with data train the bottom of a network, and one site trains its top.

Gupta and Raskar: Distributed learning of deep neural network over multiple agents, JNCA 116, 2018.
Thapa et al.: SplitFed: When Federated Learning Meets Split Learning, AAAI 2022; its variant with a single top.

The scripts exchange the batches (`model.cut`). The state holds the bottom as MODEL, and the top as TOP.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial

from ...api.v1alpha1.workflows.split import Split
from ...errors import CodecError, JobFailed, PeerFailed
from ...model.held import MODEL, Held
from ...model.task_kinds import EVALUATE, TRAIN, TaskKind
from ...telemetry.records import Details
from ...tensors import halves
from .. import aggregation
from ..peers import Holdings, Message, ServerPeers, SitePeers
from . import holding, leader
from .holding import ask_first, replicated
from .lockstep import FINISHED, ROLL_CALL, Aborted, Term, in_terms

TOP = "^"  # no site has this name
HALVE = TaskKind("Halve", holds=True, aside=True)  # cut the initial model
State = holding.State
TASK_KINDS, start = holding.task_kinds(leader.LEAD, HALVE, ROLL_CALL, FINISHED), holding.start
Halves = Mapping[str, Held]


def server(peers: ServerPeers, s: State, w: Split) -> Iterator[State]:
    """Yield a State after each round, and after the final evaluation if any."""
    for t in range(s.round, w.rounds):
        s = State(t + 1, in_terms(peers, w, TRAIN.name, t, partial(_train, peers, w, _at_sites(peers, s, w))))
        yield (s := gather(peers, s, w, t) if peers.pausing else s)
    gathered = gather(peers, s, w, s.round)
    if evaluates := s.round == w.rounds and w.options.evaluate:
        in_terms(peers, w, EVALUATE.name, s.round, partial(_evaluate, w, s.held))
    if evaluates or gathered is not s:
        yield replace(gathered, round=s.round + 1)


def _train(peers: ServerPeers, w: Split, model: Halves, term: Term) -> Halves:
    o, bottom = w.options, model[MODEL]
    term.ask(o.top, model[TOP])
    if o.bottoms == "Sequential":
        for site in term.bottoms:
            term.ask(site, bottom)
            bottom = _mean(peers, w, term, bottom, term.results([site]))
        peers.describe(Details(order=tuple(term.bottoms)))
    else:
        for site in term.bottoms:
            term.ask(site, bottom)
        bottom = _mean(peers, w, term, bottom, updates := term.results(term.bottoms))
        peers.describe(Details(weights=aggregation.shares(updates.values(), aggregation.WEIGHTINGS[o.weighting])))
    return {MODEL: bottom, TOP: _mean(peers, w, term, model[TOP], term.results([o.top]))}


def _evaluate(w: Split, model: Halves, term: Term) -> None:
    for site in term.processes:
        term.ask(site, model[TOP if site == w.options.top else MODEL])
    term.results(term.processes)


def _mean(peers: ServerPeers, w: Split, term: Term, half: Held, updates: Mapping[str, Message]) -> Held:
    """Let the first site of the updates validate and average them; return that once it has replicas. Raises Aborted."""
    site, o = min(updates), w.options
    holders = _holders(w, term.bottoms)
    lead = leader.Lead(half, list(updates.values()), aggregation.WEIGHTINGS[o.weighting])
    for led in peers.ask_all([site], lead, quorum=0).all():
        if refused := leader.refusals(led, updates):
            raise Aborted(refused)  # the top has learnt from their batches
        if MODEL in led.held and (safe := replicated(peers, term.round, {MODEL: led.held[MODEL]}, holders, o.replicas)):
            return safe[MODEL]
    raise Aborted({site: leader.LOST_WITH_SITE})


def _at_sites(peers: ServerPeers, s: State, w: Split) -> Halves:
    """Return the halves from which a round starts. Raises JobFailed if the model cannot be cut."""
    o, t = w.options, s.round
    bottoms = [site for site in peers.clients if site != o.top]
    if s.model is not None:
        try:
            bottom, top = halves.cut(s.model, o.top_tensors)
        except CodecError as e:
            raise JobFailed("NoInitialModel", str(e)) from None
        held = {MODEL: holding.seeded(peers, t, bottom, bottoms), TOP: holding.seeded(peers, t, top, [o.top])}
    elif TOP not in s.held:
        task = Message(HALVE.name, t, meta={"top": o.top_tensors}, held=s.held)
        try:
            held = dict(peers.ask(s.held[MODEL].holders[0], task).held)
        except PeerFailed as e:
            raise JobFailed("NoInitialModel", str(e)) from None
        if held.keys() != {MODEL, TOP}:
            raise JobFailed("NoInitialModel", f"{held[MODEL].holders[0]} did not return the two halves of the model")
    else:
        return s.held
    return held | replicated(peers, t, held, _holders(w, bottoms), o.replicas)


def _holders(w: Split, bottoms: Sequence[str]) -> Sequence[str]:
    """Return the sites for replicas. The top is one only for want of others: with the bottom, it can invert activations."""
    return bottoms if len(bottoms) >= w.options.replicas else [*bottoms, w.options.top]


def gather(peers: ServerPeers, s: State, w: Split, t: int) -> State:
    """Return the state with both halves at the server, if the job publishes them. t: the open round."""
    if s.model is not None or not w.options.publish:
        return s
    bottom, top = (
        ask_first(peers, half.holders, Message(holding.COLLECT.name, t, held={MODEL: half})).parts["params"]
        for half in (s.held[MODEL], s.held[TOP])
    )
    return replace(s, model=halves.joined(bottom, top))


def holder(peers: SitePeers, files: Holdings) -> None:
    """Hold, cut and average models, beside the script."""
    leader.holder(peers, files)
    peers.serve(HALVE.name, partial(_halve, files))


def _halve(files: Holdings, task: Message, peers: SitePeers) -> Message:
    bottom, top = halves.cut(files.model(task.held[MODEL], peers), task.meta["top"])
    return Message(task.kind, task.round, held={MODEL: files.hold(bottom), TOP: files.hold(top)})
