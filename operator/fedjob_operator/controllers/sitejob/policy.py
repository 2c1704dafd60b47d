"""The condition Accepted of a SiteJob, from the decision of the site's policy.  PURE"""

from __future__ import annotations

import math
from datetime import datetime
from typing import Any

from fedjob.api import PolicySpec, SiteJobSpec
from fedjob.api.v1alpha1.policy import DataVolume
from fedjob.trust.policy.budgets import rounded_up
from fedjob.trust.policy.decision import Decision, decide

from ... import names
from ...resources.observed import Raw
from ..common.conditions import FALSE, State
from .studies import Coverage


def judge(
    policy: PolicySpec | None,
    spec: SiteJobSpec,
    now: datetime,
    kept_approval: str | None = None,
    created: datetime | None = None,
) -> tuple[State, DataVolume | None]:
    """Return the condition Accepted, and the policy's entry for the job's data. See `decide` for the arguments."""
    decision = decide(policy, spec, now, kept_approval, created)
    return State(*decision.verdict), decision.data


def pruned(raw: Raw, policy: PolicySpec) -> State | None:
    """Return the condition Accepted under a policy that has lost a protection to an earlier definition, else None."""
    annotations: Raw = (raw.get("metadata") or {}).get("annotations") or {}
    kept = {
        "bases": policy.bases is not None,
        "budgets": bool(policy.budgets),
        "databases": any(entry.database for entry in policy.data),
        "secureAggregation": policy.limits.exchange.secure_aggregation == "Required",
    }
    if not (
        lost := [name for name in annotations.get(names.REQUIRES_ANNOTATION, "").split() if kept.get(name) is False]
    ):
        return None
    return State(
        FALSE,
        "Refused",
        f"the SitePolicy lacks {' and '.join(lost)}, which its annotation {names.REQUIRES_ANNOTATION} names; upgrade the "
        "site's CustomResourceDefinitions, then apply the policy again",
    )


def cost(decision: Decision) -> dict[str, Any] | None:
    """Return status.budget: what the job takes from the budget of its data, if a rule allows it."""
    if (quote := decision.quote) is None:
        return None
    known = math.isfinite(quote.total) and decision.verdict.reason != "LedgerNotReady"
    total = {"total": rounded_up(quote.total, 4)} if known else {}
    return {"name": quote.budget.name, "cost": rounded_up(quote.cost, 4), **total, "charged": quote.paid}


def decided_by(coverage: Coverage) -> dict[str, Any] | None:
    """Return status.decidedBy: the rule that allows the job, or that requires an approval for it."""
    rule, reason = coverage.decision.rule, coverage.decision.verdict.reason
    if rule is None or reason not in ("Accepted", "NeedsApproval"):
        return None
    is_approved = reason == "Accepted" and rule.approval != "Automatic"
    fields: dict[str, Any] = {"rule": rule.name, "approved": is_approved, "studyEnded": coverage.ended}
    if coverage.approval is not None:
        fields |= {"approved": True, "study": coverage.approval.id, "by": coverage.approver}
    return {name: value for name, value in fields.items() if value is not None}


def signed_by(decision: Decision) -> dict[str, str] | None:
    """Return status.signedBy: the person in the token, if the rule that decided has verified one."""
    if decision.rule is None or not (who := decision.matches[-1].who).issuer:
        return None
    return {"name": who.name, "issuer": who.issuer}
