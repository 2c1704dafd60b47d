"""A job and the volumes of earlier jobs of its name: whether it must wait, and whether it may adopt one.  PURE

An adopting job runs under the earlier job's UID. To its sites it is therefore the same job in a later attempt, and their
approvals, state, privacy counts and opened sums all hold. docs/contributing/design.md has the reasons.
"""

from __future__ import annotations

from datetime import datetime
from typing import Final

from fedjob.api.v1alpha1.adoption import (
    FOUND,
    MISSING,
    RECORD_ANNOTATION,
    UNUSABLE,
    adoption_of,
    awaited_claim,
    ignored_claims,
    job_uid,
    requested_claim,
)
from fedjob.base.text.sanitize import one_line
from fedjob.jobfile import defaults

from ... import names
from ...resources.observed import EarlierVolume, Observed, Raw, condition, stamp
from ...resources.plan import Manifest
from ..common.conditions import FALSE, TRUE, State
from . import sites, volume_record
from .context import Context
from .persisted import PersistedState
from .volume_record import VolumeRecord

# Sites and the volume may know later attempts than the backup does, and a site refuses an attempt that decreases.
_SKIPPED_ATTEMPTS: Final = 99
_NAME_CHARACTERS: Final = 253


def find_foreign_claim(seen: Observed) -> str:
    """Return the claim that the job's status names if that status is another job's, as after a restore; else ""."""
    status: Raw = seen.job.get("status") or {}
    endpoint = (status.get("server") or {}).get("endpoint") or ""  # the server's Service has the claim's name
    claim = str((status.get("adoption") or {}).get("claim") or endpoint.partition(".")[0])
    is_own = claim == names.base(seen.job["metadata"]["name"], job_uid(seen.job)) and not seen.has_lost_uid
    return "" if is_own else claim


def find_volumes(context: Context, memory: PersistedState) -> list[EarlierVolume]:
    """Return the earlier volumes that the job has yet to adopt or ignore, the newest first."""
    job = context.seen.job
    if adoption_of(job) or memory.verdict is not None:
        return []
    ignored = ignored_claims(job) - {requested_claim(job)}
    found = [volume for volume in context.seen.earlier_volumes if volume.claim.name not in ignored]
    # The kept results of a deleted job concern a new one only if it names their claim.
    found = [volume for volume in found if not volume.claim.is_original or volume.claim.name == awaited_claim(job)]
    if memory.server.run > 0:
        # Only a claim that was restored after the job stops it. An earlier release has started jobs beside older ones.
        created = job["metadata"].get("creationTimestamp") or ""
        found = [volume for volume in found if volume.claim.created >= created]
    return sorted(found, key=lambda volume: (volume.claim.created, volume.claim.name), reverse=True)


def find_requested(context: Context, memory: PersistedState) -> EarlierVolume | None:
    """Return the volume that the job is asked to adopt, None if there is no such request or volume."""
    requested = requested_claim(context.seen.job)
    return next((volume for volume in find_volumes(context, memory) if volume.claim.name == requested), None)


def check(context: Context, memory: PersistedState) -> State | None:
    """Return the condition Accepted of a job that must wait because of an earlier volume."""
    if requested := find_requested(context, memory):
        objection = _find_objection(context, requested)
        return (
            State(FALSE, UNUSABLE, f"PersistentVolumeClaim {requested.claim.name} {objection}") if objection else None
        )

    found = [volume.claim.name for volume in find_volumes(context, memory)]
    awaited = awaited_claim(context.seen.job)
    is_new = memory.server.run == 0 and memory.verdict is None
    if is_new and awaited not in ("", names.base(context.job.metadata.name, context.uid), *found):
        return State(FALSE, MISSING, _describe_missing(awaited, found))
    if found:
        return State(FALSE, FOUND, f"an earlier job of this name has left PersistentVolumeClaim {sites.named(found)}")
    return None


def _describe_missing(awaited: str, found: list[str]) -> str:
    missing = f"PersistentVolumeClaim {one_line(awaited, _NAME_CHARACTERS)}"
    others = f"; found {sites.named(found)}" if found else ""
    return f"{missing} does not exist, is being deleted, or is not the claim of a deleted job of this name{others}"


def _find_objection(context: Context, volume: EarlierVolume) -> str:
    """Return why the job cannot adopt a volume, "" if it can."""
    if volume.is_taken:
        return "is the volume of a job that still exists in another namespace; delete that job first"
    if volume.claim.restoring:
        return "is still being restored; if `fedjob hub restore` was interrupted, run it again"
    if volume.claim.lost:
        return f"has lost its PersistentVolume {volume.claim.volume}; restore it"
    try:
        record = volume_record.parse(volume.claim.record)
    except ValueError:
        return f"has an annotation {RECORD_ANNOTATION} that is damaged or of a later release; restore it, or upgrade"
    if record is not None and (changed := _find_changed_fields(context, record)):
        return f"was written by a job with a different {', '.join(changed)}; create the job again with its earlier spec"
    return ""


def _find_changed_fields(context: Context, record: VolumeRecord) -> list[str]:
    """Return the fields that keep the job from a volume. The server of an unfinished job compares all others."""
    version = record.status.defaults_version or defaults.UNRECORDED
    present = volume_record.digest_spec(defaults.fill(context.job, version))
    is_complete = condition({"status": _read_status(record)}, "Complete")[0] == TRUE
    fields = present | record.spec if is_complete else volume_record.FIXED_FIELDS
    return [field for field in fields if record.spec.get(field) != present.get(field)]


def compose_status(context: Context, memory: PersistedState, volume: EarlierVolume) -> Manifest:
    """Return the first status of a job that adopts a volume: its result, or a stop between two attempts."""
    record = volume_record.parse(volume.claim.record)
    # A volume without a record must have a checkpoint, or the job would start over on an empty one.
    inherited = _read_status(record) if record else {"runningTime": stamp(context.now)}
    status = {"startTime": stamp(context.now), "quorum": memory.quorum, "attempt": 1, **inherited}
    status["server"] = {"run": max(volume.last_run, 1), "storageClassName": volume.claim.storage_class}
    if memory.awaits_all_sites:
        status["startWhen"] = "AllDecided"
    status["adoption"] = {
        "claim": volume.claim.name,
        "jobUid": volume.claim.job_uid,
        "adoptedBy": context.seen.job["metadata"]["uid"],
        "time": stamp(context.now),
        "sites": [site.model_dump() for site in record.sites] if record else [],
    }
    initial = context.spec.model.initial
    if initial is not None and initial.object is not None:
        status.pop("runtimeImage", None)  # it would run at the hub, past the hub's bounds

    if condition({"status": status}, "Complete")[0] == TRUE:
        return status
    status["attempt"] += _SKIPPED_ATTEMPTS
    if condition({"status": status}, "Failed")[0] == TRUE:
        return status
    return _stopped(status, context.now)


def _stopped(status: Manifest, now: datetime) -> Manifest:
    """Return the status of a job that continues as after a failure. See `continuation`."""
    server = {**status["server"], "continuedAfter": status["attempt"]}
    return {**status, "suspendedTime": stamp(now), "server": server}


def _read_status(record: VolumeRecord) -> Manifest:
    return volume_record.select_status(record.status.model_dump(mode="json", exclude_none=True))
