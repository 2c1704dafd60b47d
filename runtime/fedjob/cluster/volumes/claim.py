"""The claim of a job's server, if a new pod can mount it.  PURE"""

from __future__ import annotations

from collections.abc import Sequence

from ..errors import ClusterError, JobStateError
from ..jobs import Raw, condition

_GUIDE = "docs/guides/hub-admin/deletion.md"


def mountable(job: Raw, claims: Sequence[Raw]) -> Raw:
    """Return the job's claim. claims: those with its labels. Raises ClusterError where a pod would never start."""
    name, status = job["metadata"]["name"], job.get("status") or {}
    if not claims:
        if status.get("progress") or condition(job, "Complete").get("status") == "True":
            raise ClusterError(f"{name} has lost its volume, with its model and report: the claim was deleted")
        raise JobStateError(f"{name} has no volume yet: its server has not started")
    claim = claims[0]
    what, volume = f"PersistentVolumeClaim {claim['metadata']['name']}", claim["spec"].get("volumeName")
    if (claim.get("status") or {}).get("phase") == "Lost":
        raise ClusterError(f"{name} has lost its volume, with its model and report: {what} has no PersistentVolume")
    if "deletionTimestamp" in claim["metadata"]:
        raise ClusterError(
            f"{name}: {what} is being deleted, so no new pod can read it; do not delete the job's pods before an "
            f"administrator has retained the PersistentVolume {volume} ({_GUIDE})"
        )
    return claim
