"""The life of a server's claim beyond its job.  PURE

its job exists? ──► remove the owner reference of an earlier release
  │
restored from a backup, or awaited by a new job? ──► leave it to `adoption`
  │
never had a volume, or expired? ──► delete it
  │
record the deletion and the expiry
  │
once the server is gone, remove the sites' updates ──► delete the claim if nothing else was on it
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Final

from fedjob.api.v1alpha1.retention import (
    CLAIM_UID_ANNOTATION,
    CLEANED_ANNOTATION,
    DELETED_ANNOTATION,
    EXIT_NO_RESULTS,
    EXPIRY_ANNOTATION,
    OF_A_DELETED_JOB,
)
from fedjob.base.text.sanitize import one_line

from ... import names
from ...resources.observed import BatchJob, ObservedClaim, stamp
from ...resources.plan import Delete, Event, Manifest
from ...settings import Settings
from . import volume_record
from .manifests import cleanup

_RETRY: Final = timedelta(minutes=10)
_ERROR_CHARACTERS: Final = 500


@dataclass(frozen=True)
class Step:
    """The next change to a claim and its Jobs.

    annotations: to write to the claim, None to remove one. Such a write also removes the claim's owner.
    discards: why the claim is deleted, "" if it stays.
    """

    annotations: Mapping[str, str | None] = field(default_factory=dict)
    create: Manifest | None = None
    delete: tuple[Delete, ...] = ()
    discards: str = ""
    event: Event | None = None


NOTHING: Final = Step()


def decide(seen: ObservedClaim, now: datetime, settings: Settings) -> Step:
    """Return the next step for a claim."""
    claim = seen.claim
    cleanups = _delete(seen, [seen.cleanup])
    if claim.leaving:
        # Pods hold a claim even after their end. `--cascade=orphan` leaves those of the server.
        return Step(delete=cleanups + _delete(seen, seen.server_jobs if claim.was_kept else ()))
    if seen.is_owned_by_its_job:
        return Step(annotations={CLAIM_UID_ANNOTATION: claim.uid})
    if seen.is_in_use:
        return Step(annotations=dict.fromkeys(OF_A_DELETED_JOB) if claim.was_kept else {}, delete=cleanups)
    if seen.is_awaited or claim.owner or not claim.is_original:
        return Step(delete=cleanups)
    return _keep(seen, now, settings)


def _keep(seen: ObservedClaim, now: datetime, settings: Settings) -> Step:
    """Return the next step for the claim of a deleted job."""
    claim = seen.claim
    if not claim.volume:
        return _discard(seen, "it never had a volume")
    expiry = claim.expiry or now + settings.keep_results
    if expiry <= now:
        return _discard(seen, "its results have expired")
    if claim.expiry is None:
        times = {DELETED_ANNOTATION: stamp(claim.deleted_at or now), EXPIRY_ANNOTATION: stamp(expiry)}
        return Step(annotations={CLAIM_UID_ANNOTATION: claim.uid, **times})
    if claim.is_cleaned or claim.lost:
        return Step(delete=_delete(seen, [seen.cleanup]))
    return _clean(seen, now, settings)


def _clean(seen: ObservedClaim, now: datetime, settings: Settings) -> Step:
    """Return the next step in removing the sites' updates."""
    job = seen.cleanup
    if job is None:
        if seen.has_live_server:
            return NOTHING
        is_complete = volume_record.is_complete(seen.claim.record)
        return Step(create=cleanup.job(seen.namespace, seen.claim, settings, is_complete=is_complete))
    if job.leaving or not job.finished:
        return NOTHING
    if job.finished == "Complete":
        return Step(annotations={CLEANED_ANNOTATION: "true"})
    if any(pod.exit_code == EXIT_NO_RESULTS for pod in seen.cleanup_pods):
        return _discard(seen, "its job had no results")
    if job.finished_at is None or now < job.finished_at + _RETRY:
        return NOTHING
    return Step(delete=_delete(seen, [job]), event=_describe_failure(seen, job))


def _describe_failure(seen: ObservedClaim, job: BatchJob) -> Event:
    why = next((pod.words for pod in seen.cleanup_pods if pod.words), job.refused or job.message)
    message = f"cannot remove the sites' updates from the volume: {one_line(why, _ERROR_CHARACTERS)}; retrying"
    return Event("CleanupFailed", message, warning=True, subject=job.uid)


def _discard(seen: ObservedClaim, why: str) -> Step:
    """Return the deletion of a claim with the Jobs whose pods would hold it, as after `--cascade=orphan`."""
    return Step(delete=_delete(seen, [*seen.server_jobs, seen.cleanup]), discards=why)


def _delete(seen: ObservedClaim, jobs: Iterable[BatchJob | None]) -> tuple[Delete, ...]:
    staying = (job for job in jobs if job is not None and not job.leaving)
    return tuple(Delete(names.JOB.name, seen.namespace, job.name, job.uid) for job in staying)
