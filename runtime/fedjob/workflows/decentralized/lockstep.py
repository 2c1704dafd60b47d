"""Rounds whose scripts work together, batch by batch, and so start again together.

Theory of operation
-------------------
A *term* is one try at a round. It begins with a roll call, in which each site names its process. A task is only for
that process: a later one has lost the batches so far, and declines it. As soon as one task fails, the server closes
the others and discards all results. The next term starts from the round's models and kept state, so that
deterministic scripts end with the bytes of an undisturbed run.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass

from ...api.result import Absence
from ...api.v1alpha1.workflows.split import Split
from ...base.text.formatting import names_text
from ...errors import JobFailed
from ...model.held import MODEL, Held
from ...model.task_kinds import EVALUATE, TRAIN, TaskKind
from ..peers import Message, ServerPeers, Team
from . import leader
from .holding import by_site

ROLL_CALL = TaskKind("RollCall", aside=True)
FINISHED = TaskKind("Finished", within=(TRAIN.name, EVALUATE.name), note=True)  # a bottom has no more batches
# A site declines with a `Failure` that has one of these reasons, and names the site that has ended the term.
INTERRUPTED = "Interrupted"
BAD_BATCH = "BadBatch"
AWAITS_BATCHES = "awaitsBatches"  # in the meta of a task: only the server's wait for the round ends that of the top
_TEMPORARY = (INTERRUPTED, leader.LOST, "PeerLost")
_TRIES = 5  # terms that one site may interrupt before it is left out of the round
_LATE = "the round took longer than spec.workflow.roundTimeoutSeconds"
_ABSENT = Absence("PeerLost", "the site did not answer the roll call")


class Aborted(Exception):  # noqa: N818 - an event, not a fault
    """The term has failed. refused: updates that turned out invalid or lost, by site.

    awaited: the sites whose results were due.
    """

    def __init__(self, refused: Mapping[str, Absence], awaited: Collection[str] = ()) -> None:
        super().__init__()
        self.refused = refused
        self.awaited = awaited


@dataclass(frozen=True)
class Term:
    """One try at a round. kind: of its tasks. bottoms: in name order. processes: from the roll call, by site.

    needs_every_site: it cannot start again without a slow bottom, so `batchTimeoutSeconds` does not apply.
    """

    team: Team
    kind: str
    round: int
    number: int
    bottoms: list[str]
    processes: Mapping[str, str]
    needs_every_site: bool

    def ask(self, site: str, half: Held) -> None:
        """Give a site's script its half of the model."""
        meta = {"term": self.number, "bottoms": self.bottoms, "process": self.processes[site]}
        if self.needs_every_site and site not in self.bottoms:
            meta[AWAITS_BATCHES] = True
        self.team.ask(site, Message(self.kind, self.round, meta=meta, held={MODEL: half}))

    def results(self, sites: Collection[str]) -> dict[str, Message]:
        """Return the results of these sites. Raises Aborted as soon as any task of the term fails."""
        if not (found := self.team.results(sites)):
            raise Aborted({}, sites)
        return found


def in_terms[T](peers: ServerPeers, w: Split, kind: str, t: int, work: Callable[[Term], T]) -> T:
    """Return what `work` makes of the first term of round t that is not aborted. Raises JobFailed."""
    top, number, failures, left_out = w.options.top, 0, Counter[tuple[str, str]](), dict[str, Absence]()
    while True:  # each term counts against a site, or leaves one out
        processes = _roll_call(peers, w, t, left_out)
        term = Term(peers.team(), kind, t, number, sorted(processes.keys() - {top}), processes, peers.needs_every_site)
        _record_absent(peers, Message(kind, t), set(peers.clients) - processes.keys() - left_out.keys())
        try:
            return work(term)
        except Aborted as e:
            causes = dict(_cause(term, top, *each) for each in term.team.close().items()) | dict(e.refused)
            late = Absence("DeadlineExceeded", f"{_LATE}, while it waited for {names_text(sorted(e.awaited))}")
        term.team.discard(causes, Absence(INTERRUPTED, "the round starts again"))
        for site, why in (causes or {top: late}).items():
            # If the job cannot do without the site, each process has its own tries. The failure policy bounds restarts.
            culprit = site, processes.get(site, "") if peers.needs_every_site else ""
            failures[culprit] += 1
            if why.reason not in _TEMPORARY or failures[culprit] == _TRIES:
                left_out[site] = why
        number += 1


def _roll_call(peers: ServerPeers, w: Split, t: int, left_out: Mapping[str, Absence]) -> dict[str, str]:
    """Return the process of each site that takes part; wait for lost ones as the job's policy says."""
    top, call, quorum = w.options.top, Message(ROLL_CALL.name, t), max(w.quorum or 2, 2)
    if top in left_out:
        raise JobFailed("QuorumNotMet", f"round {t + 1} needs the top ({top}: {left_out[top]})")
    bottoms = [site for site in peers.clients if site != top and site not in left_out]
    leader.check_quorum(peers, t, [top, *bottoms], left_out, quorum)
    here = by_site(peers.ask_all([top], call).all() + peers.ask_all(bottoms, call, quorum=quorum - 1).all())
    return {site: str(answer.meta.get("process")) for site, answer in here.items()}


def _record_absent(peers: ServerPeers, task: Message, sites: Collection[str]) -> None:
    """Give sites a task that closes at once: the history lists as missing only sites that had one."""
    team = peers.team()
    for site in sorted(sites):
        team.ask(site, task)
    team.discard(team.close(), _ABSENT)


def _cause(term: Term, top: str, site: str, why: Absence) -> tuple[str, Absence]:
    """Return the site against which a failed task counts, and why. Only the top may name another one."""
    cause = why.cause
    if cause is None or cause.site not in term.processes or cause.reason not in (*_TEMPORARY, BAD_BATCH):
        return site, why
    blamed = cause.site if site == top else site
    return blamed, Absence(cause.reason, cause.message)
