"""The I/O of `retention`: the claims that outlive their jobs are cleaned, and deleted when they expire."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime

from .. import names
from ..controllers.federatedjob import retention
from ..kube import events
from ..kube.cache import Store
from ..kube.cluster import ApiError, Cluster
from ..kube.lease import LeadershipLost
from ..resources.keys import Key
from ..resources.observed import Raw
from ..resources.plan import Delete, Event, Manifest
from ..settings import Settings
from ..telemetry.metrics import Metrics

log = logging.getLogger(__name__)

_LOOK_SECONDS = 1.0
_RETRY_SECONDS = 30.0


@dataclass
class KeptResults:
    """Looks at the cached claims, and sends no request while none has a step. add: queues a key."""

    cluster: Cluster
    store: Store
    settings: Settings
    metrics: Metrics
    add: Callable[[Key], None]
    _retry_at: dict[tuple[str, str], float] = field(default_factory=dict)  # by namespace and name of a claim

    async def follow(self) -> None:
        """Take the next step for each claim, until cancelled."""
        while True:
            self._retry_at = {claim: at for claim, at in self._retry_at.items() if at > time.monotonic()}
            for claim in self.store.list_server_claims():
                if claim not in self._retry_at:
                    await self._tend(*claim)
            await asyncio.sleep(_LOOK_SECONDS)

    async def _tend(self, namespace: str, name: str) -> None:
        facts = {"object": f"{namespace}/{name}"}
        try:
            if self._decide(namespace, name) != retention.NOTHING and (raw := await self._refresh(namespace, name)):
                await self._act(raw, self._decide(namespace, name))
        except ApiError as e:
            if e.conflict:  # the next look finds what has changed
                return
            log.warning("cannot update a claim; retrying in %.0f s", _RETRY_SECONDS, extra={**facts, "error": str(e)})
        except LeadershipLost:
            raise
        except Exception:  # users can edit a claim, and one must not stop the operator
            log.exception("unexpected error; retrying in %.0f s", _RETRY_SECONDS, extra=facts)
        else:
            return
        self._retry_at[namespace, name] = time.monotonic() + _RETRY_SECONDS

    def _decide(self, namespace: str, name: str) -> retention.Step:
        seen = self.store.server_claim(namespace, name)
        return retention.NOTHING if seen is None else retention.decide(seen, datetime.now(UTC), self.settings)

    async def _refresh(self, namespace: str, name: str) -> Raw | None:
        """Return a claim as the API server has it, and store it with its job. No step may rest on the cache alone."""
        claim = await self.cluster.find(names.VOLUME_CLAIM, namespace, name)
        if claim is None:
            self._queue(self.store.forget_claim(namespace, name))
            return None
        job_name = (claim["metadata"].get("labels") or {}).get(names.JOB_LABEL)
        job = await self.cluster.get(names.FEDERATED_JOB, namespace, job_name) if job_name else None
        if job is not None:
            self._queue(self.store.see(names.FEDERATED_JOB.name, job))
        self._queue(self.store.listed(names.VOLUME_CLAIM.name, [claim]))
        return claim

    async def _act(self, claim: Raw, step: retention.Step) -> None:
        metadata = claim["metadata"]
        if step.annotations:
            written = await self.cluster.replace(_annotated(claim, step.annotations))
            self._queue(self.store.wrote(names.VOLUME_CLAIM.name, written))
        if step.create is not None:
            await self._create_cleanup(claim, step.create)
        if step.event is not None:
            await events.tell(self.cluster, self.metrics, claim, step.event)
        if step.discards:
            place = metadata["namespace"], metadata["name"]
            # With the version, a claim stays whose expiry someone has just extended.
            uid, version = metadata["uid"], metadata["resourceVersion"]
            await self.cluster.delete(Delete(claim["kind"], *place, uid, version, dependents_first=True))
            log.info("deleted the claim of a deleted job", extra={"object": "/".join(place), "why": step.discards})
        for target in step.delete:
            await self.cluster.delete(target)

    async def _create_cleanup(self, claim: Raw, manifest: Manifest) -> None:
        try:
            self._queue(self.store.wrote(names.JOB.name, await self.cluster.create(manifest)))
        except ApiError as e:
            if e.refused:
                message = f"cannot remove the sites' updates from the volume: {e}; retrying"
                event = Event("CleanupFailed", message, warning=True, subject="refused")
                await events.tell(self.cluster, self.metrics, claim, event)
            raise

    def _queue(self, keys: Iterable[Key]) -> None:
        for key in keys:
            self.add(key)


def _annotated(claim: Raw, changes: Mapping[str, str | None]) -> Manifest:
    """Return a claim with changed annotations, which no FederatedJob owns."""
    metadata = claim["metadata"]
    annotations = {**(metadata.get("annotations") or {}), **changes}
    changed = {
        "annotations": {key: value for key, value in annotations.items() if value is not None},
        "ownerReferences": [
            owner for owner in metadata.get("ownerReferences") or () if owner["kind"] != names.FEDERATED_JOB.name
        ],
    }
    return {**claim, "metadata": {**metadata, **changed}}
