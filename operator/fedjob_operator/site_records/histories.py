"""The writer of the sites' histories of decisions. No script starts before the record of its assignment is stored."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime

from fedjob.trust.approvals.history import Record, describe_study
from fedjob.trust.approvals.register import Register
from fedjob.trust.approvals.stored import StoredJob

from .. import names
from ..controllers.audit import history
from ..kube.cache import POLICY_NAME, Store
from ..kube.cluster import ApiError, Cluster
from ..resources.keys import Key
from ..resources.observed import ObservedSite, condition
from ..resources.plan import Manifest, Plan

log = logging.getLogger(__name__)

_LOOK_SECONDS = 2.0
_RETRY_SECONDS = 30.0
_WRITE_SECONDS = 5.0  # a denial of the same job waits for the write
_FULL = "the site's history of decisions is full; its administrator makes room with `approvals --archive DIR`"


@dataclass
class Histories:
    """The histories of all sites of this operator."""

    cluster: Cluster
    store: Store
    _settled: dict[Key, object] = field(default_factory=dict)  # spares the digest of an unchanged assignment

    def gone(self, key: Key) -> None:
        """Note that a SiteJob was deleted."""
        self._settled.pop(key, None)

    async def keep(self, key: Key, seen: ObservedSite, plan: Plan) -> str:
        """Store the decision in a plan for a SiteJob. Return why its script may not start, else "". Raises ApiError."""
        job = StoredJob({**seen.raw, "status": plan.status or seen.raw.get("status")})
        metadata = job.raw["metadata"]
        version = metadata["uid"], metadata["generation"], job.is_judged, condition(job.raw, "Accepted")
        if self._settled.get(key) == version:
            return ""
        stored = self.store.digests(names.CONFIG_MAP.name, key.namespace)
        record = history.find_decision(job, seen, datetime.now(UTC), stored)
        obstacle = ""
        if record is not None and record.name not in stored:
            obstacle = await self._keep_decision(record, job, seen, history.list_sizes(stored))
        if not obstacle:
            self._settled[key] = version
        return obstacle

    async def follow_studies(self, registers: Mapping[str, Register]) -> None:
        """Store each approval and each end of a study, until cancelled. registers: a live view, by namespace."""
        while True:
            namespaces = set(self.store.namespaces_of(names.SITE_POLICY.name)) - set(self.store.forbidden)
            results = [await self._keep_studies(each, registers[each]) for each in namespaces if each in registers]
            await asyncio.sleep(_LOOK_SECONDS if all(results) else _RETRY_SECONDS)

    async def _keep_studies(self, namespace: str, register: Register) -> bool:
        """Store the missing records of a register. Return whether that has succeeded."""
        now = datetime.now(UTC)
        steps = ((approval, record) for approval in register.approvals for record in describe_study(approval, now))
        for approval, record in steps:
            if self.store.uid(names.CONFIG_MAP.name, namespace, record.name):
                continue
            policy = self.store.raw(names.SITE_POLICY.name, namespace, POLICY_NAME)
            try:
                if await self._write(history.study_manifest(namespace, record, approval, policy)):
                    return False
            except ApiError as e:
                log.warning("cannot record a study; retrying", extra={"object": namespace, "error": str(e)})
                return False
        return True

    async def _keep_decision(self, record: Record, job: StoredJob, seen: ObservedSite, sizes: list[int]) -> str:
        if not history.has_room(record, sizes):
            return "" if record.decision == "Refused" else _FULL
        return await self._write(history.manifest(record, job, seen.policy))

    async def _write(self, manifest: Manifest) -> str:
        """Store a record. Return why the cluster rejects it, else ""."""
        namespace, name = manifest["metadata"]["namespace"], manifest["metadata"]["name"]
        try:
            async with asyncio.timeout(_WRITE_SECONDS):
                written = await self.cluster.create(manifest)
        except TimeoutError:
            raise ApiError(0, "Timeout", "the record of a decision is not stored", "POST configmaps") from None
        except ApiError as e:
            if e.conflict:  # written by an earlier reconcile; the next record's name depends on it
                if found := await self.cluster.find(names.CONFIG_MAP, namespace, name):
                    self.store.see(names.CONFIG_MAP.name, found)
                return ""
            if not e.refused:
                raise
            log.warning("cannot store a decision in the site's history", extra={"object": namespace, "error": str(e)})
            return f"the site cannot store the job in its history: {e}"
        self.store.wrote(names.CONFIG_MAP.name, written)
        return ""
