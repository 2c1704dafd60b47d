"""Readers of jobs and assignments in the forms that a cluster has kept from fedjob 0.1.  PURE

Each controller calls one of them first, and then knows one form. `PolicySpec` does the same for policies.
"""

from __future__ import annotations

import hashlib
import json
from typing import Final

from pydantic import BaseModel

from fedjob.api import SiteJobSpec
from fedjob.trust.policy.approval import assignment_digest

from .observed import Raw, condition

_SERVER_LOST_SECONDS: Final = 600
_SHORT_DIGITS: Final = 16
_APPROVED: Final = ("trustDomain", "site", "sites", "trainer", "scheduling", "data")
_APPROVED_WORKFLOW: Final = frozenset(
    {"type", "rounds", "quorum", "clientsPerRound", "close", "roundTimeoutSeconds", "seed", "stopWhen", "options"}
)
_APPROVED_EXCHANGE: Final = frozenset({"params", "include", "dtype", "maxBytes"})


def normalize_job(job: Raw) -> Raw:
    """Return a FederatedJob with the defaults that it started with, if these were the ones of 0.1.

    Its sites' approvals cover serverLostSeconds, so status.compatibilityVersion marks such a job for as long as it exists.
    """
    status = dict(job.get("status") or {})
    if "startTime" in status and "quorum" not in status:  # 0.1 stored neither field
        status |= {"quorum": 1, "compatibilityVersion": "0.1"}
    if "compatibilityVersion" not in status:
        return job

    has_started = "startTime" in status or "runningTime" in status  # an adopted volume brings only the latter
    if not has_started:
        del status["compatibilityVersion"]
        return {**job, "status": status}

    failure_policy = {"serverLostSeconds": _SERVER_LOST_SECONDS, **(job["spec"].get("failurePolicy") or {})}
    return {**job, "spec": {**job["spec"], "failurePolicy": failure_policy}, "status": status}


def expand_short_approval(site_job: Raw, spec: SiteJobSpec) -> str | None:
    """Return status.approvedDigest: the full digest of the assignment that 0.1 accepted with a 16-digit approval.

    A job's author can find two assignments with the same 16 digits. So they count once, in a status that 0.1 has
    written for this very spec, and the approval is bound to the full digest from then on.
    """
    status: Raw = site_job.get("status") or {}
    if spec.approval is None or len(spec.approval.digest) != _SHORT_DIGITS or spec.approval.decision != "Approved":
        return None
    if "approvedDigest" in status:
        return str(status["approvedDigest"])
    written_by_0_1 = all(each["type"] != "Ready" for each in status.get("conditions") or ())
    # The upgraded hub may already have rewritten the spec once, which removes `authorities`.
    unjudged = site_job["metadata"]["generation"] - status.get("observedGeneration", -1)
    unchanged = unjudged == 0 or (unjudged == 1 and spec.authorities is None)
    accepted = written_by_0_1 and unchanged and condition(site_job, "Accepted")[0] == "True"
    if not accepted or spec.approval.digest != _short_digest(site_job["spec"], spec):
        return None
    return assignment_digest(spec)


def _short_digest(raw: Raw, spec: SiteJobSpec) -> str:
    """Return the digest of 0.1, which covers the spec as that version stored it."""
    approved = {
        **{key: raw[key] for key in (*_APPROVED, "dataVersion") if key in raw},
        "job": {key: value for key, value in raw["job"].items() if key != "attempt"},
        "workflow": _without_later_defaults(raw["workflow"], spec.workflow, _APPROVED_WORKFLOW),
        "exchange": _without_later_defaults(raw.get("exchange") or {}, spec.exchange, _APPROVED_EXCHANGE),
    }
    return hashlib.sha256(json.dumps(approved, sort_keys=True).encode()).hexdigest()[:_SHORT_DIGITS]


def _without_later_defaults(raw: Raw, parsed: BaseModel, known: frozenset[str]) -> Raw:
    kept = known | parsed.model_dump(exclude_defaults=True).keys()
    return {key: value for key, value in raw.items() if key in kept}
