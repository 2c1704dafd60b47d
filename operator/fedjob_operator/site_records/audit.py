"""The sites' audit logs, as reconciles use them.

Reconciles and the watch of policies queue sightings, and never wait for a write. Only the start of a run, and a
status that quotes a script, are held until their entry is stored; the SiteJob is then reconciled again. Each namespace has
a writer and an archiver of its own, so a log that is slow or unwritable delays no other site.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from datetime import datetime
from functools import partial

from fedjob.api.limits import AUDIT_BACKLOG
from fedjob.trust.approvals.register import Register

from .. import names
from ..controllers.audit import segments, sightings, status
from ..controllers.audit.recorded import key_of
from ..controllers.audit.sightings import DeletionSighting, LedgerSighting, SnapshotSighting, StudySighting
from ..kube.cache import POLICY_NAME, Store
from ..kube.cluster import Cluster
from ..kube.lease import LeadershipLost
from ..resources.audit_health import AuditHealth
from ..resources.keys import Key
from ..resources.ledger import Ledger
from ..resources.observed import ObservedSite, Raw
from ..resources.plan import Manifest, Plan
from ..resources.snapshots import SnapshotRegister
from ..settings import SITE, Settings
from .audit_archiver import Archiver
from .audit_writer import SLOW_SECONDS, Writer

log = logging.getLogger(__name__)

_LOOK_SECONDS = 5.0
_FLUSH_SECONDS = 2.0
_UNKNOWN = "?"  # equals no version of a policy


class AuditLogs:
    """The logs of all sites of this operator. reconcile: queues a SiteJob. Use it only once the store is complete.

    cluster: a client without a bound on its connections, of which a slow log holds one.
    ledgers, studies, taken: live views by namespace, whose changes the logs record.
    """

    def __init__(
        self,
        cluster: Cluster,
        store: Store,
        settings: Settings,
        ledgers: Mapping[str, Ledger],
        studies: Mapping[str, Register],
        taken: Mapping[str, SnapshotRegister],
        reconcile: Callable[[Key], None],
    ) -> None:
        self._store = store
        self._create_log = partial(_SiteLog, cluster, store, settings, ledgers, studies, taken, reconcile)
        self._logs: dict[str, _SiteLog] = {}
        self._new: asyncio.Queue[_SiteLog] = asyncio.Queue()

    async def run(self) -> None:
        """Store and archive all logs, until cancelled. Raises LeadershipLost."""
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._look_for_ever())
                while True:
                    site = await self._new.get()
                    tasks.create_task(site.writer.run())
                    tasks.create_task(site.archiver.run())
        except* LeadershipLost as lost:
            raise lost.exceptions[0] from None

    async def flush(self) -> None:
        """Give the writers that work a moment to store what is queued, before the operator exits."""
        working = [site.writer for site in self._logs.values() if site.writer.error is None]
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_FLUSH_SECONDS):
                await asyncio.gather(*(writer.flush() for writer in working))

    def look(self, namespace: str) -> None:
        """Queue the policy, the ledger and the studies of a namespace if they have changed."""
        self._log(namespace).look()

    def gone(self, key: Key) -> None:
        """Note that a SiteJob was deleted."""
        if key.namespace in self._logs:
            self._logs[key.namespace].gone(key.name)

    def can_record(self, namespace: str) -> bool:
        """Return whether the log of a namespace takes new entries."""
        return self._log(namespace).can_record

    def record(self, key: Key, seen: ObservedSite, plan: Plan) -> tuple[Plan, str]:
        """Record a plan for a SiteJob. Return it, without a start that is not stored, and why if that may last."""
        if self._store.uid(names.SITE_JOB.name, key.namespace, key.name) != seen.raw["metadata"]["uid"]:
            return replace(plan, create=(), helpers=()), ""  # deleted since the snapshot
        return self._log(key.namespace).record(key.name, seen, plan)

    def statuses(
        self, others: Iterable[tuple[Raw, Manifest | None]], now: datetime
    ) -> Iterator[tuple[Raw, Manifest | None]]:
        """Yield objects and their new statuses, those of policies with the condition Audited."""
        for raw, new in others:
            if raw["kind"] != names.SITE_POLICY.name:
                yield raw, new
                continue
            audited = status.state(raw, self._log(raw["metadata"]["namespace"]).health)
            yield raw, status.with_condition(raw, new, audited, now)

    def health(self) -> dict[str, AuditHealth]:
        """Return the state of each log that exists or is wanted, by namespace."""
        found = {space: site.health for space, site in self._logs.items() if space not in self._store.forbidden}
        return {namespace: health for namespace, health in found.items() if health.segments or health.not_stored}

    def _log(self, namespace: str) -> _SiteLog:
        if namespace not in self._logs:
            site = self._create_log(namespace)
            self._logs[namespace] = site
            self._new.put_nowait(site)
        return self._logs[namespace]

    async def _look_for_ever(self) -> None:
        """Find the changes that no watch event has told: before this leader's time, or by a relist."""
        while True:
            kinds = names.SITE_POLICY.name, names.CONFIG_MAP.name
            for namespace in {*self._logs, *(space for kind in kinds for space in self._store.namespaces_of(kind))}:
                try:
                    self._log(namespace).look_closely()
                except Exception:  # a bug that one site triggers must not stop the others
                    log.exception("unexpected error in the audit log", extra={"namespace": namespace})
            await asyncio.sleep(_LOOK_SECONDS)


