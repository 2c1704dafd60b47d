"""Aggregation at a site: the server elects a leader, which downloads, validates and averages the updates."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from typing import Any

from ...api.limits import NAME, SENTENCE
from ...api.result import Absence
from ...base.failure import Failure, is_reason
from ...base.text.absences import grouped
from ...base.text.sanitize import one_line
from ...errors import JobFailed, PeerFailed
from ...model.held import MODEL, Held
from ...model.task_kinds import TaskKind
from ...tensors.precision import master_form
from .. import finite
from ..aggregation import normalized, uniform, weigh, weighted_mean
from ..peers import Holdings, Message, ServerPeers, SitePeers
from . import holding

LEAD = TaskKind("Lead", aside=True)
LOST = "ModelLost"  # no holder of a file could deliver it
LOST_WITH_SITE = Absence(LOST, "the site was lost with its update")
REFUSED = "Refused"  # in place of a reason that is invalid or withheld
_REASONS = "^reasons"  # a key of the meta of a leader's result; no site has this name


def Lead(model: Held, updates: Sequence[Message], by: Callable[[Message], float] = uniform) -> Message:  # noqa: N802
    """Request the weighted mean of those updates of `model` that are valid. Their senders hold `model` too."""
    held = {update.sender: update.held[MODEL] for update in updates}
    weights = weigh(updates, by)
    return Message(LEAD.name, updates[0].round, meta=weights, held={MODEL: model.at(*model.holders, *held), **held})


def refusals(led: Message, sites: Collection[str]) -> dict[str, Absence]:
    """Return which of these sites' updates a leader has left out, and why."""
    told = read_refusals(led.meta)
    return {site: _bounded(told[site]) for site in sites if site in told}


def _bounded(why: Failure) -> Absence:
    return Absence(one_line(why.reason, NAME.value), one_line(why.message, SENTENCE.value))


def write_refusals(refused: Mapping[str, Failure]) -> dict[str, Any]:
    """Return the meta of a leader's result: a text for each site whose update it refuses, and their reasons."""
    meta: dict[str, Any] = {site: one_line(str(why), SENTENCE.value) for site, why in refused.items()}
    if refused:
        meta[_REASONS] = {site: why.reason for site, why in refused.items()}
    return meta


def read_refusals(meta: Mapping[str, Any]) -> dict[str, Failure]:
    """Return the refusals in the meta of a leader's result, which is untrusted."""
    texts = {site: str(text) for site, text in meta.items() if site != _REASONS}
    reasons = meta.get(_REASONS)
    if not isinstance(reasons, Mapping):
        reasons = {}
    refused = {}
    for site, text in texts.items():
        reason = reasons[site] if is_reason(reasons.get(site)) else REFUSED
        refused[site] = Failure.from_text(text, reason)
    return refused


def check_quorum(
    peers: ServerPeers, t: int, counted: Collection[str], refused: Mapping[str, Absence], quorum: int
) -> None:
    """Raise JobFailed if too few updates are left in round t, or that of a needed site is refused."""
    lacking = {site for site, why in refused.items() if site in (peers.required if why.is_skip else peers.needed)}
    if len(counted) < quorum or lacking:
        why = grouped((site, refused[site]) for site in sorted(refused))
        needed = max(quorum, len(counted) + len(lacking))
        raise JobFailed("QuorumNotMet", f"round {t + 1}: {needed} valid updates needed, got {len(counted)} ({why})")


def applied(
    peers: ServerPeers, models: Mapping[str, Held], updates: Mapping[str, Message]
) -> tuple[dict[str, Held], dict[str, Absence]]:
    """Let each site make a model of its own update; return these, and why the other updates are refused."""
    led = holding.ask_each(peers, {site: Lead(models[site], [update]) for site, update in updates.items()})
    made = {site: result.held[MODEL] for site, result in led.items() if MODEL in result.held}
    refused = {site: LOST_WITH_SITE for site in updates if site not in made}
    for site in refused:
        refused |= refusals(led[site], [site]) if site in led else {}
        peers.refuse(site, refused[site])
    return made, refused


def holder(peers: SitePeers, files: Holdings) -> None:
    """Hold models and lead, beside the script."""
    holding.holder(peers, files)
    peers.serve(LEAD.name, partial(_lead, files))


def _lead(files: Holdings, task: Message, peers: SitePeers) -> Message:
    master = master_form(files.model(task.held[MODEL], peers))
    valid = {}
    refused = {}
    for site in sorted(task.meta):
        try:
            valid[site] = files.update(task.held[site], master, peers)
        except PeerFailed as e:
            refused[site] = Failure(e.reason, e.message)
    why = files.objection(task, valid)
    if why and not refused:
        raise PeerFailed(peers.me, "NotAllowed", why)
    if why or not valid:
        return Message(task.kind, task.round, meta=write_refusals(refused))
    mean = weighted_mean(list(valid.values()), normalized([task.meta[site] for site in valid]))
    finite.watch(mean, master, f"the mean at {peers.me}")
    return Message(task.kind, task.round, meta=write_refusals(refused), held={MODEL: files.hold_mean(mean, peers)})
