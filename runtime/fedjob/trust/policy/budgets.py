"""Privacy budgets of a SitePolicy: what a job costs, and whether the rest of a budget covers it.  PURE

A job is charged in full before its first pod, and nothing is refunded: pods cannot reach the API server, and the site
would have to trust their counts. Charges compose by RDP, so a total is less than the sum of the costs.

The charges of a job form an account: one folder in which its clients count their steps, one data folder, and one noise.
The client releases no more steps under an account than its charges have, so a job that goes on pays only for rounds
that the account lacks. Whatever the hub changes either leaves the count in place or opens another account.
"""

from __future__ import annotations

import hashlib
import json
import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import Literal

from pydantic import Field

from fedjob.api import PolicySpec, SiteJobSpec, accounting
from fedjob.api.config import Charged, restrictions
from fedjob.api.v1alpha1.budget import PrivacyBudget
from fedjob.api.v1alpha1.fields import Part
from fedjob.base.text.formatting import plural
from fedjob.privacy.differential_privacy.settings import mechanism, noise_of
from fedjob.trust.policy.approval import assignment_digest
from fedjob.trust.policy.storage import identify_privacy_volume
from fedjob.trust.policy.verdict import Objection


class Charge(Part):
    """Steps that a job may release of the data on a claim, or in a database.

    uid: of the SiteJob. digest: of its assignment. mounts: digest of the folder of its data, and of the claim on which
    its client counts the trained rounds. folder: see `privacy_folder`; "" if the client counted beside the state of its
    code. earlier_rounds, rounds: the account covers the rounds between them from now on.
    """

    budget: str
    job: str
    namespace: str
    uid: str
    digest: str
    claim: str
    mounts: str
    unit: Literal["Record", "Site"]
    noise_multiplier: float = Field(ge=1e-6, le=1e12)
    sample_rate: float = Field(gt=0, le=1)
    steps: int = Field(ge=0, le=2**80)
    folder: str = ""
    earlier_rounds: int = Field(default=0, ge=0)
    rounds: int = Field(default=0, ge=0)

    @property
    def account(self) -> tuple[str | float, ...]:
        """What the charges of one account have in common."""
        return self.folder, self.claim, self.mounts, self.unit, self.noise_multiplier, self.sample_rate

    @property
    def mechanism(self) -> accounting.Mechanism:
        """What the accountant needs of it."""
        return accounting.Mechanism(self.noise_multiplier, self.sample_rate, self.steps)


@dataclass(frozen=True)
class Account:
    """A SiteJob's view of the site's ledger.

    uid: its own. charges: all of the site, oldest first; None if unknown. full: the ledger takes no further one.
    """

    uid: str = ""
    charges: Sequence[Charge] | None = ()
    full: bool = False


@dataclass(frozen=True)
class Quote:
    """What a job takes from a budget.

    charge: of the rounds that it has not paid for. cost: the ε of all its rounds. total: with all earlier charges.
    paid: all are in the ledger. charged: what its client may release; None under a charge without a folder.
    note: how earlier charges of the job bear on it, for people.
    """

    budget: PrivacyBudget
    charge: Charge
    cost: float
    total: float
    paid: bool
    charged: Charged | None = None
    note: str = ""


def privacy_folder(spec: SiteJobSpec, claim: str | None) -> str:
    """Return the name of the folder in which a job's clients record what they release of the data on a claim.

    Any code of the job can write there. All data on a claim has one budget, so the site has chosen all that code.
    """
    return _digest([spec.trust_domain, spec.job.uid, spec.site, claim])


def budget_of(policy: PolicySpec, data: str | None) -> PrivacyBudget | None:
    """Return the budget of the data with this name, None if it has none."""
    name = next((entry.budget for entry in policy.data if entry.name == data), None)
    return next((budget for budget in policy.budgets if budget.name == name), None)


def objections(policy: PolicySpec, spec: SiteJobSpec) -> Iterator[Objection]:
    """Yield what keeps a job from data with a budget, whatever has been spent."""
    if (budget := budget_of(policy, spec.data)) is None:
        return
    asked, has = spec.privacy.differential, f"data {spec.data} has a privacy budget"
    if asked is None:
        yield Objection(f"privacy.differential: is required, because {has} (data[].budget)")
        return
    if (budget.unit, asked.unit) == ("Site", "Record"):
        yield Objection(f"privacy.differential.unit: expected Site, because {has} of that unit (budgets[].unit)")
    if budget.metrics == "Withhold" and not restrictions(spec.workflow, spec.privacy, policy)["withhold_metrics"]:
        yield Objection(
            f"privacy.metrics: expected Withhold, because {has}, which covers no metrics (budgets[].metrics)"
        )


