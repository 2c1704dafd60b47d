"""The decision of a SitePolicy: whether an assignment may run at a site.  PURE

Without a policy nothing runs, and a denial comes before everything else. The first matching rule decides, within
the policy's limits, which hold for every assignment. A refusal lists every objection that concerns the job's origin,
so that one request to the site's administrator is enough.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import datetime

from fedjob.api import PolicySpec, SiteJobSpec
from fedjob.api.v1alpha1.policy import DataVolume, Rule
from fedjob.trust.policy import approval, bases, budgets, databases, limits, protections, rules
from fedjob.trust.policy.budgets import Account, Quote, shown
from fedjob.trust.policy.rules import Match
from fedjob.trust.policy.verdict import Objection, Verdict


@dataclass(frozen=True)
class Decision:
    """A verdict and its explanation. Only the verdict may leave the site.

    limits: the objections of the policy's limits. matches: the rules that were tried, in order. rule: the one that
    decided. data: the policy's entry for the job's data, None if the job names none. quote: what the job takes from
    the budget of that data, once a rule has matched.
    """

    verdict: Verdict
    limits: tuple[Objection, ...] = ()
    matches: tuple[Match, ...] = ()
    rule: Rule | None = None
    data: DataVolume | None = None
    quote: Quote | None = None


def decide(
    policy: PolicySpec | None,
    spec: SiteJobSpec,
    now: datetime,
    kept_approval: str | None = None,
    created: datetime | None = None,
    account: Account | None = None,
) -> Decision:
    """Return a site's decision on an assignment.

    kept_approval: the full digest that a short one in spec.approval stands for. created: when the SiteJob was created;
    default: now. account: default: nothing has been spent.
    """
    if denied := approval.denial(spec):
        return Decision(denied)
    if policy is None:
        why = "this namespace has no SitePolicy named default; no job runs without one"
        return Decision(Verdict("Unknown", "NoPolicy", why))
    if policy.suspend:
        return Decision(Verdict("False", "SiteSuspended", "the site is suspended (spec.suspend of the SitePolicy)"))
    invalid, account = tuple(protections.objections(spec)), account or Account()
    quote = None if invalid else budgets.quote(policy, spec, account)
    exceeded = (*invalid, *limits.objections(policy, spec))
    matches = tuple(rules.tried(policy, spec, now, created or now, quote))
    if exceeded or not (matches and matches[-1].fits):
        return Decision(Verdict("False", "Refused", _refusal(spec, exceeded, matches)), exceeded, matches)
    rule = matches[-1].rule
    decision = Decision(approval.word(rule, spec, kept_approval), (), matches, rule)
    entry = next((entry for entry in policy.data if entry.name == spec.data), None)
    if missing := _missing(entry, spec):
        return replace(decision, verdict=Verdict("False", "DataNotFound", missing))
    # Only now: an origin that no rule admits must learn nothing about a budget or the site's models.
    unfit = (*budgets.objections(policy, spec), *bases.objections(policy, spec), *databases.objections(policy, spec))
    if unfit:
        return Decision(Verdict("False", "Refused", _refusal(spec, unfit, matches)), unfit, matches)
    if quote is not None and decision.verdict.status != "False":
        decision = replace(decision, verdict=_within_budget(decision.verdict, spec, quote, account), quote=quote)
    return replace(decision, data=entry)


def _within_budget(verdict: Verdict, spec: SiteJobSpec, quote: Quote, account: Account) -> Verdict:
    """Return the verdict on a job that a rule allows. It names neither the budget nor other jobs."""
    if account.charges is None or (account.full and not quote.paid):
        why = f"data {spec.data} has a privacy budget, and the site's ledger is not ready"
        return Verdict("False", "LedgerNotReady", why)
    cost = f"the job costs ε {shown(quote.cost)} of the privacy budget of data {spec.data}"
    note = f"; {quote.note}" if quote.note else ""
    if quote.total > quote.budget.epsilon:
        reached = f"and would bring it to {shown(quote.total)} of {quote.budget.epsilon:g} at δ {quote.budget.delta:g}"
        return Verdict("False", "Refused", f"privacy.differential.epsilon: {cost}, {reached} (budgets[].epsilon){note}")
    told = "" if verdict.status == "True" and not note else f"; {cost}{note}"
    return verdict._replace(message=verdict.message + told)


def _refusal(spec: SiteJobSpec, exceeded: Sequence[Objection], matches: Sequence[Match]) -> str:
    """Return what the hub is told. Rules for other origins have no part in it."""
    if not (exceeded or matches):
        return "the SitePolicy has no rules"
    told = [each.message for each in exceeded] or list(dict.fromkeys(filter(None, map(_told, matches))))
    return (
        "; ".join(told) or f"the SitePolicy has no rule for namespace {spec.job.namespace} of hub {spec.trust_domain}"
    )


def _told(match: Match) -> str:
    if match.origin:
        return ""
    if match.submitter:  # the rule may be for other people, so its name and its other objections stay here
        return ", ".join(each.message for each in match.submitter)
    return f"rule {match.rule.name}: {', '.join(each.message for each in match.against)}"


def _missing(entry: DataVolume | None, spec: SiteJobSpec) -> str:
    if spec.data is not None and entry is None:
        return f"spec.data of the SitePolicy has no entry {spec.data}"
    if entry is not None and spec.data_version not in (None, entry.version):
        has = f"version {entry.version}" if entry.version else "no version"
        return f"data {entry.name} has {has}, expected {spec.data_version}"
    return ""
