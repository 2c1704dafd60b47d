"""When a site deletes a snapshot: as soon as no job may read it any more.  PURE"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from datetime import datetime

from fedjob.trust.approvals.register import Register
from fedjob.trust.approvals.stored import StoredJob, UnreadableError

from ... import names
from ...resources.observed import Raw, condition, is_of_complete_job
from ...resources.snapshots import SnapshotRegister, identify
from ..common.conditions import TRUE


def select_present(site_jobs: Iterable[Raw], key: str) -> list[StoredJob]:
    """Return the jobs with a snapshot's key that the hub still assigns to the site. A denied one outlasts that."""
    jobs = (StoredJob(raw) for raw in site_jobs if identify(raw["spec"]) == key)
    here = (job for job in jobs if not job.is_remote and "deletionTimestamp" not in job.raw["metadata"])
    return [job for job in here if job.annotation(names.ASSIGNMENT_ANNOTATION) != ""]


def release_unneeded(
    register: SnapshotRegister, site_jobs: Sequence[Raw], policy: Raw, studies: Register, now: datetime
) -> SnapshotRegister:
    """Return the register in which each snapshot in use has all its readers, or is released."""
    databases = {entry["name"] for entry in policy["spec"].get("data") or () if "database" in entry}
    for snapshot in register.snapshots:
        if snapshot.state != "InUse":
            continue
        # 1. Find its jobs. If none of its readers is left, those with its key belong to a new study.
        present = select_present(site_jobs, snapshot.key)
        uids = {job.uid for job in present}
        is_of_these_jobs = not uids.isdisjoint(snapshot.readers)

        # 2. Keep it while one of them may still run, and the site offers the dataset.
        readers = [job for job in present if _may_read(job, studies, now)]
        if any(map(_is_denied, present)):  # a step that waits for a denied one must not keep the rows
            readers = [job for job in readers if not _is_at_rest(job)]
        if is_of_these_jobs and snapshot.data in databases and readers:
            register = register.update(snapshot, readers=tuple(sorted({*snapshot.readers, *uids})))
        else:
            register = register.update(snapshot, state="Released")
    return register


def _may_read(job: StoredJob, studies: Register, now: datetime) -> bool:
    """Return whether a job's script may still start or run. That of a failed job may, as the job can be resumed."""
    if is_of_complete_job(job.raw) and _is_at_rest(job):
        return False
    return not (_is_denied(job) or _is_withdrawn(job, studies, now))


def _is_at_rest(job: StoredJob) -> bool:
    return bool(job.raw["spec"].get("suspend")) or condition(job.raw, "Finished")[0] == TRUE


def _is_denied(job: StoredJob) -> bool:
    return (job.raw["spec"].get("approval") or {}).get("decision") == "Denied"


def _is_withdrawn(job: StoredJob, studies: Register, now: datetime) -> bool:
    """Return whether a person has withdrawn the job's study, and has not approved the job since."""
    try:
        return studies.is_withdrawn(job) and studies.find_end(job, now) is not None
    except UnreadableError:
        return True
