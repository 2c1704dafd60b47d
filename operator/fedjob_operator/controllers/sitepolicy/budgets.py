"""What the status of a SitePolicy and the metrics tell of its privacy budgets.  PURE"""

from __future__ import annotations

import math
from typing import Any

from pydantic import ValidationError

from fedjob.api import PolicySpec
from fedjob.api.limits import LEDGER_ENTRIES
from fedjob.api.v1alpha1.budget import PrivacyBudget
from fedjob.trust.policy.budgets import rounded_up, shown, spent

from ... import names
from ...resources.ledger import Ledger
from ...resources.observed import Raw
from ..common.conditions import FALSE, TRUE, State, present

_TYPE = "LedgerReady"
_FIELDS = ("budgets", "budgetSummary")
_SUMMARY = 1024  # characters


def spending(policy: Raw, ledger: Ledger) -> list[tuple[PrivacyBudget, float]]:
    """Return each budget with the ε that is spent of it: NaN if the ledger cannot tell."""
    try:
        spec = PolicySpec.model_validate(policy["spec"], by_name=False)
    except ValidationError:  # a policy of a later version; its SiteJobs say so
        return []
    return [(each, math.nan if ledger.problem else spent(spec, each, ledger.charges)) for each in spec.budgets]


def ledger_ready(policy: Raw, ledger: Ledger | None) -> dict[str, State]:
    """Return the condition by its type, or none without budgets. ledger: None until it has been read."""
    if not policy["spec"].get("budgets"):
        return {}
    if ledger is None:
        return {_TYPE: before} if (before := present(policy, _TYPE)).status in (TRUE, FALSE) else {}
    if ledger.problem:
        return {_TYPE: State(FALSE, ledger.problem, ledger.message)}
    used = f"ConfigMap {names.LEDGER} has {len(ledger.entries)} of {LEDGER_ENTRIES.value} entries"
    return {_TYPE: State(FALSE, "LedgerFull", used) if ledger.full else State(TRUE, "Intact", used)}


def budget_fields(policy: Raw, ledger: Ledger | None) -> dict[str, Any]:
    """Return the fields of the status. The number of entries stays when the budgets are removed."""
    before: Raw = policy.get("status") or {}
    count = {"ledgerEntries": max(before.get("ledgerEntries") or 0, ledger.count if ledger else 0)}
    if not policy["spec"].get("budgets"):
        return count
    if ledger is None:
        return count | {name: before.get(name) for name in _FIELDS}
    found = spending(policy, ledger)
    budgets = [
        {"name": budget.name, "epsilon": budget.epsilon}
        | ({"spent": rounded_up(used, 4)} if math.isfinite(used) else {})
        for budget, used in found
    ]
    covering = {volume.get("budget") for volume in policy["spec"].get("data") or ()}
    summaries = []
    for budget, used in found:
        if budget.name not in covering:  # "ε 0/3" would suggest that it is in force
            summaries.append(f"{budget.name} covers no data")
            continue
        name = f"{budget.name} " if len(found) > 1 else ""
        summaries.append(f"{name}ε {'?' if math.isnan(used) else shown(used)}/{budget.epsilon:g}")
    return count | {"budgets": budgets, "budgetSummary": ", ".join(summaries)[:_SUMMARY]}
