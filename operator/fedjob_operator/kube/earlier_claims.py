"""The claims of earlier jobs, as the API server has them when a job is new.

Claims are polled, so the store may lack one that was restored just before its job, or still show its former owner.
"""

from __future__ import annotations

from dataclasses import dataclass

from .. import names
from ..resources.keys import Key
from ..resources.observed import Observed
from ..settings import HUB
from .cache import Store
from .cluster import Cluster


@dataclass(frozen=True)
class EarlierClaims:
    """Lists the claims of a job's name before its first reconcile."""

    cluster: Cluster
    store: Store

    async def added_to(self, seen: Observed) -> Observed:
        """Return the snapshot of a job with the present claims of its name. Raises ApiError."""
        if (seen.job.get("status") or {}).get("conditions"):
            return seen
        key = Key(HUB, seen.job["metadata"]["namespace"], seen.job["metadata"]["name"])
        labels = {names.MANAGED_BY: names.MANAGER, names.JOB_LABEL: key.name}
        claims = await self.cluster.cached_objects(names.VOLUME_CLAIM, key.namespace, labels)
        if not self.store.listed(names.VOLUME_CLAIM.name, claims):
            return seen
        return self.store.job(key) or seen
