"""The kept result of a deleted job, as the claim of its volume describes it.  PURE"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from ...api.v1alpha1 import adoption, retention
from ...api.v1alpha1.names import JOB_LABEL, UID_LABEL
from ..volumes.reader_pod import recorded

Raw = Mapping[str, Any]


@dataclass(frozen=True)
class KeptResult:
    """The volume that a deleted job has left at the hub.

    job, namespace, job_uid: of the deleted job. claim: the name of the PersistentVolumeClaim. size: of its volume.
    state: Complete, Failed or Unfinished, as the operator last saw the job. created: when the claim was created.
    deleted: when the operator noticed the job's deletion. expires: when it deletes the volume. Both are None until an
    operator has run, and for a claim that was restored from a backup.
    has_site_updates: the operator has yet to remove what single sites have sent.
    """

    job: str
    namespace: str
    job_uid: str
    claim: str
    size: str
    state: str
    created: datetime
    deleted: datetime | None
    expires: datetime | None
    has_site_updates: bool


def select_kept(claims: Iterable[Raw], jobs: Iterable[Raw]) -> list[Raw]:
    """Return those of the servers' claims that none of the jobs uses or is to adopt, the newest first."""
    taken = set()
    for job in jobs:
        if "deletionTimestamp" not in job["metadata"]:
            namespace = job["metadata"]["namespace"]
            taken |= {(namespace, adoption.job_uid(job)), (namespace, adoption.awaited_claim(job))}
    kept = [claim for claim in claims if _may_have_results(claim) and taken.isdisjoint(_identify(claim))]
    return sorted(kept, key=lambda claim: (claim["metadata"]["creationTimestamp"], _identify(claim)), reverse=True)


def _may_have_results(claim: Raw) -> bool:
    metadata = claim["metadata"]
    is_leaving = "deletionTimestamp" in metadata or bool(metadata.get("ownerReferences"))
    is_restoring = adoption.RESTORING_ANNOTATION in (metadata.get("annotations") or {})
    is_labeled = {JOB_LABEL, UID_LABEL} <= metadata["labels"].keys()
    return is_labeled and bool(claim["spec"].get("volumeName")) and not is_leaving and not is_restoring


def _identify(claim: Raw) -> list[tuple[str, str]]:
    """Return the claim's name and its job's UID, each with the namespace."""
    metadata = claim["metadata"]
    return [(metadata["namespace"], metadata["name"]), (metadata["namespace"], metadata["labels"][UID_LABEL])]


def read_result(claim: Raw) -> KeptResult:
    """Return the description of a kept claim."""
    metadata = claim["metadata"]
    is_original = retention.is_original(metadata)
    ends = [each.get("type") for each in read_recorded_status(claim).get("conditions") or ()]
    return KeptResult(
        job=metadata["labels"][JOB_LABEL],
        namespace=metadata["namespace"],
        job_uid=metadata["labels"][UID_LABEL],
        claim=metadata["name"],
        size=claim["spec"]["resources"]["requests"]["storage"],
        state=next((end for end in ("Complete", "Failed") if end in ends), "Unfinished"),
        created=datetime.fromisoformat(metadata["creationTimestamp"]),
        deleted=retention.read_time(metadata, retention.DELETED_ANNOTATION) if is_original else None,
        expires=retention.read_time(metadata, retention.EXPIRY_ANNOTATION) if is_original else None,
        has_site_updates=retention.CLEANED_ANNOTATION not in (metadata.get("annotations") or {}),
    )


def read_recorded_status(claim: Raw) -> dict[str, Any]:
    """Return what a claim records of its job's status; empty if it has no valid record."""
    status = recorded(claim["metadata"].get("annotations") or {}, adoption.RECORD_ANNOTATION).get("status")
    return status if isinstance(status, dict) else {}


def format_time(time: datetime | None) -> str:
    """Return a time as Kubernetes writes it, "" for None."""
    return time.isoformat(timespec="seconds").replace("+00:00", "Z") if time else ""