@dataclass
class _Job:
    """A SiteJob of which a sighting was queued.

    signature, serial: of its last sighting. first_run: the name of the Job of its first run, while that is held.
    """

    uid: str
    signature: object = None
    serial: int = 0
    first_run: str = ""


class _SiteLog:
    """The log of a namespace: what has been queued for its writer, and which SiteJobs wait for that."""

    def __init__(
        self,
        cluster: Cluster,
        store: Store,
        settings: Settings,
        ledgers: Mapping[str, Ledger],
        studies: Mapping[str, Register],
        taken: Mapping[str, SnapshotRegister],
        reconcile: Callable[[Key], None],
        namespace: str,
    ) -> None:
        self._store = store
        self._ledgers = ledgers
        self._studies = studies
        self._snapshots = taken
        self._reconcile = reconcile
        self._namespace = namespace
        marks = store.digests(names.CONFIG_MAP.name, namespace)
        numbers = set(map(segments.number_of, marks)) - {0}
        self.writer = Writer(cluster, store, namespace, numbers, self)
        self.archiver = Archiver(cluster, store, settings, namespace, self.writer)
        self._policy = marks[segments.name_of(max(numbers))] if numbers else ""  # the version that was queued last
        self._policy_seen = 0  # its resourceVersion
        self._ledger_seen = ""  # the hash of its last entry
        self._studies_seen = ""  # the version of their register
        self._snapshots_seen: int | None = None  # likewise
        self._jobs: dict[str, _Job] = {}
        self._held: dict[int, str] = {}  # names of SiteJobs whose start waits, by the serial of their sighting
        self._skipped: set[str] = set()  # names of SiteJobs whose sighting found no room
        self._may_miss_deletions = False

    @property
    def health(self) -> AuditHealth:
        """The state of the log."""
        writer = self.writer
        return AuditHealth(len(writer.numbers), writer.trouble, self.archiver.trouble)

    @property
    def can_record(self) -> bool:
        """Whether the log takes new entries."""
        return not (self.writer.trouble or self.writer.full)

    def look(self) -> None:
        """Queue the policy, the ledger, the studies and the snapshots if they have changed."""
        if self._namespace in self._store.forbidden or not self._has_room:  # an unreadable policy is not deleted
            return
        place = names.SITE_POLICY.name, self._namespace, POLICY_NAME
        version = self._store.version(*place)
        if version != self._policy_seen:
            policy = sightings.of_policy(self._store.raw(*place))
            if policy.version != self._policy:
                self.writer.add(policy)
            self._policy, self._policy_seen = policy.version, version
        ledger = self._ledgers.get(self._namespace)
        entries = ledger.entries if ledger is not None and not ledger.problem else ()
        if entries and entries[-1].hash != self._ledger_seen:
            self.writer.add(LedgerSighting(entries))
            self._ledger_seen = entries[-1].hash
        studies = self._studies.get(self._namespace)
        if studies is not None and studies.approvals and studies.version != self._studies_seen:
            self.writer.add(StudySighting(studies.approvals))
            self._studies_seen = studies.version
        taken = self._snapshots.get(self._namespace)
        if taken is not None and taken.snapshots and taken.revision != self._snapshots_seen:
            self.writer.add(SnapshotSighting(taken.snapshots))
            self._snapshots_seen = taken.revision

    def look_closely(self) -> None:
        """Look, and also queue the deletions of SiteJobs that only an earlier leader has recorded."""
        self.look()
        if self._may_miss_deletions and self._has_room:
            self._may_miss_deletions = False
            self.writer.look_for_deletions()

    def gone(self, name: str) -> None:
        """Note that a SiteJob was deleted."""
        self._skipped.discard(name)
        if job := self._jobs.pop(name, None):
            self.writer.add(DeletionSighting(key_of(job.uid)))  # beyond the backlog: one for each queued SiteJob
        else:
            self._may_miss_deletions = True

    def record(self, name: str, seen: ObservedSite, plan: Plan) -> tuple[Plan, str]:
        """Queue the sighting of a plan if it is new. Return the plan to execute now, and why its start is held."""
        self.look()
        job = self._sight(name, seen, plan)
        is_stored = name not in self._skipped and self.writer.has(job.serial)
        if self.can_record and not is_stored and sightings.may_quote_script(seen, plan):
            self._held[job.serial] = name
            return Plan(again=SLOW_SECONDS), ""
        if not plan.create:
            return plan, ""
        if is_stored and self.writer.open_run(job.uid):
            return _release(job, plan), ""
        self._hold(name, job, plan)
        may_last = not self.can_record
        return replace(plan, create=(), again=SLOW_SECONDS), sightings.UNRECORDED if may_last else ""

    # --------------------------------------------------------------------------------------- for the writer

    @property
    def is_abandoned(self) -> bool:
        """Whether the namespace has neither a policy nor a SiteJob."""
        return not (self._policy or self._jobs)

    def on_stored(self, serials: Iterable[int]) -> None:
        """Reconcile the SiteJobs that have waited for these sightings, or for room."""
        for serial in serials:
            if name := self._held.pop(serial, ""):
                self._reconcile_site_job(name)
        room = max(AUDIT_BACKLOG.value - self.writer.backlog, 0)
        for _ in range(min(room, len(self._skipped))):
            self._reconcile_site_job(self._skipped.pop())

    def on_gap(self) -> None:
        """Queue the present state again."""
        self._policy, self._policy_seen, self._ledger_seen = _UNKNOWN, 0, ""
        self._studies_seen = ""
        self._snapshots_seen = None
        self.look()
        for name, job in self._jobs.items():
            job.signature = None
            self._reconcile_site_job(name)

    # ------------------------------------------------------------------------------------------------ within

    @property
    def _has_room(self) -> bool:
        return self.writer.backlog < AUDIT_BACKLOG.value

    def _sight(self, name: str, seen: ObservedSite, plan: Plan) -> _Job:
        """Queue a sighting of a SiteJob unless its last one is the same, or note that there is no room for it."""
        uid = seen.raw["metadata"]["uid"]
        if name not in self._jobs or self._jobs[name].uid != uid:
            self.gone(name)  # an earlier SiteJob may have had this name
        job = self._jobs.get(name) or _Job(uid)
        signature = sightings.signature(seen, plan)
        self._skipped.discard(name)
        if signature == job.signature:
            return job
        if not self._has_room:
            self._skipped.add(name)
            return job
        job.signature, job.serial = signature, self.writer.add(sightings.of_job(seen, plan))
        self._jobs[name] = job
        return job

    def _hold(self, name: str, job: _Job, plan: Plan) -> None:
        (create,) = plan.create
        if create.require_no_live_pods is None:
            job.first_run = create.manifest["metadata"]["name"]
        if not self.writer.has(job.serial):
            self._held[job.serial] = name
        elif not self.writer.full:  # the sighting has found no room, or the log has lost its record
            job.signature = None

    def _reconcile_site_job(self, name: str) -> None:
        self._reconcile(Key(SITE, self._namespace, name))


def _release(job: _Job, plan: Plan) -> Plan:
    """Return a plan whose start is stored. A first run that was held has had no pod, which spares a list of pods."""
    (create,) = plan.create
    is_first = create.manifest["metadata"]["name"] == job.first_run
    job.first_run = ""
    return replace(plan, create=(create.the_first(),)) if is_first else plan
