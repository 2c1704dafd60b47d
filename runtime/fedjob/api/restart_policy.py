"""Restart budgets, and the rules of a failure policy.  PURE

A process has a number of restarts. The budget refills after enough newly completed rounds, as a job that makes progress
is not in a crash loop. A rule can decide otherwise for certain exit codes or reasons.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Literal

from . import FailureRule
from .backoff import backoff_seconds

# The checks of private training sample batches, so a restarted script might pass them by chance.
PRIVACY_EXIT_CODE = 86
PRIVACY_RULE = FailureRule.model_validate(
    {"name": "privacy-check", "onExitCodes": {"values": [PRIVACY_EXIT_CODE]}, "action": "FailSite"}
)


@dataclass(frozen=True)
class Budget:
    """A restart budget. allowed: number of restarts. refill_rounds: completed rounds after which `used` is 0 again."""

    allowed: int
    refill_rounds: int
    used: int = 0
    at_round: int = 0


@dataclass(frozen=True)
class End:
    """How a process ended. exit_code: 128 plus the number for a signal, None if unknown. reasons: as in onReasons."""

    exit_code: int | None = None
    reasons: frozenset[str] = frozenset()


@dataclass(frozen=True)
class Decision:
    """What follows from the end of a process.

    action: Restart uses the budget and Ignore does not; after Exhausted, FailSite and FailJob there is no restart. budget: from
    now on. rule: the rule that matched, if any.
    """

    action: Literal["Restart", "Ignore", "Exhausted", "FailSite", "FailJob"]
    budget: Budget
    rule: FailureRule | None = None


def decide(
    ends: Sequence[End],
    rules: Sequence[FailureRule],
    role: str,
    budget: Budget,
    completed_rounds: int,
    *,
    excused: bool = False,
) -> Decision:
    """Decide on a restart. ends: of the processes of one run. role: Client or Server. excused: ended from outside, such as by a drain."""
    rule = fitting((*rules, PRIVACY_RULE), role, ends)
    if rule is not None and rule.action != "Restart":
        return Decision(rule.action, budget, rule)
    if rule is None and excused:
        return Decision("Ignore", budget)
    left = spend(budget, completed_rounds)
    return Decision("Exhausted", budget, rule) if left is None else Decision("Restart", left, rule)


def fitting(rules: Sequence[FailureRule], role: str, ends: Sequence[End]) -> FailureRule | None:
    """Return the first rule for the role, Client or Server, that matches one of the ends; None if none does."""
    return next((rule for rule in rules if rule.role == role and any(_fits(rule, end) for end in ends)), None)


def _fits(rule: FailureRule, end: End) -> bool:
    codes = rule.on_exit_codes
    if codes is None:
        return not end.reasons.isdisjoint(rule.on_reasons)
    return bool(end.exit_code) and (end.exit_code in codes.values) == (codes.operator == "In")


def spend(budget: Budget, completed_rounds: int) -> Budget | None:
    """Return the budget after one more restart, None if it is used up."""
    used = 0 if completed_rounds - budget.at_round >= budget.refill_rounds else budget.used
    if used >= budget.allowed:
        return None
    return replace(budget, used=used + 1, at_round=completed_rounds)


def delay_seconds(used: int) -> float:
    """Return the back-off before restart number `used`: 0.1 s, doubling up to 30 s."""
    return backoff_seconds(used - 1, first=0.1, longest=30.0)
