"""SiteJobs whose FederatedJob is gone: owner references do not work across namespaces.

A job that cannot be read is not gone: see `deleted_namespaces`.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from fedjob.api.v1alpha1.adoption import job_uid

from .. import names
from ..kube.cache import Store
from ..kube.cluster import ApiError, Cluster
from ..kube.deleted_namespaces import DeletedNamespaces
from ..kube.namespace_access import NamespaceAccess
from ..resources.keys import Key
from ..resources.observed import Raw, owner_uid
from ..resources.plan import Delete

log = logging.getLogger(__name__)

_LOOK_SECONDS = 5.0


@dataclass(frozen=True)
class Orphans:
    """Deletes them."""

    cluster: Cluster
    access: NamespaceAccess
    namespaces: DeletedNamespaces

    @property
    def store(self) -> Store:
        """The cached objects."""
        return self.access.store

    async def follow(self, sent: Callable[[], set[str]], wake_sites: Callable[[], None]) -> None:
        """Look for deleted namespaces among those without access, until cancelled.

        sent: returns the namespaces of the jobs that sites in other clusters may have. wake_sites: tells them news.
        """
        while True:
            await asyncio.sleep(_LOOK_SECONDS)
            if not self.access.limited:
                continue
            seen = set(self.access.spaces())
            away = [job for job in self.store.site_jobs() if job.origin.partition("/")[0] not in seen]
            of_sites = {site.namespace for site in self.store.sites()} & self.store.forbidden.keys()
            spaces = {job.origin.partition("/")[0] for job in away} | of_sites | (sent() - seen)
            if await self.namespaces.look(spaces):
                wake_sites()
            gone = (job for job in away if self.store.was_deleted(job.job, job.origin.partition("/")[0], job.created))
            raws = (self.store.raw(names.SITE_JOB.name, job.namespace, job.name) for job in gone)
            await self._sweep([raw for raw in raws if raw is not None])

    async def sweep_of(self, key: Key) -> None:
        """Delete the SiteJobs of a FederatedJob that was deleted."""
        await self._sweep(self.store.assigned_by(key))

    async def sweep(self) -> None:
        """Delete all orphans."""
        jobs = {job_uid(raw) for raw in self.store.raws(names.FEDERATED_JOB.name)}
        await self._sweep(raw for raw in self.store.raws(names.SITE_JOB.name) if raw["spec"]["job"]["uid"] not in jobs)

    async def _sweep(self, site_jobs: Iterable[Raw]) -> None:
        """Delete those whose FederatedJob the API server does not have. The next sweep retries failed deletions.

        Skips SiteJobs without the operator's label: others made them, and an admission policy protects them.
        """
        for raw in site_jobs:
            metadata = raw["metadata"]
            ours = metadata.get("labels", {}).get(names.MANAGED_BY) == names.MANAGER
            if not ours or owner_uid(raw) or metadata["namespace"] in self.store.forbidden:
                continue
            try:
                if await self._is_orphan(raw):
                    await self.cluster.delete(
                        Delete(names.SITE_JOB.name, metadata["namespace"], metadata["name"], metadata["uid"])
                    )
                    self.store.gone(names.SITE_JOB.name, raw)  # just after the start, no watch may be open yet
            except ApiError as e:
                place = f"{metadata['namespace']}/{metadata['name']}"
                facts = {"object": place, "error": str(e)}
                log.warning("cannot delete orphaned SiteJob; retrying after the next relist", extra=facts)

    async def _is_orphan(self, site_job: Raw) -> bool:
        origin, created = site_job["spec"]["job"], site_job["metadata"].get("creationTimestamp") or ""
        if self.store.was_deleted(origin["uid"], origin["namespace"], created):
            return True
        if origin["namespace"] in self.store.forbidden:
            return False
        there = await self.cluster.get(names.FEDERATED_JOB, origin["namespace"], origin["name"])
        return there is None or job_uid(there) != origin["uid"]
