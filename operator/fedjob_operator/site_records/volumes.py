"""The claims that sites create for their jobs: creation before a run, and deletion of state that no job needs.

No watch follows claims, so every change reads the claim first and names its version.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Final

from pydantic import ValidationError

from fedjob.api.v1alpha1.policy import SiteStorage

from .. import names
from ..controllers.sitejob import job_claims
from ..kube.cache import POLICY_NAME, Store
from ..kube.cluster import ApiError, Cluster
from ..resources.observed import Raw, label, stamp
from ..resources.plan import Delete, Manifest

log = logging.getLogger(__name__)

_SWEEP_SECONDS: Final = 600.0
_OF_STATE: Final = {names.MANAGED_BY: names.MANAGER, names.ROLE_LABEL: names.STATE}


@dataclass
class Volumes:
    """The own claims of the jobs at this operator's sites.

    list_with_snapshots: returns the claims of a namespace that a later step of their job's study may still read.
    """

    cluster: Cluster
    store: Store
    list_with_snapshots: Callable[[str], Awaitable[set[str]]]

    async def provide(self, claims: Iterable[Manifest]) -> str:
        """Create the claims that are missing. Return why a pod could not mount them, "" if it can. Raises ApiError."""
        try:
            leaving = [wanted["metadata"]["name"] for wanted in claims if not await self._provide(wanted)]
        except ApiError as e:
            if not e.refused:
                raise
            return str(e)
        return f"PersistentVolumeClaim {' and '.join(leaving)} is being deleted" if leaving else ""

    async def _provide(self, wanted: Manifest) -> bool:
        """Return whether a pod can mount the claim."""
        metadata = wanted["metadata"]
        # A quota would reject the creation before the API server notices that the claim exists.
        claim = await self.cluster.find(names.VOLUME_CLAIM, metadata["namespace"], metadata["name"])
        if claim is None:
            await self.cluster.create(wanted)
            return True
        if "deletionTimestamp" in claim["metadata"]:
            return False
        if job_claims.is_outdated(claim, wanted):
            await self._delete(claim)
            return False
        if names.KEEP_LABEL in metadata["labels"] and not label(claim, names.KEEP_LABEL):
            await self._mark(claim, keep=True)
        elif (claim["metadata"].get("annotations") or {}).get(names.UNUSED_ANNOTATION):
            await self._mark(claim)  # a deletion that is under way then fails
        return True

    async def sweep_for_ever(self) -> None:
        """Sweep all sites periodically, until cancelled."""
        while True:
            for namespace in sorted(self.store.namespaces_of(names.SITE_POLICY.name) - self.store.forbidden.keys()):
                try:
                    await self.sweep(namespace, datetime.now(UTC))
                except (ApiError, ValidationError) as e:
                    log.warning("cannot delete old state; retrying", extra={"namespace": namespace, "error": str(e)})
            await asyncio.sleep(_SWEEP_SECONDS)

    async def sweep(self, namespace: str, now: datetime) -> None:
        """Delete the state that no job has needed for `keepDays`. Raises ApiError and ValidationError."""
        policy = self.store.raw(names.SITE_POLICY.name, namespace, POLICY_NAME)
        if policy is None or "storage" not in policy["spec"]:
            return
        keep_days = SiteStorage.model_validate(policy["spec"]["storage"], by_name=False).keep_days
        with_snapshots = await self.list_with_snapshots(namespace)
        for claim in await self.cluster.objects(names.VOLUME_CLAIM, namespace, _OF_STATE):
            has_snapshot = claim["metadata"]["name"] in with_snapshots
            is_needed = has_snapshot or self.store.may_continue(label(claim, names.UID_LABEL))
            retention = job_claims.decide_retention(claim, now, keep_days, is_needed=is_needed)
            if retention == "Mark":
                await self._mark(claim, unused_since=now)
            elif retention == "Unmark":
                await self._mark(claim)
            elif retention == "Delete":
                await self._delete(claim)

    async def _mark(self, claim: Raw, *, unused_since: datetime | None = None, keep: bool = False) -> None:
        """Replace the marks of a claim. Its time is emptied, as an apply cannot remove what another manager has set."""
        metadata = {key: claim["metadata"][key] for key in ("namespace", "name", "resourceVersion")}
        metadata["annotations"] = {names.UNUSED_ANNOTATION: stamp(unused_since) if unused_since else ""}
        if keep or label(claim, names.KEEP_LABEL):
            metadata["labels"] = {names.KEEP_LABEL: "true"}
        kind = {"apiVersion": names.VOLUME_CLAIM.api_version, "kind": names.VOLUME_CLAIM.name}
        await self.cluster.apply({**kind, "metadata": metadata}, manager=names.RECORD_MANAGER)

    async def _delete(self, claim: Raw) -> None:
        namespace, name, uid, version = (
            claim["metadata"][key] for key in ("namespace", "name", "uid", "resourceVersion")
        )
        await self.cluster.delete(Delete(names.VOLUME_CLAIM.name, namespace, name, uid, version))
        log.info("deleted", extra={"namespace": namespace, "kind": names.VOLUME_CLAIM.name, "object": name})
