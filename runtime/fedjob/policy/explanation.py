"""The whole explanation of a decision, for the site's own administrator. None of it is for the hub.  PURE"""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Literal

from fedjob.api import PolicySpec, Privacy
from fedjob.policy import script_log
from fedjob.policy.budgets import shown
from fedjob.policy.decision import Decision
from fedjob.policy.limits import sections
from fedjob.policy.rules import Match
from fedjob.policy.verdict import Objection


@dataclass(frozen=True)
class Finding:
    """The result of a limit, a rule or a check. subject: its field. reasons: why it has not passed."""

    subject: str
    result: Literal["Passed", "Failed", "Error", "Skipped"]
    reasons: tuple[str, ...] = ()
    checks: tuple[Finding, ...] = ()


def of_limits(policy: PolicySpec, decision: Decision, privacy: Privacy) -> Iterator[Finding]:
    """Yield a finding for each limit that the policy sets, and one for what the job needs and the policy lacks."""
    if not (decision.limits or decision.matches):
        return
    left = list(decision.limits)
    for field, value in _set_limits(policy):
        if field.endswith(".scriptLog") and value == "Send":
            yield _of_the_log(f"{field}: {value}", script_log.overridden_by(policy, privacy))
            continue
        own = [each for each in left if f"({field}" in each.message]
        left = [each for each in left if each not in own]
        yield Finding(f"{field}: {value}", "Failed" if own else "Passed", tuple(map(_in_full, own)))
    if left:
        yield Finding("other settings", "Failed", tuple(map(_in_full, left)))
    if (quote := decision.quote) is not None:
        budget = quote.budget
        cost = (
            f"the job costs ε {shown(quote.cost)}; what is already spent is not counted here, as only the site knows it"
        )
        subject = f"budget {budget.name}: ε {budget.epsilon:g} at δ {budget.delta:g}"
        yield Finding(subject, "Failed" if quote.total > budget.epsilon else "Passed", (cost,))


def _of_the_log(subject: str, stricter: list[str]) -> Finding:
    if stricter:
        return Finding(subject, "Skipped", (f"the script's log stays at the site because of {', '.join(stricter)}",))
    return Finding(subject, "Passed", ("the script's log goes to the job's server",))


def _set_limits(policy: PolicySpec) -> Iterator[tuple[str, str]]:
    for name, limits in sections(policy).items():
        for group, fields in limits.model_dump(mode="json", by_alias=True, exclude_defaults=True).items():
            yield from ((f"{name}.{group}.{field}", json.dumps(value).strip('"')) for field, value in fields.items())
    if policy.peers.keys:
        yield "peers.keys", ", ".join(dict.fromkeys(key.site for key in policy.peers.keys))


def of_rules(policy: PolicySpec, decision: Decision) -> Iterator[Finding]:
    """Yield a finding for each rule. Those after the one that decides are skipped."""
    for match in decision.matches:
        reasons = tuple(map(_in_full, (*match.origin, *match.submitter, *match.objections)))
        result: Literal["Passed", "Failed", "Error"] = (
            "Passed" if match.fits else "Error" if match.decides else "Failed"
        )
        yield Finding(f"rule {match.rule.name}", result, reasons, tuple(_of_checks(match)))
    yield from (Finding(f"rule {rule.name}", "Skipped") for rule in policy.rules[len(decision.matches) :])


def _of_checks(match: Match) -> Iterator[Finding]:
    for number, check in enumerate(match.rule.checks):
        subject = f"checks[{number}]: {' '.join(check.expression.split())}"
        if not match.checks:
            yield Finding(subject, "Skipped")
        elif error := match.checks[number].error:
            yield Finding(subject, "Error", (error,))
        else:
            passed = match.checks[number].passed
            yield Finding(subject, "Passed") if passed else Finding(subject, "Failed", (check.message,))


def _in_full(objection: Objection) -> str:
    return f"{objection.message}; {objection.detail}" if objection.detail else objection.message