def quote(policy: PolicySpec, spec: SiteJobSpec, account: Account) -> Quote | None:
    """Return what a valid assignment takes from the budget of its data; None without a budget or without noise."""
    budget = budget_of(policy, spec.data)
    if budget is None or (noise := noise_of(spec.privacy, spec.workflow.rounds, spec.examples)) is None:
        return None
    entry = next(entry for entry in policy.data if entry.name == spec.data)
    charge = Charge(
        budget=budget.name,
        job=spec.job.name,
        namespace=spec.job.namespace,
        uid=account.uid,
        digest=assignment_digest(spec),
        claim=entry.source,
        mounts=hashlib.sha256(f"{entry.sub_path or ''} {identify_privacy_volume(policy, spec)}".encode()).hexdigest(),
        unit=noise.unit,
        **mechanism(noise, spec.workflow.rounds)._asdict(),
    )
    charges = account.charges or ()
    # Without a folder, only a SiteJob's last charge holds: the client of another assignment counts elsewhere.
    last = max((at for at, each in enumerate(charges) if each.uid == account.uid), default=-1)
    if last >= 0 and charges[last].model_copy(update={"budget": budget.name}) == charge:
        cost = _epsilon((charge.mechanism,), budget.delta)
        return Quote(budget, charge, cost, spent(policy, budget, (*charges[:last], charge)), paid=True)
    rounds = {"earlier_rounds": spec.job.earlier_rounds or 0, "rounds": spec.workflow.rounds}
    charge = charge.model_copy(update={"folder": privacy_folder(spec, entry.source), **rounds})
    return _of_account(policy, budget, charge, noise.steps_per_round, charges)


def _of_account(
    policy: PolicySpec, budget: PrivacyBudget, wanted: Charge, steps_per_round: int, charges: Sequence[Charge]
) -> Quote:
    """Return the quote for those rounds of `wanted` that the charges of its account lack."""
    places = [at for at, each in enumerate(charges) if each.account == wanted.account]
    own = [charges[at] for at in places]
    due = _unpaid_rounds(wanted, own)
    charge, paid = wanted.model_copy(update={"steps": due * steps_per_round}), bool(own) and not due
    steps = charge.steps + sum(each.steps for each in own)
    cost = _epsilon((charge.mechanism._replace(steps=steps),), budget.delta)
    total = spent(policy, budget, (*(charges[: places[-1] + 1] if paid else charges), charge))
    if own:
        note = (
            f"it has paid for all but {plural(due, 'round')}" if due else _charged_again(own[0], charges[: places[0]])
        )
    else:
        note = _charged_again(charge, charges)
    first = own[0] if own else charge  # if the ledger has lost it, the charges that follow get a new count
    charged = Charged(account=_digest([*first.account, first.uid, first.earlier_rounds]), steps=steps)
    return Quote(budget, charge, cost, total, paid, charged, note)


def _unpaid_rounds(wanted: Charge, own: Sequence[Charge]) -> int:
    due, reached = 0, wanted.earlier_rounds
    for start, stop in (*sorted((each.earlier_rounds, each.rounds) for each in own), (wanted.rounds, wanted.rounds)):
        due += max(min(start, wanted.rounds) - reached, 0)
        reached = max(reached, stop)
    return due


def _charged_again(first: Charge, earlier: Sequence[Charge]) -> str:
    """Return why a job has opened an account although it was charged before; "" if it was not."""
    for each in reversed(earlier):
        goes_on = first.earlier_rounds > 0 and (each.job, each.namespace) == (first.job, first.namespace)
        if not each.folder and (each.uid == first.uid or goes_on):
            return "it is charged again, because its earlier charge names no count of rounds"
        if each.uid == first.uid or each.folder == first.folder:
            same = (each.claim, each.mounts) == (first.claim, first.mounts)
            return f"it is charged again, because its {'noise' if same else 'data or state claim'} has changed"
    return ""


def _digest(parts: Sequence[object]) -> str:
    return hashlib.sha256(json.dumps(parts).encode()).hexdigest()


def spent(policy: PolicySpec, budget: PrivacyBudget, charges: Sequence[Charge]) -> float:
    """Return the ε of the charges that count for a budget; infinity if one does not protect its unit.

    Those of every budget that one of its claims has ever had count too, so that a new name is no refund.
    """
    claims = {entry.source for entry in policy.data if entry.budget == budget.name}
    names = {budget.name, *(each.budget for each in charges if each.claim in claims)}
    counted = [each for each in charges if each.budget in names]
    if budget.unit == "Site" and any(each.unit == "Record" for each in counted):
        return math.inf
    return _epsilon(tuple(each.mechanism for each in counted), budget.delta)


def rounded_up(epsilon: float, digits: int = 2) -> float:
    """Return an ε for people, never below the true one."""
    return math.ceil(round(epsilon * 10**digits, 9)) / float(10**digits) if math.isfinite(epsilon) else epsilon


def shown(epsilon: float) -> str:
    """Return an ε as text, rounded up."""
    return f"{rounded_up(epsilon):.9g}".replace("inf", "∞")


@lru_cache(maxsize=256)
def _epsilon(mechanisms: tuple[accounting.Mechanism, ...], delta: float) -> float:
    return accounting.epsilon(mechanisms, delta)
