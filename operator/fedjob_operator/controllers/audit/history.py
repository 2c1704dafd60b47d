"""The ConfigMaps of a site's history, and its bounds.  PURE"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import Final

from fedjob.api.limits import HISTORY_BYTES, HISTORY_RECORDS
from fedjob.trust.approvals import history
from fedjob.trust.approvals.history import Record
from fedjob.trust.approvals.stored import StoredJob, UnreadableError

from ... import names
from ...resources.observed import ObservedSite, Raw, moment
from ...resources.plan import Manifest

_SHARE_FOR_REFUSALS: Final = 0.25  # anyone at the hub can cause them


def find_decision(job: StoredJob, seen: ObservedSite, now: datetime, stored: Iterable[str]) -> Record | None:
    """Return the record that a SiteJob needs, if any. job: with its planned status. stored: names of ConfigMaps."""
    before = StoredJob(seen.site_job).condition("Accepted")
    if before == job.condition("Accepted") and before.get("status") == "True":  # earlier, as before an upgrade
        now = moment(before.get("lastTransitionTime")) or now
    try:
        withdrawal = seen.studies.find_withdrawal(job) if seen.studies else None
        return history.describe_decision(job, now, stored, withdrawal) if job.is_judged else None
    except UnreadableError:  # from a newer hub; it does not run
        return None


def list_sizes(marks: Mapping[str, str]) -> list[int]:
    """Return the bytes of each record. marks: the HASH_ANNOTATION of a namespace's ConfigMaps, by name."""
    return [int(mark) if mark.isdecimal() else 0 for name, mark in marks.items() if name.startswith(history.PREFIX)]


def has_room(record: Record, sizes: list[int]) -> bool:
    """Return whether a history takes a record. A person's decision always fits, as a hub cannot cause one."""
    if record.decision in history.BY_A_PERSON:
        return True
    share = _SHARE_FOR_REFUSALS if record.decision == "Refused" else 1
    return len(sizes) < share * HISTORY_RECORDS.value and sum(sizes) < share * HISTORY_BYTES.value


def manifest(record: Record, job: StoredJob, policy: Raw | None) -> Manifest:
    """Return the ConfigMap of a record. Its size is in the one annotation that the operator's cache keeps."""
    data = history.encode(record, job, policy)
    index = record.model_dump_json()
    metadata = {
        "name": record.name,
        "namespace": job.raw["metadata"]["namespace"],
        "labels": {names.MANAGED_BY: names.MANAGER, history.LABEL: record.decision},
        "annotations": {history.INDEX_ANNOTATION: index, names.HASH_ANNOTATION: str(len(data) + len(index))},
    }
    content = {"binaryData": {history.DATA_KEY: data}, "immutable": True}
    return {"apiVersion": names.CONFIG_MAP.api_version, "kind": names.CONFIG_MAP.name, "metadata": metadata, **content}
