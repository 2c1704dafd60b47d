"""The most that the jobs of a study can do under one approval, in words for the approver.  PURE

Every statement follows from `scope`, by which the site also checks each job.
"""

from __future__ import annotations

from ...api import PolicySpec, SiteJobSpec
from ..policy.budgets import budget_of, shown
from . import scope
from .cost import compute_epsilon
from .outbound import Statement


def sum_epsilon(spec: SiteJobSpec) -> float | None:
    """Return the greatest total ε of an assignment's study; None without differential privacy."""
    noise = scope.find_strongest(spec).privacy.differential
    return None if noise is None else _count_jobs(spec) * noise.epsilon


def sum_charges(spec: SiteJobSpec, policy: PolicySpec | None) -> float | None:
    """Return the most that an assignment's study takes from the budget of its data; None without one, or without noise."""
    strongest = scope.find_strongest(spec)
    noise = strongest.privacy.differential
    budget = budget_of(policy, spec.data) if policy else None
    if policy is None or budget is None or noise is None:
        return None
    costs: list[float | None] = [noise.epsilon]
    if budget.delta < noise.delta:  # the site charges at its own δ, at which the same noise has a greater ε
        with_own_rounds = strongest.model_copy(update={"workflow": spec.workflow})
        costs += [compute_epsilon(policy, each) for each in (spec, with_own_rounds, strongest)]
    return _count_jobs(spec) * max(filter(None, costs))


def describe_extent(spec: SiteJobSpec, policy: PolicySpec | None) -> tuple[Statement, ...]:
    """Return the statements about an assignment's study. policy: None if it is unknown."""
    strongest = scope.find_strongest(spec)
    texts = {
        "Rounds": f"up to {strongest.workflow.rounds:,} in each job" if spec.workflow.traits.has_model else "",
        "Total ε": _describe_total(strongest),
        "Budget": _compare_with_budget(spec, policy),
        "Never fixed": "; ".join(scope.list_unfixed(spec)),
        "Differencing": _describe_differencing(spec),
    }
    return tuple(Statement(subject, text) for subject, text in texts.items() if text)


def _describe_total(strongest: SiteJobSpec) -> str:
    noise = strongest.privacy.differential
    if noise is None:
        return "unbounded, as the jobs have no differential privacy"
    jobs = _count_jobs(strongest)
    total = f"at most ε {shown(jobs * noise.epsilon)} at δ {jobs * noise.delta:g}"
    return f"{total}, with up to ε {shown(noise.epsilon)} for each job"


def _compare_with_budget(spec: SiteJobSpec, policy: PolicySpec | None) -> str:
    total = sum_charges(spec, policy)
    budget = budget_of(policy, spec.data) if policy else None
    if total is None or budget is None:
        return ""
    size = f"the site's budget {budget.name}, which allows ε {budget.epsilon:g} for all studies together"
    charge = f"up to ε {shown(total)} at δ {budget.delta:g}"
    if total <= budget.epsilon:
        return f"{charge}, or {total / budget.epsilon:.0%} of {size}"
    return (
        f"{charge}, or {total / budget.epsilon:.3g} times {size}. This study can use all that is left, and the site "
        "then refuses every further job on this data"
    )


def _describe_differencing(spec: SiteJobSpec) -> str:
    if spec.workflow.find_threshold() is None:
        return ""
    return (
        "the threshold for small groups holds within one job only. If two jobs differ by one record, as with two age "
        "limits, subtracting their results gives that record's values. Masks do not prevent this"
    )


def _count_jobs(spec: SiteJobSpec) -> int:
    return spec.scope.max_jobs if spec.scope else 1
