"""A task: its identity, and its state at its sites.  PURE"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from ...api.result import Absence
from ...base import earlier_messages
from ...base.failure import Failure
from ...base.text.formatting import round_text
from .quorum import Rule


class TaskKey(NamedTuple):
    """Identifies a task.

    number: among those of its kind with the same sender. sender: the site that has sent it, with kind and
    number of the task on which it works; () for the server.
    """

    kind: str
    round: int
    number: int = 0
    sender: tuple[str, str, int] | tuple[()] = ()

    @property
    def text(self) -> str:
        """Its round, for messages."""
        return round_text(self.round, self.kind) + (f" of {self.site}" if self.site else "")

    @property
    def entry(self) -> list[str | int]:
        """Its place in the journal of its round."""
        return [self.kind, self.number, *self.sender]

    @property
    def site(self) -> str:
        """The site that has sent it; "" for the server."""
        return self.sender[0] if self.sender else ""

    @property
    def parent(self) -> TaskKey:
        """The task on which its sender works."""
        assert self.sender
        return TaskKey(self.sender[1], self.round, self.sender[2])


@dataclass
class TaskState:
    """A task at its sites.

    rule: None for a note, which has no results: sites get it until the round is on disk.
    parts: name, size in bytes and digest of each. answered: ID of each site's accepted upload, in order of
    arrival. out: sites that will return no result, and why. since: running time of the round when the task
    was first sent, in seconds; None before. unmet: why the quorum cannot be met now.
    arrivals: only for a task that outlives its round: each result's place among those of all such tasks.
    taken: sites whose results the workflow has used before it has all.
    """

    key: TaskKey
    sites: frozenset[str]
    rule: Rule | None
    parts: tuple[tuple[str, int, str], ...] = ()
    answered: dict[str, str] = field(default_factory=dict)
    out: dict[str, Absence] = field(default_factory=dict)
    since: float | None = None
    closed: bool = False
    unmet: str = ""
    arrivals: dict[str, int] | None = None
    taken: set[str] = field(default_factory=set)

    def waits_for(self, site: str) -> bool:
        """Return whether a result of this site would still count."""
        return not self.closed and site in self.sites and site not in self.answered and site not in self.out

    def is_unused(self, site: str) -> bool:
        """Return whether a result of this site has arrived that nothing depends on yet."""
        waits = self.arrivals is not None or not self.closed
        return waits and site in self.answered and site not in self.taken and not self.key.sender

    def leave_out(self, site: str, why: Absence) -> None:
        """Take no result of a site, and drop the one that has arrived."""
        self.out[site] = why
        self.answered.pop(site, None)
        if self.arrivals is not None:
            self.arrivals.pop(site, None)

    def expire(self) -> None:
        """Let the task close, with the results that it has, when the machine next decides about it."""
        self.rule = Rule(0, 0.0, close="Quorum")

    def reopen(self, lost: Collection[str], since: float) -> None:
        """Wait again for the sites whose results are lost, or that were left out."""
        self.out = {site: why for site, why in self.out.items() if site not in lost}
        self.answered = {site: upload for site, upload in self.answered.items() if site not in lost}
        self.closed, self.since = False, since


def restore(task: TaskState, entries: Iterable[Mapping[str, Any]], intact: Iterable[str]) -> None:
    """Restore a task from a journal. intact: sites whose accepted results are undamaged; the others get it again.

    Entries of sites that the job no longer has are ignored.
    """
    results = frozenset(intact)
    for entry in entries:
        if entry.get("ask") != task.key.entry or entry.get("site", "") not in {"", *task.sites}:
            continue
        if entry["event"] == "asked":
            task.since = entry["at"]
        elif entry["event"] == "accepted" and entry["site"] in results:
            task.answered[entry["site"]] = entry["upload"]
            if task.arrivals is not None:
                task.arrivals[entry["site"]] = entry["arrival"]
        elif entry["event"] == "lost":
            task.reopen(entry["sites"], entry["at"])
        elif entry["event"] == "out":
            task.leave_out(entry["site"], _journalled_absence(entry))
        elif entry["event"] == "closed" and set(entry["sites"]) <= set(task.answered):
            task.answered = {site: task.answered[site] for site in entry["sites"]}
            task.closed, task.unmet = True, entry.get("unmet", "")


def absence_facts(why: Absence) -> dict[str, Any]:
    """Return an absence for the journal. An empty cause tells a restarted server not to look for one in the message."""
    cause = {"reason": why.cause.reason, "site": why.cause.site} if why.cause else {}
    skip = {"skip": True} if why.is_skip else {}
    return {"reason": why.reason, "message": why.message, "cause": cause, **skip}


def _journalled_absence(entry: Mapping[str, Any]) -> Absence:
    reason = entry["reason"]
    message = entry["message"]
    if "cause" not in entry:
        return Absence(reason, message, earlier_messages.read_cause(reason, message))
    if cause := entry["cause"]:
        return Absence(reason, message, Failure.from_text(message, cause["reason"], cause["site"]))
    return Absence(reason, message, is_skip=entry.get("skip", False))
