"""Verification of a job's submitter: the admission policy must have checked every write of the job.

Without that policy, anyone who may create a job can write any name into it.
"""

from __future__ import annotations

import logging
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta

from .. import names
from ..resources.observed import Observed, Raw
from .cluster import ApiError, Cluster

log = logging.getLogger(__name__)

ENFORCED_AFTER = timedelta(seconds=3)  # an API server loads new policies every second, and times are whole seconds
_MOST_JOBS = 10_000


@dataclass
class Submitters:
    """policy: name of the ValidatingAdmissionPolicy and of its binding, "" if the installation has none."""

    cluster: Cluster
    policy: str
    _verified: set[tuple[str, int]] = field(default_factory=set)  # UID and generation of jobs
    _warned: set[str] = field(default_factory=set)  # UIDs of jobs

    async def added_to(self, seen: Observed) -> Observed:
        """Return the snapshot with the job's submitter, if that is verified. Raises ApiError."""
        metadata, name = seen.job["metadata"], seen.job["spec"].get("submitter")
        if not name or not self.policy:
            return seen
        if len(self._verified) + len(self._warned) > _MOST_JOBS:
            self._verified, self._warned = set(), set()
        version = metadata["uid"], metadata["generation"]
        if version not in self._verified:
            # Asked after this spec was written, so a policy that was deleted before cannot pass for present.
            if why := await self._doubt(seen.job):
                if metadata["uid"] not in self._warned:
                    self._warned.add(metadata["uid"])
                    job = f"{metadata['namespace']}/{metadata['name']}"
                    log.warning("not telling sites the submitter of a job: %s", why, extra={"job": job})
                return seen
            self._verified.add(version)
        return replace(seen, submitter=name)

    async def _doubt(self, job: Raw) -> str:
        """Return why the policy may have missed a write of the job, "" if it has not."""
        for kind in (names.ADMISSION_POLICY, names.ADMISSION_BINDING):
            try:
                found = await self.cluster.get(kind, "", self.policy)
            except ApiError as e:
                if e.status != 403:
                    raise
                return f"the operator may not read {kind.name} {self.policy}"
            if found is None:
                return f"{kind.name} {self.policy} does not exist"
            if kind is names.ADMISSION_BINDING and "Deny" not in found["spec"]["validationActions"]:
                return f"{kind.name} {self.policy} does not deny"
            if _created(job) < _created(found) + ENFORCED_AFTER:
                return f"it was created before {kind.name} {self.policy} took effect"
        return ""


def _created(raw: Raw) -> datetime:
    return datetime.fromisoformat(raw["metadata"]["creationTimestamp"])
