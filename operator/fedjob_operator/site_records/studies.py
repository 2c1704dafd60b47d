"""The reader and writer of the sites' registers of approved studies.

Decisions use the cached register, which may be stale. A job is counted by compare-and-swap over the version that
it was decided for, so it can neither take a place that is gone nor join a study that has been withdrawn.
"""

from __future__ import annotations

import asyncio
import logging
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime

from fedjob.trust.approvals.register import NAME, Register, read_register
from fedjob.trust.approvals.stored import StoredJob

from .. import names
from ..kube.cache import Store
from ..kube.cluster import ApiError, Cluster
from ..resources.keys import Key
from ..resources.observed import ObservedSite
from ..resources.plan import Manifest

log = logging.getLogger(__name__)

_LOOK_SECONDS = 2.0  # the operator may not watch ConfigMaps


@dataclass
class Studies:
    """The registers of all sites of this operator. reconcile: queues a SiteJob."""

    cluster: Cluster
    store: Store
    reconcile: Callable[[Key], None]
    cached: dict[str, Register] = field(default_factory=dict)  # as last read, by namespace
    # A slow read must not replace the register that a later count has stored.
    _locks: defaultdict[str, asyncio.Lock] = field(default_factory=lambda: defaultdict(asyncio.Lock))

    async def follow(self) -> None:
        """Read the registers that can change, until cancelled."""
        while True:
            for namespace in filter(self._may_change, self.store.namespaces_of(names.SITE_POLICY.name)):
                try:
                    await self._refresh(namespace)
                except ApiError as e:
                    log.warning(
                        "cannot read the approved studies; retrying", extra={"object": namespace, "error": str(e)}
                    )
            await asyncio.sleep(_LOOK_SECONDS)

    async def complete(self, seen: ObservedSite) -> ObservedSite:
        """Return a snapshot with the site's register if its job needs that. Raises ApiError."""
        namespace = seen.raw["metadata"]["namespace"]
        job = StoredJob(seen.raw)
        # A job without a scope creates no register, but a decision on a study of its title reaches it.
        has_register = namespace in self.cached or self.store.uid(names.CONFIG_MAP.name, namespace, NAME)
        needs_register = job.has_scope or (job.study_title and has_register)
        if not needs_register or seen.policy is None:
            return replace(seen, studies=None)
        if namespace not in self.cached:
            await self._refresh(namespace)
        return replace(seen, studies=self.cached[namespace])

    async def write(self, namespace: str, register: Register) -> None:
        """Store a register, unless it has changed since it was read. Raises ApiError."""
        async with self._locks[namespace]:
            present = await self.cluster.find(names.CONFIG_MAP, namespace, NAME)
            try:
                if present is not None:  # the UID keeps the apply from bringing back a deleted register
                    await self.cluster.apply(_manifest(namespace, register, uid=present["metadata"]["uid"]))
            except ApiError as e:
                if not e.conflict:
                    raise
        await self._refresh(namespace)

    def _may_change(self, namespace: str) -> bool:
        register = self.cached.get(namespace)
        if namespace in self.store.forbidden:
            return False
        if register is None:
            return bool(self.store.uid(names.CONFIG_MAP.name, namespace, NAME))
        is_in_force = any(each.find_state(datetime.now(UTC)) == "Approved" for each in register.approvals)
        return is_in_force or bool(self.store.uids(names.SITE_JOB.name, namespace))

    async def _refresh(self, namespace: str) -> None:
        """Cache the present register, and queue the SiteJobs if an approval has changed."""
        async with self._locks[namespace]:
            before = self.cached.get(namespace)
            found = await self._read(namespace, before)
            self.cached[namespace] = found
            if before is not None and _summarize(before) != _summarize(found):
                for key in self.store.site_job_keys(namespace):
                    self.reconcile(key)

    async def _read(self, namespace: str, before: Register | None) -> Register:
        """Return a register. Creates the first one, as approvers may only change it."""
        try:
            raw = await self.cluster.find(names.CONFIG_MAP, namespace, NAME)
            raw = raw or await self.cluster.create(_manifest(namespace, Register()))
        except ApiError as e:
            if not e.refused:
                raise
            if before is None or before.problem != str(e):
                log.warning("cannot store approved studies", extra={"object": namespace, "error": str(e)})
            return Register(problem=str(e))
        return before if before and before.version == raw["metadata"]["resourceVersion"] else read_register(raw)


def _summarize(register: Register) -> object:
    """Return what concerns all jobs. A count concerns only the job itself, which asks for its next reconcile."""
    return [(each.id, each.until, each.withdrawal) for each in register.approvals]


def _manifest(namespace: str, register: Register, **stored: str) -> Manifest:
    manifest = register.to_patch()
    manifest["metadata"] |= {
        "name": NAME,
        "namespace": namespace,
        "labels": {names.MANAGED_BY: names.MANAGER},
        **stored,
    }
    return {"apiVersion": names.CONFIG_MAP.api_version, "kind": names.CONFIG_MAP.name, **manifest}
