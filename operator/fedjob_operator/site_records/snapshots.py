"""The reader and writer of the sites' registers of snapshots, and the task that deletes those which no job needs.

    InUse ──► no job may read it ──► Released ──► a Job deletes its folder ──► Deleted

Only the leader writes a register, so it reads each once.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections import defaultdict
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from typing import Final

from pydantic import ValidationError

from fedjob.trust.approvals.register import Register

from .. import names
from ..controllers.audit.archiving import explain
from ..controllers.sitejob import query_run, snapshot_release
from ..controllers.sitejob.manifests import eraser
from ..kube.cache import POLICY_NAME, Store
from ..kube.cluster import ApiError, Cluster
from ..resources.keys import Key
from ..resources.observed import BatchJob, ObservedSite, Raw, read_job, read_pod
from ..resources.plan import Delete
from ..resources.snapshots import NAME, Snapshot, SnapshotRegister, identify, read_register
from ..settings import Settings

log = logging.getLogger(__name__)

_LOOK_SECONDS: Final = 2.0
_RETRY_SECONDS: Final = 60.0
_UNCERTAIN: Final = f"the site cannot store its ConfigMap {NAME}"  # a write that fails may have arrived
_STUCK_SECONDS: Final = 600.0  # after which a new Job gets the policy's present settings


@dataclass
class Snapshots:
    """The registers of all sites of this operator. studies: a live view by namespace. reconcile: queues a SiteJob."""

    cluster: Cluster
    store: Store
    settings: Settings
    studies: Mapping[str, Register]
    reconcile: Callable[[Key], None]
    cached: dict[str, SnapshotRegister] = field(default_factory=dict)  # by namespace
    _locks: defaultdict[str, asyncio.Lock] = field(default_factory=lambda: defaultdict(asyncio.Lock))
    _paused_until: dict[str, float] = field(default_factory=dict)  # by the ID of a snapshot, or by namespace

    async def complete(self, seen: ObservedSite) -> ObservedSite:
        """Return what is observed of a SiteJob with the site's register, if it has a query. Raises ApiError."""
        if "query" in seen.raw["spec"]:
            await self._read(seen.raw["metadata"]["namespace"])
        return self.add_cached(seen)

    def add_cached(self, seen: ObservedSite) -> ObservedSite:
        """Return the same without a request."""
        if "query" not in seen.raw["spec"]:
            return seen
        namespace = seen.raw["metadata"]["namespace"]
        sharers = snapshot_release.select_present(self._list_site_jobs(namespace), identify(seen.raw["spec"]))
        uids = tuple(job.uid for job in sharers)
        return replace(seen, snapshots=self.cached.get(namespace), snapshot_sharers=uids)

    async def write(self, namespace: str, register: SnapshotRegister) -> None:
        """Store a register, unless another has been stored since the one that it derives from. Raises ApiError."""
        async with self._locks[namespace]:
            if register.revision != self.cached[namespace].revision:
                return
            try:
                await self.cluster.apply(register.to_manifest(namespace))
            except ApiError:
                self.cached[namespace] = replace(self.cached[namespace], problem=_UNCERTAIN)
                raise
            self.cached[namespace] = replace(register, revision=register.revision + 1)
        for key in self.store.site_job_keys(namespace):
            self.reconcile(key)

    async def list_claims(self, namespace: str) -> set[str]:
        """Return the claims that have a snapshot which is not deleted. Raises ApiError."""
        snapshots = (await self._read(namespace)).snapshots if self._has_register(namespace) else ()
        return {each.claim for each in snapshots if each.state != "Deleted"}

    async def sweep_for_ever(self) -> None:
        """Delete the snapshots that no job needs, until cancelled."""
        while True:
            for namespace in self.store.namespaces_of(names.SITE_POLICY.name) - self.store.forbidden.keys():
                try:
                    if self._has_register(namespace) and not self._is_paused(namespace):
                        await self.sweep(namespace, datetime.now(UTC))
                except (ApiError, ValidationError) as e:
                    log.warning("cannot delete a snapshot; retrying", extra={"namespace": namespace, "error": str(e)})
                    self._paused_until[namespace] = time.monotonic() + _RETRY_SECONDS
            await asyncio.sleep(_LOOK_SECONDS)

    async def sweep(self, namespace: str, now: datetime) -> None:
        """Take each unneeded snapshot of a site one step towards its deletion. Raises ApiError and ValidationError."""
        register = await self._read(namespace)
        policy = self.store.raw(names.SITE_POLICY.name, namespace, POLICY_NAME)
        if policy is None or all(each.state == "Deleted" for each in register.snapshots):
            return
        studies = self.studies.get(namespace) or Register()
        revised = snapshot_release.release_unneeded(register, self._list_site_jobs(namespace), policy, studies, now)
        if revised != register:
            await self.write(namespace, revised)
        for snapshot in self.cached[namespace].snapshots:
            if snapshot.state == "Released" and not self._is_paused(snapshot.id):
                await self._erase(snapshot, policy, now)

    async def _erase(self, snapshot: Snapshot, policy: Raw, now: datetime) -> None:
        namespace = policy["metadata"]["namespace"]
        job, pods = self.store.batch_job(namespace, eraser.name_job(snapshot))
        if job is None:
            await self._start_eraser(snapshot, policy)
            return
        facts = {"namespace": namespace, "object": snapshot.id, "claim": snapshot.claim}
        if job.finished == "Complete" or query_run.has_lost_claim(pods, snapshot):
            # The Job goes first, so that none is left behind. Until the register says so, the deletion is repeated.
            await self._delete(namespace, job)
            await self.write(namespace, self.cached[namespace].update(snapshot, state="Deleted"))
            log.info("deleted a snapshot", extra=facts)
        elif job.finished or (now - (job.started_at or now)).total_seconds() > _STUCK_SECONDS:
            log.warning("cannot delete a snapshot; retrying", extra={**facts, "error": explain(job, pods)})
            await self._delete(namespace, job)
            self._paused_until[snapshot.id] = time.monotonic() + _RETRY_SECONDS

    async def _start_eraser(self, snapshot: Snapshot, policy: Raw) -> None:
        """Create the Job, once no pod of a query can write the folder again."""
        namespace = policy["metadata"]["namespace"]
        of_queries = {names.SNAPSHOT_LABEL: snapshot.id}
        jobs = map(read_job, await self.cluster.objects(names.JOB, namespace, of_queries))
        pods = map(read_pod, await self.cluster.objects(names.POD, namespace, of_queries))
        if any(not job.finished for job in jobs) or any(pod.live for pod in pods):
            return
        limit_ranges = await self.cluster.objects(names.LIMIT_RANGE, namespace)
        manifest = eraser.job(snapshot, policy, limit_ranges, self.settings)
        self.store.wrote(names.JOB.name, await self.cluster.create(manifest))

    async def _delete(self, namespace: str, job: BatchJob) -> None:
        await self.cluster.delete(Delete(names.JOB.name, namespace, job.name, job.uid))
        self.store.gone(names.JOB.name, {"metadata": {"namespace": namespace, "name": job.name, "uid": job.uid}})

    async def _read(self, namespace: str) -> SnapshotRegister:
        """Return a register. One with a problem is read again, as an administrator may have repaired it."""
        async with self._locks[namespace]:
            before = self.cached.get(namespace)
            if before is None or before.problem:
                found = read_register(await self.cluster.find(names.CONFIG_MAP, namespace, NAME))
                self.cached[namespace] = replace(found, revision=before.revision + 1 if before else 0)
            return self.cached[namespace]

    def _has_register(self, namespace: str) -> bool:
        return namespace in self.cached or bool(self.store.uid(names.CONFIG_MAP.name, namespace, NAME))

    def _is_paused(self, subject: str) -> bool:
        return time.monotonic() < self._paused_until.get(subject, 0.0)

    def _list_site_jobs(self, namespace: str) -> list[Raw]:
        found = (
            self.store.raw(names.SITE_JOB.name, namespace, key.name) for key in self.store.site_job_keys(namespace)
        )
        return [raw for raw in found if raw is not None]
