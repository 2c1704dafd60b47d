"""What a job takes from the privacy budget of its data.  PURE

What is spent comes from the statuses that the site's operator derives from its ledger, so an approver needs no access
to the ledger. A figure that they lack is None, never 0.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from ...api import PolicySpec, SiteJobSpec
from ..policy import budgets, protections
from .stored import Raw, StoredJob, StoredPolicy


@dataclass(frozen=True)
class Cost:
    """A job's cost in ε. Figures that are unknown are None.

    budget, limit, delta: the budget's name, its ε and its δ. epsilon: of this job alone, at that δ.
    spent: by all jobs that are charged. total: by this job and all that were charged before it; it is less than the sum
    of their costs. is_charged: the job is in the ledger, so that `spent` includes it.
    """

    budget: str
    limit: float | None
    delta: float | None
    epsilon: float | None
    spent: float | None
    total: float | None
    is_charged: bool | None


@dataclass(frozen=True)
class UnchargedJob:
    """An accepted job that is charged when its script starts. job: NAMESPACE/NAME. epsilon: of that job alone."""

    job: str
    epsilon: float


def find_uncharged(job: StoredJob, budget: str, others: Iterable[StoredJob]) -> tuple[UnchargedJob, ...]:
    """Return the other jobs that may be charged to a budget before this one."""
    found = []
    for other in others:
        quoted: Raw = other.status.get("budget") or {}
        is_accepted = other.condition("Accepted").get("status") == "True"
        may_start = is_accepted and not other.has_ended and not other.is_remote
        if may_start and other.name != job.name and quoted.get("name") == budget and not quoted["charged"]:
            found.append(UnchargedJob(other.job, quoted["cost"]))
    return tuple(found)


def read_cost(job: StoredJob, policy: StoredPolicy) -> Cost | None:
    """Return a job's cost; None if its data has no budget, or if neither the policy nor the status names one."""
    quoted: Raw = (job.status.get("budget") if job.is_judged else None) or {}
    if policy.spec is None:
        if not quoted:
            return None
        return Cost(quoted["name"], None, None, quoted["cost"], None, quoted.get("total"), quoted["charged"])

    budget = budgets.budget_of(policy.spec, job.spec.data)
    if budget is None:
        return None
    if policy.status is None or quoted.get("name") != budget.name:
        quoted = {}  # the operator has not applied the present policy
    return Cost(
        budget=budget.name,
        limit=budget.epsilon,
        delta=budget.delta,
        epsilon=quoted["cost"] if quoted else compute_epsilon(policy.spec, job.spec),
        spent=_read_spent(policy, budget.name),
        total=quoted.get("total"),
        is_charged=quoted.get("charged"),
    )


def compute_epsilon(policy: PolicySpec, spec: SiteJobSpec) -> float | None:
    """Return the ε of a job's rounds; None if it has no noise, or invalid settings."""
    if any(protections.objections(spec)):
        return None
    quote = budgets.quote(policy, spec, budgets.Account())
    return None if quote is None else budgets.rounded_up(quote.cost, 4)


def _read_spent(policy: StoredPolicy, budget: str) -> float | None:
    reported = (policy.status or {}).get("budgets") or ()
    return next((each.get("spent") for each in reported if each["name"] == budget), None)
