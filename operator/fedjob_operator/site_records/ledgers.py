"""The reader and writer of the sites' ledgers.

Decisions use the cached ledger, which may be stale. A charge is written by compare-and-swap over the version that
it was decided for, so two jobs, or two leaders, cannot both spend the rest of a budget.
"""

from __future__ import annotations

import asyncio
import logging
from collections import defaultdict
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from datetime import UTC, datetime

from fedjob.api.v1alpha1.budget import PrivacyBudget
from fedjob.trust.policy.budgets import Quote, rounded_up

from .. import names
from ..controllers.sitepolicy.budgets import spending
from ..kube.cache import POLICY_NAME, Store
from ..kube.cluster import ApiError, Cluster
from ..resources import ledger
from ..resources.keys import Key
from ..resources.ledger import Ledger
from ..resources.observed import ObservedSite, Raw
from ..resources.plan import Manifest

log = logging.getLogger(__name__)

_LOOK_SECONDS = 5.0  # the operator may not watch ConfigMaps


@dataclass
class Ledgers:
    """The ledgers of the namespaces whose policy has budgets. reconcile: queues a SiteJob."""

    cluster: Cluster
    store: Store
    reconcile: Callable[[Key], None]
    cached: dict[str, Ledger] = field(default_factory=dict)  # as last read, by namespace
    # A slow read must not replace the ledger that a later charge has stored.
    _locks: defaultdict[str, asyncio.Lock] = field(default_factory=lambda: defaultdict(asyncio.Lock))

    async def follow(self) -> None:
        """Read the ledgers periodically, until cancelled."""
        while True:
            for namespace in {*self.cached, *self.store.namespaces_of(names.SITE_POLICY.name)}:
                await self._refresh(namespace)
            await asyncio.sleep(_LOOK_SECONDS)

    async def charge(self, seen: ObservedSite, quote: Quote) -> None:
        """Store a charge, unless the SiteJob, the policy or the ledger has changed since `seen`. Raises ApiError."""
        assert seen.ledger is not None
        assert seen.policy is not None
        namespace = seen.raw["metadata"]["namespace"]
        if await self._is_current(seen.site_job) and await self._is_current(seen.policy):
            amounts = {"cost": rounded_up(quote.cost, 4), "total": rounded_up(quote.total, 4)}
            facts = quote.charge.model_dump() | amounts
            await self._write(ledger.extended(namespace, seen.ledger, datetime.now(UTC), ledger.CHARGE, facts))
        await self._refresh(namespace)

    def list_spending(self) -> Iterator[tuple[str, PrivacyBudget, float]]:
        """Yield the namespace of each privacy budget, the budget, and the ε that is spent of it."""
        for namespace, found in self.cached.items():
            if policy := self.store.raw(names.SITE_POLICY.name, namespace, POLICY_NAME):
                yield from ((namespace, *each) for each in spending(policy, found))

    async def _is_current(self, raw: Raw) -> bool:
        """Ask the API server whether an object still has this spec, as a charge cannot be undone."""
        kind, before = raw["kind"], raw["metadata"]
        now = await self.cluster.find(names.KINDS[kind], before["namespace"], before["name"])
        for key in self.store.gone(kind, raw) if now is None else self.store.see(kind, now):
            self.reconcile(key)
        if now is None or "deletionTimestamp" in now["metadata"]:
            return False
        return all(now["metadata"][part] == before[part] for part in ("uid", "generation"))

    async def _write(self, manifest: Manifest) -> None:
        try:
            await (self.cluster.apply if "uid" in manifest["metadata"] else self.cluster.create)(manifest)
        except ApiError as e:
            if not e.conflict:
                raise

    async def _refresh(self, namespace: str) -> None:
        """Cache the present ledger, and queue the SiteJobs if it has changed."""
        async with self._locks[namespace]:
            policy = self.store.raw(names.SITE_POLICY.name, namespace, POLICY_NAME)
            before = self.cached.get(namespace)
            if policy is None or not policy["spec"].get("budgets") or namespace in self.store.forbidden:
                self.cached.pop(namespace, None)
                return
            try:
                found = await self._read(namespace, policy, before or Ledger())
            except ApiError as e:
                if before is None or before.message != str(e):
                    log.warning(
                        "cannot read or store the ledger; retrying", extra={"object": namespace, "error": str(e)}
                    )
                if not e.refused:
                    return
                found = Ledger(count=before.count if before else 0, problem=ledger.NOT_STORED, message=str(e))
            if found != before:
                self.cached[namespace] = found
                for key in self.store.site_job_keys(namespace):
                    self.reconcile(key)

    async def _read(self, namespace: str, policy: Raw, before: Ledger) -> Ledger:
        """Return a ledger once its count is stored too. Opens the first one."""
        head = await self.cluster.find(names.CONFIG_MAP, namespace, names.LEDGER_HEAD)  # first: it is written last
        count = max(ledger.known_count(head, policy), before.count)
        raw = await self.cluster.find(names.CONFIG_MAP, namespace, names.LEDGER)
        same = raw and not before.problem and raw["metadata"]["resourceVersion"] == before.stored.get("resourceVersion")
        found = before if same and count == before.count else ledger.read(raw, count)
        if ledger.needs_opening(found, policy):
            facts = {"reason": "LossAccepted" if found.problem else "Created"}
            await self._write(ledger.extended(namespace, found, datetime.now(UTC), ledger.OPEN, facts))
            found = ledger.read(await self.cluster.find(names.CONFIG_MAP, namespace, names.LEDGER), max(count, 1))
        if found.count > ledger.count_in(head):
            await self.cluster.apply(ledger.head_manifest(namespace, found))
        return found
