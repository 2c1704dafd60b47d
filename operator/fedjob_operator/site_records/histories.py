"""The writer of the sites' histories of decisions. No script starts before the record of its assignment is stored."""

from __future__ import annotations

import asyncio
import logging
from dataclasses import dataclass, field
from datetime import UTC, datetime

from fedjob.trust.approvals.history import Record
from fedjob.trust.approvals.stored import StoredJob

from .. import names
from ..controllers.audit import history
from ..kube.cache import Store
from ..kube.cluster import ApiError, Cluster
from ..resources.keys import Key
from ..resources.observed import ObservedSite, condition
from ..resources.plan import Plan

log = logging.getLogger(__name__)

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
            obstacle = await self._write(key, record, job, seen, history.list_sizes(stored))
        if not obstacle:
            self._settled[key] = version
        return obstacle

    async def _write(self, key: Key, record: Record, job: StoredJob, seen: ObservedSite, sizes: list[int]) -> str:
        if not history.has_room(record, sizes):
            return "" if record.decision == "Refused" else _FULL
        try:
            async with asyncio.timeout(_WRITE_SECONDS):
                written = await self.cluster.create(history.manifest(record, job, seen.policy))
        except TimeoutError:
            raise ApiError(0, "Timeout", "the record of a decision is not stored", "POST configmaps") from None
        except ApiError as e:
            if e.conflict:  # written by an earlier reconcile; the next record's name depends on it
                if found := await self.cluster.find(names.CONFIG_MAP, key.namespace, record.name):
                    self.store.see(names.CONFIG_MAP.name, found)
                return ""
            if not e.refused:
                raise
            log.warning("cannot store a decision in the site's history", extra={"key": str(key), "error": str(e)})
            return f"the site cannot store the job in its history: {e}"
        self.store.wrote(names.CONFIG_MAP.name, written)
        return ""
