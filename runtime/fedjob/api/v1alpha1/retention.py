"""Retention: the claim of a job's server outlives the job, and its annotations say for how long.  PURE

The claim has no owner, so that no deletion of the job can take it along, whether or not an operator runs. It differs
from a claim that was restored from a backup by its UID, which the operator records on it.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime
from typing import Any, Final

from fedjob.api.v1alpha1.names import GROUP

OUTLIVES_ANNOTATION: Final = f"{GROUP}/outlives-job"  # "true" from the claim's creation on, when its UID is unknown
CLAIM_UID_ANNOTATION: Final = f"{GROUP}/claim-uid"  # its own UID, once it may have any state
# Of the claim of a deleted job:
DELETED_ANNOTATION: Final = f"{GROUP}/job-deleted"  # when the operator noticed the deletion
EXPIRY_ANNOTATION: Final = f"{GROUP}/keep-until"  # when it deletes the claim; people may change this
CLEANED_ANNOTATION: Final = f"{GROUP}/updates-removed"  # "true" once the volume has nothing but results
OF_A_DELETED_JOB: Final = frozenset({DELETED_ANNOTATION, EXPIRY_ANNOTATION, CLEANED_ANNOTATION})

EXIT_NO_RESULTS: Final = 66  # of `fedjob.server.cleanup`: nothing on the volume is worth keeping


def is_original(metadata: Mapping[str, Any]) -> bool:
    """Return whether a job has run on this very claim. One that was restored is neither cleaned nor expires."""
    annotations = metadata.get("annotations") or {}
    if recorded := annotations.get(CLAIM_UID_ANNOTATION):
        return bool(recorded == metadata["uid"])
    return OUTLIVES_ANNOTATION in annotations


def read_time(metadata: Mapping[str, Any], annotation: str) -> datetime | None:
    """Return the time in an annotation; None unless it is valid and has a time zone."""
    try:
        time = datetime.fromisoformat((metadata.get("annotations") or {}).get(annotation, ""))
    except ValueError:
        return None
    return time if time.tzinfo else None
