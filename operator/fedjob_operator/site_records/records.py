"""The records of all sites of this operator, and the hooks by which they take part in the reconcile of a SiteJob.

Two rules decide when a record is written:

1. Record before start. A script starts only once its decision is in the history and its start is in the audit log, which
   `before_acting` ensures. Its charge and its place in a study are stored by an earlier plan, which starts nothing.
2. No record delays a stop. `before_acting` waits for a write only if the plan starts a script. All other writes are
   queued, or follow the plan's deletions in `after_acting`.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping
from dataclasses import replace
from datetime import datetime
from typing import Any

from prometheus_client.core import Metric

from ..controllers.audit import sightings
from ..controllers.sitejob.decide import desired_state
from ..engine.controller import Controller
from ..kube.cache import Store
from ..kube.cluster import Cluster
from ..resources.keys import Key
from ..resources.ledger import Ledger
from ..resources.observed import ObservedSite, Raw
from ..resources.plan import Manifest, Plan
from ..resources.trust import Trust
from ..settings import Settings
from ..telemetry.sites import audit_logs, privacy_budgets
from .audit import AuditLogs
from .histories import Histories
from .ledgers import Ledgers
from .snapshots import Snapshots
from .studies import Studies
from .volumes import Volumes


class SiteRecords:
    """The ledgers, studies, histories, audit logs, snapshots and volumes of this operator's sites."""

    def __init__(
        self,
        cluster: Cluster,
        audit_cluster: Cluster,
        store: Store,
        settings: Settings,
        reconcile: Callable[[Key], None],
    ) -> None:
        """Create the records, which read and write nothing until their tasks or hooks run.

        audit_cluster: A client whose requests may hang without delaying any other.
        reconcile: Queues a SiteJob.
        """
        self._store = store
        self._reconcile = reconcile
        self._ledgers = Ledgers(cluster, store, reconcile)
        self._studies = Studies(cluster, store, reconcile)
        self._histories = Histories(cluster, store)
        self._snapshots = Snapshots(cluster, store, settings, self._studies.cached, reconcile)
        self._volumes = Volumes(cluster, store, self._snapshots.list_claims)
        registers = self._ledgers.cached, self._studies.cached, self._snapshots.cached
        self._audit = AuditLogs(audit_cluster, store, settings, *registers, reconcile)

    def controller(self) -> Controller[ObservedSite]:
        """Return the controller of SiteJobs, which keeps these records."""
        return Controller(
            observe=self._observe,
            decide=self._decide,
            gone=self._forget,
            complete=self._complete,
            # The store may still have a deleted SiteJob whose Job is gone. The audit log would call that run replaced.
            must_confirm=sightings.has_lost_its_job,
            before_acting=self._before_acting,
            after_acting=self._after_acting,
        )

    # ------------------------------------------------------------------------------------------ for the replica

    @property
    def ledgers(self) -> Mapping[str, Ledger]:
        """A live view of the ledgers as last read, by namespace."""
        return self._ledgers.cached

    def tasks(self) -> tuple[Coroutine[Any, Any, None], ...]:
        """Return the leader's tasks, which run until cancelled. Start them once the store is complete."""
        return (
            self._audit.run(),
            self._ledgers.follow(),
            self._studies.follow(),
            self._histories.follow_studies(self._studies.cached),
            self._snapshots.sweep_for_ever(),
            self._volumes.sweep_for_ever(),
        )

    async def flush(self) -> None:
        """Give the audit logs a moment to store what is queued, before the operator exits."""
        await self._audit.flush()

    def record_policy(self, namespace: str) -> None:
        """Queue a site's policy for its audit log, if it has changed."""
        self._audit.look(namespace)

    def add_to_statuses(
        self, others: Iterable[tuple[Raw, Manifest | None]], now: datetime
    ) -> Iterator[tuple[Raw, Manifest | None]]:
        """Yield objects and their new statuses, those of policies with the condition Audited."""
        return self._audit.statuses(others, now)

    def series(self, _now: datetime) -> Iterator[Metric]:
        """Yield the metrics of the audit logs and the privacy budgets."""
        yield from audit_logs(self._audit.health())
        yield from privacy_budgets(self._ledgers.list_spending())

    # ---------------------------------------------------------------------------------------------------- hooks

    def _observe(self, key: Key) -> ObservedSite | None:
        seen = self._store.site_job(key)
        if seen is None:
            return None
        ledger = self._ledgers.cached.get(key.namespace)
        studies = self._studies.cached.get(key.namespace)
        return self._snapshots.add_cached(replace(seen, ledger=ledger, studies=studies))

    async def _complete(self, seen: ObservedSite) -> ObservedSite:
        return await self._snapshots.complete(await self._studies.complete(seen))

    def _decide(self, seen: ObservedSite, now: datetime, settings: Settings, trust: Trust) -> Plan:
        # The log may have failed since `_observe`, and a status must not quote a script without a record.
        is_audited = self._audit.can_record(seen.raw["metadata"]["namespace"])
        return desired_state(replace(seen, is_audited=is_audited), now, settings, trust)

    async def _before_acting(self, key: Key, seen: ObservedSite, plan: Plan) -> tuple[Plan, str]:
        """Return a plan without a run that lacks its claims or its records, and why if that may last."""
        obstacle = await self._volumes.provide(plan.claims)
        if plan.create and not obstacle:
            obstacle = await self._histories.keep(key, seen, plan)
        if obstacle:
            plan = replace(plan, create=(), helpers=())
        plan, audit_obstacle = self._audit.record(key, seen, plan)
        return plan, obstacle or audit_obstacle

    async def _after_acting(self, key: Key, seen: ObservedSite, plan: Plan) -> None:
        """Store a plan's charge, its place in a study, its snapshot, and its decision if it has started nothing."""
        if plan.charge is not None:
            await self._ledgers.charge(seen, plan.charge)
        if plan.studies is not None:
            await self._studies.write(key.namespace, plan.studies)
            self._reconcile(key)
        if plan.snapshots is not None:
            await self._snapshots.write(key.namespace, plan.snapshots)
            self._audit.look(key.namespace)
        await self._histories.keep(key, seen, plan)

    async def _forget(self, key: Key) -> None:
        self._audit.gone(key)
        self._histories.gone(key)
