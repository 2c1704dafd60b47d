"""Job counts of a site and its last refusal, in the status of its SitePolicy and of its FederatedSite.  PURE"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from ...resources.observed import Raw, SiteJob
from ...resources.plan import Manifest
from .conditions import FALSE, TRUE

_REFUSALS = frozenset({"Refused", "Denied", "DataNotFound"})
_MAX_MESSAGE = 1024


def changed(raw: Raw, status: dict[str, Any]) -> Manifest | None:
    """Return the status for the present generation of an object, None if it is up to date."""
    status = {"observedGeneration": raw["metadata"]["generation"], **status}
    return None if status == (raw.get("status") or {}) else status


def work_status(before: Raw, jobs: list[SiteJob]) -> dict[str, Any]:
    """Return the job counts and the last refusal. before: the present status."""
    open_to_all = [job for job in jobs if not job.over]
    return {
        "activeJobs": sum(job.running[0] == TRUE for job in open_to_all),
        "waitingForApproval": sum(job.needs_approval for job in jobs),
        **last_refusal(before, jobs),
    }


def last_refusal(before: Raw, jobs: Iterable[SiteJob]) -> dict[str, Any]:
    """Return the newest refusal, known or current. It stays after its job is deleted."""
    found = [
        {"job": job.origin, "reason": job.accepted[1], "message": job.accepted[2][:_MAX_MESSAGE], "time": job.judged_at}
        for job in jobs
        if job.accepted[0] == FALSE and job.accepted[1] in _REFUSALS
    ]
    known = [before["lastRefusal"]] if "lastRefusal" in before else []
    newest = max([*known, *found], key=lambda one: (one["time"], one["job"]), default=None)  # the known one wins a tie
    return {"lastRefusal": newest} if newest is not None else {}
