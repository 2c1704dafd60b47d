"""Rounds, bytes and outputs in the status of a SiteJob, from the records of its clients.  PURE"""

from __future__ import annotations

from typing import Any

from fedjob.telemetry.site_record import REASONS, SiteRecord
from fedjob.trust.approvals.stored import StoredJob

from ...resources.observed import ObservedSite, Raw

FIELDS = ("progress", "outputs")


def counts(seen: ObservedSite) -> dict[str, int] | None:
    """Return status.progress. Clients tell totals, so the highest count holds whichever pods are still known."""
    told = (StoredJob(seen.site_job).counts, *seen.scraped, *(pod.record for pod in seen.pods))
    total = None
    for record in filter(None, told):
        total = record.at_least(total)
    return total.counts() if total else None


def outputs(seen: ObservedSite, run: int) -> dict[str, Any] | None:
    """Return status.outputs. It names the folder of the last Job, as a changed policy does not move a running one."""
    before: Raw = _status(seen).get("outputs") or {}
    job = next((job for job in seen.jobs if job.run == run), None)
    if job is None:
        return dict(before) or None
    claim, _, folder = job.outputs.partition("/")
    if not folder:
        return None
    place = {"claim": claim, "folder": folder}
    record = next((pod.record for pod in seen.pods if pod.run == run and pod.record), None)
    if record is None and job.finished and before.items() > place.items():
        return dict(before)  # its pod is gone
    if record is None and job.finished == "Complete":
        record = SiteRecord(reason="NoRecord")
    if record is not None and record.model_digest:
        return {**place, "modelDigest": record.model_digest}
    return {**place, "message": REASONS[record.reason]} if record and record.reason else place


def has_news(seen: ObservedSite, run: int) -> bool:
    """Return whether the status lacks something: a pod's end may be seen after that of its Job."""
    return (counts(seen), outputs(seen, run)) != tuple(map(_status(seen).get, FIELDS))


def _status(seen: ObservedSite) -> Raw:
    return seen.site_job.get("status") or {}
