"""Status of a SitePolicy: the jobs of its namespace, the last refusal, the budgets, the site key and the hub.  PURE"""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime

from ...resources.ledger import Ledger
from ...resources.observed import Raw, SiteJob
from ...resources.plan import Manifest
from ...resources.site_key import SiteKey
from ...settings import Settings
from ..common.conditions import FALSE, TRUE, State, present, settle
from ..common.work_status import changed, work_status
from .budgets import budget_fields, ledger_ready
from .checks import checks_valid
from .ineffective import settings_effective
from .pod_defaults import pod_defaults

_KEY_READY = "SiteKeyReady"
_AT_THE_HUB = "the hub's operator keeps this site's keys, so pins do not protect the site from the hub"


def policy_status(
    raw: Raw,
    jobs: Iterable[SiteJob],
    key: SiteKey | None,
    connected: State | None,
    now: datetime,
    ledger: Ledger | None = None,
    settings: Settings | None = None,
) -> Manifest | None:
    """Return the status of a SitePolicy, None if it is up to date.

    jobs: the SiteJobs of its namespace. key, ledger: None until read. connected: None in the hub's cluster.
    """
    before: Raw = raw.get("status") or {}
    key, remote = key or _shown(raw), connected is not None
    states = {"Connected": connected} if connected is not None else {}
    if key.problem:
        states[_KEY_READY] = State(FALSE, key.problem, key.message)
    elif key.fingerprint:
        states[_KEY_READY] = State(TRUE, "KeptBySite") if remote else State(TRUE, "KeptByHub", _AT_THE_HUB)
    states |= checks_valid(raw) | settings_effective(raw) | ledger_ready(raw, ledger)
    optional = {
        "operatorNamespace": settings.namespace if settings else None,
        "siteKey": key.fingerprint,
        "nextSiteKey": key.next_fingerprint,
        "peerTrust": "Pins" if remote and (raw["spec"].get("peers") or {}).get("keys") else "Hub",
        **budget_fields(raw, ledger),
        "podDefaults": pod_defaults(raw, settings) if settings else None,
        "conditions": settle(before.get("conditions") or (), states, raw["metadata"]["generation"], now),
    }
    return changed(raw, work_status(before, list(jobs)) | {name: value for name, value in optional.items() if value})


def _shown(raw: Raw) -> SiteKey:
    """Return the key as the status has it."""
    before, ready = raw.get("status") or {}, present(raw, _KEY_READY)
    if ready.status == FALSE:
        return SiteKey(problem=ready.reason, message=ready.message)
    return SiteKey(before.get("siteKey", ""), before.get("nextSiteKey", ""))
