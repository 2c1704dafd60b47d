"""Quorum: when a round closes.  PURE

`decide` is called after every event: with these results, at this time, does the round wait, close or fail?
Time is running time since the task was sent. It comes from the journal, never from the wall clock.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from ...api.result import Absence
from ...base.text.absences import grouped
from ...base.text.formatting import names_text
from ...workflows.peers import Close

_GRACE_SECONDS = 5.0  # for the other sites after one has failed at once, so that one message has every site's fault


@dataclass(frozen=True)
class Rule:
    """When a round is complete.

    quorum: fewest results; 0: any number, without required sites. required: sites whose results are needed,
    if they have the task. deadline_seconds: after this, stragglers are left out. wait_seconds: how much
    longer to wait if there are too few results then; above 0, the round also waits for lost sites.
    awaits_all: the wait applies to every site, also once there are enough results.
    needs_all: the round fails without the result of any site, unless `allows_skips` and its script has skipped.
    """

    quorum: int
    deadline_seconds: float
    close: Close = "Deadline"
    required: frozenset[str] = frozenset()
    wait_seconds: float = 0.0
    awaits_all: bool = False
    needs_all: bool = False
    allows_skips: bool = True

    @property
    def longest_seconds(self) -> float:
        """The time that each site has for certain."""
        return self.deadline_seconds + (self.wait_seconds if self.awaits_all else 0.0)


@dataclass(frozen=True)
class Votes:
    """The state of a task at its sites.

    sites: those that have the task. answered: those whose results count. out: those that will return none,
    and why.
    lost: those that are lost and may return, and why. silent: returns why a connected site has no result yet.
    given_up: lost ones for which only a task that needs their result waits.
    quiet_seconds: since a site that is not lost last made progress.
    """

    sites: frozenset[str]
    answered: frozenset[str] = frozenset()
    out: Mapping[str, Absence] = field(default_factory=dict)
    lost: Mapping[str, Absence] = field(default_factory=dict)
    silent: Callable[[str], str] = lambda _: "no result"
    given_up: frozenset[str] = frozenset()
    quiet_seconds: float = math.inf

    @property
    def skipped(self) -> frozenset[str]:
        """Sites whose scripts have chosen to sit out."""
        return frozenset(site for site, why in self.out.items() if why.is_skip)

    @property
    def absent(self) -> Mapping[str, Absence]:
        """Sites from which no result is expected now, and why."""
        return {**self.lost, **self.out}

    @property
    def pending(self) -> frozenset[str]:
        """Sites from which a result is expected now."""
        return self.sites.difference(self.answered, self.lost, self.out)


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
    has_enough = _suffice(asked.answered, rule, asked)
    if has_enough and not _expects_more(rule, asked):
        return Closed()
    if shortfall := _judge_shortfall(rule, asked, elapsed_seconds):
        return shortfall

    if elapsed_seconds < rule.deadline_seconds:
        return Wait(rule.deadline_seconds)
    if has_enough and not rule.awaits_all:
        return Closed()

    # A site's progress begins the further wait again.
    progress_seconds = elapsed_seconds - asked.quiet_seconds
    last_seconds = max(rule.deadline_seconds, progress_seconds) + rule.wait_seconds
    if elapsed_seconds < last_seconds:
        return Wait(last_seconds)
    return Closed() if has_enough else NotMet(_missing(rule, asked))


def _expects_more(rule: Rule, asked: Votes) -> bool:
    """Return whether a further result is worth a wait, although there are enough."""
    if rule.close == "Quorum":
        return False
    returning = asked.lost.keys() - asked.given_up
    awaits_lost_sites = rule.awaits_all and rule.wait_seconds > 0
    return bool(asked.pending or (awaits_lost_sites and returning))


def _judge_shortfall(rule: Rule, asked: Votes, elapsed_seconds: float) -> Wait | NotMet | None:
    """Return the failure of a round whose results cannot suffice, or the short wait before it; None if they can."""
    gone = asked.out if rule.wait_seconds > 0 else asked.absent
    hoped = asked.answered | asked.sites.difference(gone)
    if _suffice(hoped, rule, asked):
        return None
    grace_seconds = min(_GRACE_SECONDS, rule.deadline_seconds)
    if _meet_quorum(hoped, rule, asked) and asked.pending and elapsed_seconds < grace_seconds:
        return Wait(grace_seconds)
    working = asked.pending if asked.absent else frozenset()
    return NotMet(_missing(rule, asked, working))


def _suffice(sites: frozenset[str], rule: Rule, asked: Votes) -> bool:
    """Return whether the results of these sites would complete the round."""
    return _meet_quorum(sites, rule, asked) and _find_needed_by_default(rule, asked) <= sites


def _meet_quorum(sites: frozenset[str], rule: Rule, asked: Votes) -> bool:
    return len(sites) >= rule.quorum and _find_required(rule, asked) <= sites


def _find_required(rule: Rule, asked: Votes) -> frozenset[str]:
    return rule.required & asked.sites if rule.quorum else frozenset()


def _find_needed_by_default(rule: Rule, asked: Votes) -> frozenset[str]:
    if not rule.needs_all:
        return frozenset()
    return asked.sites - asked.skipped if rule.allows_skips else asked.sites


def _missing(rule: Rule, asked: Votes, working: frozenset[str] = frozenset()) -> str:
    """Say which results are missing. working: sites that still had time, and so are not to blame."""
    causes = sorted(asked.sites - asked.answered - working)
    reasons = grouped((s, asked.absent.get(s) or asked.silent(s)) for s in causes)
    if working:
        reasons += f"; {names_text(sorted(working))}: still working"
    count = max(rule.quorum, len(_find_needed_by_default(rule, asked)))
    need = f"{count} of {len(asked.sites)} results needed"
    if lacking := _find_required(rule, asked) - asked.answered:
        need += f", {', '.join(sorted(lacking))} required"
    return f"{need}, got {len(asked.answered)} ({reasons})"
