"""Quorum: when a round closes.  PURE

`decide` is called after every event: with these results, at this time, does the round wait, close or fail?
Time is running time since the task was sent. It comes from the journal, never from the wall clock.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from ...api.result import Absence
from ...base.text.absences import grouped
from ...base.text.formatting import names_text
from ...workflows.peers import Close


@dataclass(frozen=True)
class Rule:
    """When a round is complete.

    quorum: fewest results; 0: any number, without required sites. required: sites whose results are needed,
    if they have the task. deadline_seconds: after this, stragglers are left out. wait_seconds: how much
    longer to wait if there are too few results then; above 0, the round also waits for lost sites.
    """

    quorum: int
    deadline_seconds: float
    close: Close = "Deadline"
    required: frozenset[str] = frozenset()
    wait_seconds: float = 0.0


@dataclass(frozen=True)
class Votes:
    """The state of a task at its sites.

    sites: those that have the task. answered: those whose results count. out: those that will return none,
    and why.
    lost: those that are lost and may return, and why. silent: returns why a connected site has no result yet.
    """

    sites: frozenset[str]
    answered: frozenset[str] = frozenset()
    out: Mapping[str, Absence] = field(default_factory=dict)
    lost: Mapping[str, Absence] = field(default_factory=dict)
    silent: Callable[[str], str] = lambda _: "no result"

    @property
    def absent(self) -> Mapping[str, Absence]:
        """Sites from which no result is expected now, and why."""
        return {**self.lost, **self.out}


@dataclass(frozen=True)
class Wait:
    """Nothing to decide before the next event, or before `until_seconds` of running time."""

    until_seconds: float


@dataclass(frozen=True)
class Closed:
    """The round is complete with the results that it has."""


@dataclass(frozen=True)
class NotMet:
    """Too few results, and no more can arrive. message: which sites are missing and why."""

    message: str


def decide(rule: Rule, asked: Votes, elapsed_seconds: float) -> Wait | Closed | NotMet:
    """Decide whether a round waits, closes or fails, `elapsed_seconds` after its task was sent."""
    required = rule.required & asked.sites if rule.quorum else frozenset()
    enough = len(asked.answered) >= rule.quorum and required <= asked.answered
    pending = asked.sites - asked.answered - set(asked.absent)
    if enough and (rule.close == "Quorum" or not pending):
        return Closed()
    hoped = asked.answered | (asked.sites - set(asked.out if rule.wait_seconds > 0 else asked.absent))
    if len(hoped) < rule.quorum or not required <= hoped:
        return NotMet(_missing(rule, asked, required, working=pending if asked.absent else frozenset()))
    if elapsed_seconds < rule.deadline_seconds:
        return Wait(rule.deadline_seconds)
    if enough:
        return Closed()
    last = rule.deadline_seconds + rule.wait_seconds
    return Wait(last) if elapsed_seconds < last else NotMet(_missing(rule, asked, required))


def _missing(rule: Rule, asked: Votes, required: frozenset[str], working: frozenset[str] = frozenset()) -> str:
    """Say which results are missing. working: sites that still had time, and so are not to blame."""
    causes = sorted(asked.sites - asked.answered - working)
    reasons = grouped((s, asked.absent.get(s) or asked.silent(s)) for s in causes)
    if working:
        reasons += f"; {names_text(sorted(working))}: still working"
    need = f"{rule.quorum} of {len(asked.sites)} results needed"
    if required - asked.answered:
        need += f", {', '.join(sorted(required - asked.answered))} required"
    return f"{need}, got {len(asked.answered)} ({reasons})"
