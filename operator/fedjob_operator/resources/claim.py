"""The PersistentVolumeClaim of a job's server, as observed.  PURE"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from fedjob.api.v1alpha1 import retention
from fedjob.api.v1alpha1.adoption import RECORD_ANNOTATION, RESTORING_ANNOTATION

from .. import names

_UID = re.compile("[A-Za-z0-9-]+")


@dataclass(frozen=True, slots=True)
class Claim:
    """A claim. volume: name of its PersistentVolume, "" until it is bound.

    leaving: it is deleted as soon as no pod refers to it. lost: its PersistentVolume no longer exists.
    job, job_uid: from its labels. owner: UID of its first owner, "" without one. created: a timestamp.
    record: see `volume_record`. restoring: its files have not all arrived. image: of the pods that read it.
    template: of the server's pod, as JSON. recorded_uid, is_original: see `retention.is_original`.
    was_kept: it has annotations of a deleted job's claim, which are deleted_at, expiry and is_cleaned.
    """

    name: str
    volume: str = ""
    leaving: bool = False
    lost: bool = False
    uid: str = ""
    job: str = ""
    job_uid: str = ""
    owner: str = ""
    created: str = ""
    storage_class: str = ""
    record: str = ""
    restoring: bool = False
    image: str = ""
    template: str = ""
    recorded_uid: str = ""
    is_original: bool = False
    was_kept: bool = False
    deleted_at: datetime | None = None
    expiry: datetime | None = None
    is_cleaned: bool = False

    @property
    def mountable(self) -> bool:
        """Whether a new pod can mount it."""
        return not (self.leaving or self.lost)

    @property
    def is_adoptable(self) -> bool:
        """Whether it stays, and is a job's claim."""
        return self.is_of_a_server and not self.leaving

    @property
    def is_of_a_server(self) -> bool:
        """Whether it has the name and labels of a job's claim. Its UID would go into certificates."""
        has_job_uid = _UID.fullmatch(self.job_uid) is not None and self.job_uid != names.HUB_UID
        return has_job_uid and self.name == names.base(self.job, self.job_uid)


def read_claim(raw: Mapping[str, Any]) -> Claim:
    """Parse a PersistentVolumeClaim."""
    metadata, spec = raw["metadata"], raw.get("spec") or {}
    labels, annotations = metadata.get("labels") or {}, metadata.get("annotations") or {}
    return Claim(
        name=metadata["name"],
        volume=spec.get("volumeName") or "",
        leaving="deletionTimestamp" in metadata,
        lost=(raw.get("status") or {}).get("phase") == "Lost",
        uid=metadata["uid"],
        job=labels.get(names.JOB_LABEL, ""),
        job_uid=labels.get(names.UID_LABEL, ""),
        owner=next((owner["uid"] for owner in metadata.get("ownerReferences") or ()), ""),
        created=metadata.get("creationTimestamp") or "",
        storage_class=spec.get("storageClassName") or "",
        record=annotations.get(RECORD_ANNOTATION, ""),
        restoring=RESTORING_ANNOTATION in annotations,
        image=annotations.get(names.IMAGE_ANNOTATION, ""),
        template=annotations.get(names.TEMPLATE_ANNOTATION, ""),
        recorded_uid=annotations.get(retention.CLAIM_UID_ANNOTATION, ""),
        is_original=retention.is_original(metadata),
        was_kept=not retention.OF_A_DELETED_JOB.isdisjoint(annotations),
        deleted_at=retention.read_time(metadata, retention.DELETED_ANNOTATION),
        expiry=retention.read_time(metadata, retention.EXPIRY_ANNOTATION),
        is_cleaned=retention.CLEANED_ANNOTATION in annotations,
    )
