"""The ConfigMaps of a site's history, and its bounds.  PURE"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import Final

from fedjob.api.limits import HISTORY_BYTES, HISTORY_RECORDS
from fedjob.trust.approvals import history
from fedjob.trust.approvals.history import Record, Script
from fedjob.trust.approvals.register import StudyApproval
from fedjob.trust.approvals.stored import StoredJob, UnreadableError

from ... import names
from ...resources.observed import ObservedSite, Raw, moment
from ...resources.plan import Manifest

_SHARE_FOR_REFUSALS: Final = 0.25  # anyone at the hub can cause them


def find_decision(job: StoredJob, seen: ObservedSite, now: datetime, stored: Iterable[str]) -> Record | None:
    """Return the record that a SiteJob needs, if any. job: with its planned status. stored: names of ConfigMaps."""
    before = StoredJob(seen.site_job)
    try:
        withdrawal = seen.studies.find_withdrawal(job) if seen.studies else None
        time = _find_time(before, job, now)
        script = _describe_script(before, job)
        return history.describe_decision(job, time, stored, withdrawal, script) if job.is_judged else None
    except UnreadableError:  # from a newer hub; it does not run
        return None


def _find_time(before: StoredJob, job: StoredJob, now: datetime) -> datetime:
    """Return when the decision on a job was made. before: with its present status."""
    accepted = before.condition("Accepted")
    since = moment(accepted.get("lastTransitionTime"))
    if accepted.get("status") != "True" or since is None:
        return now
    if accepted == job.condition("Accepted"):  # earlier, as before an upgrade
        return since
    denied_at = job.denied_at
    return denied_at if denied_at and since <= denied_at < now else now


def _describe_script(before: StoredJob, job: StoredJob) -> Script:
    if job.is_stopping or before.condition("Running").get("status") == "True":
        return "Running"
    return "Ended" if before.has_started else "NotStarted"


def list_sizes(marks: Mapping[str, str]) -> list[int]:
    """Return the bytes of each record. marks: the HASH_ANNOTATION of a namespace's ConfigMaps, by name."""
    return [int(mark) if mark.isdecimal() else 0 for name, mark in marks.items() if name.startswith(history.PREFIX)]


def has_room(record: Record, sizes: list[int]) -> bool:
    """Return whether a history takes a record. A person's decision always fits, as a hub cannot cause one."""
    if not record.is_automatic:
        return True
    share = _SHARE_FOR_REFUSALS if record.decision == "Refused" else 1
    return len(sizes) < share * HISTORY_RECORDS.value and sum(sizes) < share * HISTORY_BYTES.value


def manifest(record: Record, job: StoredJob, policy: Raw | None) -> Manifest:
    """Return the ConfigMap of a job's record."""
    return _build_config_map(job.raw["metadata"]["namespace"], record, history.encode(record, job, policy))


def study_manifest(namespace: str, record: Record, approval: StudyApproval, policy: Raw | None) -> Manifest:
    """Return the ConfigMap of a study's record."""
    return _build_config_map(namespace, record, history.encode_study(approval, policy))


def _build_config_map(namespace: str, record: Record, data: str) -> Manifest:
    """Return the ConfigMap of a record. Its size is in the one annotation that the operator's cache keeps."""
    index = record.model_dump_json()
    metadata = {
        "name": record.name,
        "namespace": namespace,
        "labels": {names.MANAGED_BY: names.MANAGER, history.LABEL: record.decision},
        "annotations": {history.INDEX_ANNOTATION: index, names.HASH_ANNOTATION: str(len(data) + len(index))},
    }
    content = {"binaryData": {history.DATA_KEY: data}, "immutable": True}
    return {"apiVersion": names.CONFIG_MAP.api_version, "kind": names.CONFIG_MAP.name, "metadata": metadata, **content}
