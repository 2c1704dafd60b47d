"""Adoption: a FederatedJob that was created again takes over the volume and the UID of its earlier self.  PURE

Labels, names, certificates and everything that sites keep of a job carry the UID that `job_uid` returns. Only owner
references and preconditions carry metadata.uid.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from fedjob.api.v1alpha1.names import GROUP

Raw = Mapping[str, Any]

ADOPT_ANNOTATION: Final = f"{GROUP}/adopt-volume"  # of a job: the claim to adopt
IGNORE_ANNOTATION: Final = f"{GROUP}/ignore-volumes"  # of a job: claims to leave alone, separated by commas
RECORD_ANNOTATION: Final = f"{GROUP}/job-record"  # of a claim: what an adopting job needs of the earlier one, as JSON
RESTORING_ANNOTATION: Final = f"{GROUP}/restoring"  # of a claim that `fedjob hub restore` has not filled yet

# Reasons of the condition Accepted of a job that waits because of an earlier volume.
FOUND: Final = "EarlierVolumeFound"
MISSING: Final = "EarlierVolumeMissing"
UNUSABLE: Final = "EarlierVolumeUnusable"
REASONS: Final = frozenset({FOUND, MISSING, UNUSABLE})


def adoption_of(job: Raw) -> Raw:
    """Return status.adoption of a job; empty without one, or if the status was copied from another object."""
    adoption: Raw = (job.get("status") or {}).get("adoption") or {}
    return adoption if adoption and adoption.get("adoptedBy") == job["metadata"]["uid"] else {}


def job_uid(job: Raw) -> str:
    """Return the UID under which a job runs: its own, or that of the job whose volume it has adopted."""
    return str(adoption_of(job).get("jobUid") or job["metadata"]["uid"])


def requested_claim(job: Raw) -> str:
    """Return the claim that a job is asked to adopt, "" for none."""
    return _read_annotation(job, ADOPT_ANNOTATION).strip()


def ignored_claims(job: Raw) -> frozenset[str]:
    """Return the claims that a job is asked to leave alone."""
    listed = (name.strip() for name in _read_annotation(job, IGNORE_ANNOTATION).split(","))
    return frozenset(filter(None, listed))


def awaited_claim(job: Raw) -> str:
    """Return the claim without which a job may not start, as its annotation or its restored status names it; or ""."""
    restored = str((job.get("status") or {}).get("restoredClaim") or "")
    return requested_claim(job) or ("" if restored in ignored_claims(job) else restored)


def _read_annotation(job: Raw, name: str) -> str:
    return str((job["metadata"].get("annotations") or {}).get(name) or "")
