"""The condition Audited of a SitePolicy.  PURE"""

from __future__ import annotations

from datetime import datetime

from fedjob.api.limits import AUDIT_SEGMENTS

from ...resources.audit_health import AuditHealth
from ...resources.observed import Raw
from ...resources.plan import Manifest
from ..common.conditions import FALSE, TRUE, State, settle
from ..common.work_status import changed
from .sightings import required_claim

_AUDITED = "Audited"
NEARLY_FULL = 0.8 * AUDIT_SEGMENTS.value


def state(policy: Raw, health: AuditHealth) -> State:
    """Return the condition."""
    used = f"the operator's log has {health.segments} of {AUDIT_SEGMENTS.value} ConfigMaps"
    if health.not_archived:
        used += f", and cannot be archived: {health.not_archived}"
    if health.not_stored:
        message = f"cannot store the operator's log, and no script starts: {health.not_stored}"
        return State(FALSE, "AuditNotStored", message)
    if health.segments >= AUDIT_SEGMENTS.value:
        return State(FALSE, "AuditFull", f"no script starts: {used}")
    if health.segments >= NEARLY_FULL:
        return State(TRUE, "AuditNearlyFull", used)
    if health.not_archived:
        return State(TRUE, "AuditNotArchived", used)
    if claim := required_claim(policy["spec"]):
        return State(TRUE, "Audited", f"clients keep their logs on the claim {claim}")
    if claim := (policy["spec"].get("pods") or {}).get("stateClaim"):
        return State(TRUE, "Audited", f"clients keep their logs on the claim {claim} if they can; see audit.claim")
    if "storage" in policy["spec"]:
        return State(TRUE, "Audited", "clients keep their logs on the claims of their jobs")
    return State(TRUE, "ClientsInPodLogs", "clients' entries are only in the logs of their pods; set audit.claim")


def with_condition(policy: Raw, status: Manifest | None, audited: State, now: datetime) -> Manifest | None:
    """Return the status of a policy with the condition, None if it is up to date. status: without it, or None."""
    before: Raw = policy.get("status") or {}
    status = dict(status or before)
    others = [each for each in status.get("conditions") or () if each["type"] != _AUDITED]
    own = settle(before.get("conditions") or (), {_AUDITED: audited}, policy["metadata"]["generation"], now)
    return changed(policy, {**status, "conditions": [*others, *own]})
