"""Gossip by push-sum: every site has a model of its own, and averages it with those that a few others send.

Kempe, Dobra, Gehrke: Gossip-Based Computation of Aggregate Information, FOCS 2003, Algorithm 1. Assran, Loizou, Ballas,
Rabbat: Stochastic Gradient Push for Distributed Deep Learning, ICML 2019, Algorithm 1.

A site holds z = x / u, and the server the mass u. Adding shares of (x, u) is then a weighted mean of the z. Training
moves z, and so x by u times as much.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import partial

from ...api.defects import Defect
from ...api.v1alpha1.defects import SITE_STATE_LOST
from ...api.v1alpha1.workflows.gossip import Gossip
from ...base.text.formatting import round_text
from ...errors import JobFailed, PeerFailed
from ...model.held import MODEL, Held
from ...model.task_kinds import TRAIN, TaskKind
from ...telemetry.records import Details
from ...tensors.precision import master_form
from .. import aggregation, finite
from ..peers import Holdings, Message, ServerPeers, SitePeers
from ..sampling import rank, sample
from ..validation import check_parts
from . import holding, leader
from .holding import ask_each, by_site, replicated

MIX = TaskKind("Mix", holds=True, aside=True)
State = holding.State
TASK_KINDS, start = holding.task_kinds(leader.LEAD, MIX), holding.start
_MIX_RETRIES = 3  # each of which may meet another outage
Mass = Mapping[str, float]


def server(peers: ServerPeers, s: State, w: Gossip) -> Iterator[State]:
    """Yield a State after each round, and after the final evaluation if any."""
    for t in range(s.round, w.rounds):
        held = holding.at_sites(peers, s, w)
        z = {site: held.get(site) or _adopted(held[min(held)], site, w.options.replicas) for site in peers.clients}
        u: Mass = {site: s.mass.get(site, 1.0) for site in peers.clients}
        chosen = sample(peers.clients, w.clients_per_round, w.seed, t)
        updates = peers.ask_all(chosen, Message(TRAIN.name, t, held=z), quorum=w.quorum or 1, close=w.close).all()
        trained, refused = leader.applied(peers, z, by_site(updates))
        lost = peers.needed & {site for site, why in refused.items() if why.reason == leader.LOST}
        _require_accepted(peers, t, lost, "has lost its update")
        leader.check_quorum(peers, t, trained, {site: refused[site] for site in refused.keys() - lost}, w.quorum or 1)
        mixed, u = _push_sum(peers, w, t, trained, u)
        safe = _secure(peers, w, t, z | trained | mixed, list(trained)) or z
        _require_accepted(
            peers, t, peers.needed & (trained.keys() - mixed.keys()), "could not average its neighbors' models"
        )
        peers.describe(Details(weights={site: mass / sum(u.values()) for site, mass in u.items()}))
        s = State(t + 1, {site: safe.get(site) or safe[min(safe)] for site in z}, u)  # a lost model: another's
        yield (s := gather(peers, s, w, t) if peers.pausing and w.options.publish else s)
    yield from holding.ending(peers, s, w, gather(peers, s, w, s.round))


def _secure(peers: ServerPeers, w: Gossip, t: int, z: Mapping[str, Held], sites: Sequence[str]) -> dict[str, Held]:
    """Return the models that have replicas. Raises JobFailed if that of a needed site has none, or no model has any."""
    safe = replicated(peers, t, z, sites, w.options.replicas)
    lost = z.keys() - safe.keys()
    _require_accepted(peers, t, peers.needed & lost if safe else lost, "and its neighbors could not store its model")
    return safe


def _require_accepted(peers: ServerPeers, t: int, sites: Collection[str], what: str) -> None:
    """Raise JobFailed unless the job accepts a loss at these sites. Resuming it trains the round again."""
    defects = (
        Defect(SITE_STATE_LOST, f"{round_text(t)}: {site} {what}, so the round must run again", site)
        for site in sorted(sites)
    )
    peers.require_accepted(*defects)


def _adopted(model: Held, site: str, replicas: int) -> Held:
    """Return the first model of a site. It names few holders, or a task would grow with the square of the sites."""
    return model.at(*holding.starting_at(site, model.holders)[:replicas])


def shares(u: Mass, neighbors: int, seed: int, t: int) -> dict[str, dict[str, float]]:
    """Return the mass that each site gets from each other: all split theirs evenly with their neighbors of round t."""
    got: dict[str, dict[str, float]] = {site: {} for site in u}
    for sender, mass in u.items():
        edges = {f"{sender}/{site}": site for site in u if site != sender}
        receivers = [sender, *(edges[edge] for edge in rank(list(edges), seed, t)[:neighbors])]
        for site in receivers:
            got[site][sender] = mass / len(receivers)
    return got


def _push_sum(peers: ServerPeers, w: Gossip, t: int, z: Mapping[str, Held], u: Mass) -> tuple[dict[str, Held], Mass]:
    """Return new models and masses. If a site fails, the others repeat the step without it, so that no mass is lost."""
    got = shares({site: u[site] for site in z}, w.options.neighbors, w.seed, t)
    mixed = _ask_to_mix(peers, t, z, got)
    if len(mixed) < len(z):
        return _push_sum(peers, w, t, {site: z[site] for site in mixed}, u)
    return {site: mixed[site].held[MODEL] for site in z}, {**u, **{site: sum(got[site].values()) for site in z}}


def _ask_to_mix(peers: ServerPeers, t: int, z: Mapping[str, Held], got: Mapping[str, Mass]) -> dict[str, Message]:
    """Return the results of the sites that could average. By default, the others try again once no neighbor is lost."""
    tasks = {site: _mix_of(t, z, got[site]) for site in z}
    mixed = ask_each(peers, tasks)
    for _ in range(_MIX_RETRIES if peers.needs_every_site else 0):
        failed = {site: task for site, task in tasks.items() if site not in mixed}
        # A site's download gives up on a lost holder, whereas a task of the server waits for it.
        if not failed or replicated(peers, t, z, (), 1).keys() != z.keys():
            break
        mixed |= ask_each(peers, failed)
    return mixed


def gather(peers: ServerPeers, s: State, w: Gossip, t: int) -> State:
    """Return the state with the consensus Σx / Σu, at the server if the job publishes it. t: the open round."""
    if MODEL in s.held:
        return s
    for _ in peers.clients:  # the site that has made it may be lost before another has a copy
        made = holding.ask_first(peers, rank(peers.clients, w.seed, t), _mix_of(t, s.held, s.mass))
        if safe := replicated(peers, t, {MODEL: made.held[MODEL]}, peers.clients, w.options.replicas):
            return holding.gather(peers, State(s.round, safe), w, t)
    raise JobFailed("QuorumNotMet", "no site delivered the mean of all models")


def _mix_of(t: int, z: Mapping[str, Held], weights: Mass) -> Message:
    return Message(MIX.name, t, meta=weights, held={site: z[site] for site in weights})


def holder(peers: SitePeers, files: Holdings) -> None:
    """Hold models and mix them, beside the script."""
    leader.holder(peers, files)
    peers.serve(MIX.name, partial(_mix, files))


def _mix(files: Holdings, task: Message, peers: SitePeers) -> Message:
    z = {site: master_form(files.model(task.held[site], peers)) for site in sorted(task.meta)}
    for site, model in z.items():
        if why := check_parts(TRAIN, {"params": z[peers.me]}, {"params": model}):
            raise PeerFailed(site, why.reason, why.message)
    mean = aggregation.weighted_mean(list(z.values()), aggregation.normalized([task.meta[site] for site in z]))
    finite.watch(mean, z[peers.me], f"the mean at {peers.me}")
    return Message(task.kind, task.round, held={MODEL: files.hold_mean(mean, peers)})
