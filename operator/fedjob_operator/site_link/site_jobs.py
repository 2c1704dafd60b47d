"""The site's SiteJobs: created, changed and deleted as its hub says, within what the site accepts."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from datetime import UTC, datetime

from fedjob.api import limits
from fedjob.base.text.sanitize import one_line

from .. import names
from ..controllers.common.conditions import TRUE
from ..kube.cache import POLICY_NAME, Store
from ..kube.cluster import ApiError, Cluster
from ..rate import Rate
from ..resources import link
from ..resources.keys import Key
from ..resources.observed import Raw, condition, is_denied
from ..resources.plan import Delete, Manifest
from ..settings import Settings
from . import assignments, reports
from .inventory import Inventory, Item
from .registration import Registration

log = logging.getLogger(__name__)

_WAIT_SECONDS = 20.0  # how long the hub may hold a request without news; below the idle timeouts of most proxies
_LEAST_WAIT_SECONDS = 0.5
_AGAIN_SECONDS = 30.0  # after there was no room for an assignment, or the API server has refused it
_RETRY_SECONDS = 2.0  # after the API server has failed
_PAUSE_SECONDS = 0.1  # between two replies, should the hub repeat itself
_MOST_REFUSED = link.MOST_JOBS - limits.ASSIGNMENTS.value


@dataclass
class SiteJobs:
    """The SiteJobs of a site. reconcile: queues one."""

    cluster: Cluster
    store: Store
    settings: Settings
    reconcile: Callable[[Key], None]
    _refused: dict[str, tuple[link.Held, float]] = field(default_factory=dict)  # by job, and until when
    _reported: dict[str, str] = field(default_factory=dict)  # by job: digest of the status that the hub has
    _unknown: dict[str, float] = field(default_factory=dict)  # jobs that the hub does not know, and since when
    _writes: Rate = field(default_factory=lambda: Rate(limits.ASSIGNMENT_WRITES.value, limits.ASSIGNMENTS.value))
    paused: tuple[str, ...] = ()  # jobs that the hub is restoring
    inventory: Inventory = field(init=False)

    def __post_init__(self) -> None:
        self.inventory = Inventory(self.store)

    def report(self) -> reports.Report:
        """Return what to tell the hub about each job."""
        now = _now()
        self._refused = {job: found for job, found in self._refused.items() if now < found[1]}
        found = {item.held.job: item.held for item in self.inventory.items()}
        found |= {job: told for job, (told, _) in self._refused.items()}
        self._reported = {job: digest for job, digest in self._reported.items() if job in found}
        return reports.report(found.values(), self._reported)

    def reported(self, report: reports.Report, again: Iterable[str]) -> None:
        """Note that the hub has a report, except for the jobs in `again`."""
        self._reported |= report.sent
        for job in again:
            self._reported.pop(job, None)

    def unknown(self) -> tuple[str, ...]:
        """Return the jobs that the hub has said not to know."""
        return tuple(sorted(self._unknown))

    def wait_seconds(self) -> float:
        """Return how long the hub may hold a request: at most until something is due here."""
        due = [since + self.settings.unknown_job_seconds for since in self._unknown.values()]
        left = min((*due, *(until for _, until in self._refused.values())), default=_now() + _WAIT_SECONDS) - _now()
        return min(max(left, _LEAST_WAIT_SECONDS), _WAIT_SECONDS)

    def disconnected(self) -> None:
        """Note that the hub cannot be asked. The grace time of unknown jobs restarts."""
        self._unknown.clear()
        self._reported.clear()

    async def follow(self, reply: link.Synced, known: Registration) -> None:
        """Make the changes of a reply: deletions first, which may free a quota. One that fails stops no other."""
        now = _now()
        self._unknown = {job: self._unknown.get(job, now) for job in reply.unknown}
        lost = {job for job, since in self._unknown.items() if now - since >= self.settings.unknown_job_seconds}
        gone = {*reply.remove, *lost}
        for job in gone:
            self._refused.pop(job, None)
        await self._delete(lambda item: item.held.job in gone)
        await self._pause(reply.paused)
        for given in {assignments.job_uid(given): given for given in reply.assign}.values():
            try:
                await self._assign(given, known)
            except ApiError as e:
                self._postpone(given, e)
            await asyncio.sleep(0)
        await self._adopt()
        await asyncio.sleep(_PAUSE_SECONDS)

    async def leave_others(self, site: str, trust_domain: str) -> None:
        """Delete the SiteJobs of a former identity, which can get no more certificates, and forget its refusals."""
        self._refused.clear()  # the new join code may have the port that was refused
        await self._delete(lambda item: item.identity != (site, trust_domain))

    async def stop(self) -> None:
        """Delete the SiteJobs of a revoked site that may still have pods. Finished ones stay, with their logs."""
        await self._delete(lambda item: condition(self.inventory.raw(item) or {}, "Finished")[0] != TRUE)

    async def _pause(self, jobs: tuple[str, ...]) -> None:
        """Stop the pods of jobs that the hub is restoring. Their SiteJobs stay, with their approvals and folders."""
        self.paused, wanted = jobs, set(jobs)
        for item in self.inventory.items():
            raw = self.inventory.raw(item) if item.held.job in wanted else None
            if raw is None or raw["spec"].get("suspend"):
                continue
            facts = {"object": item.name, "peer": "hub"}
            try:
                await self._apply(assignments.changed(raw, suspend=True))
                log.info("suspended a SiteJob whose job the hub is restoring", extra=facts)
            except ApiError as e:
                log.warning("cannot suspend a SiteJob; retrying", extra={**facts, "error": str(e)})

    async def _assign(self, given: link.Assignment, known: Registration) -> None:
        uid, items = assignments.job_uid(given), self.inventory.items()
        before = next((self.inventory.raw(item) for item in items if item.held.job == uid), None)
        try:
            manifest = assignments.site_job(
                given, known.site, known.trust_domain, known.address, self.settings.namespace
            )
            name = manifest["metadata"]["name"]
            if before is not None and before["metadata"]["name"] != name:
                raise assignments.Unacceptable("spec.job.name: the site has this job under another name")
        except assignments.Unacceptable as e:
            if before is not None and given.spec.get("suspend") and not before["spec"].get("suspend"):
                await self._apply(assignments.changed(before, suspend=True))
            self._refuse(given, before, str(e), float("inf"))
            return
        if why := assignments.excess(manifest, [item.size_bytes for item in items if item.name != name]):
            self._refuse(given, before, why, _now() + _AGAIN_SECONDS)
            return
        try:
            await self._apply(assignments.keep_accepted(assignments.keep_forgiven(manifest, before), before))
        except ApiError as e:
            if not e.refused and e.status != 413:
                raise
            self._refuse(given, before, f"the site's API server rejects it: {e.message}", _now() + _AGAIN_SECONDS)
            return
        self._refused.pop(manifest["spec"]["job"]["uid"], None)

    def _refuse(self, given: link.Assignment, before: Raw | None, why: str, until: float) -> None:
        log.warning("refused an assignment", extra={"object": given.name, "peer": "hub", "why": one_line(why, 1024)})
        self._remember(assignments.refused(given, before, why, datetime.now(UTC)), until)

    def _postpone(self, given: link.Assignment, error: ApiError) -> None:
        """Report an assignment as held for a moment, so that the hub sends the next ones in its place."""
        facts = {"object": given.name, "peer": "hub", "error": one_line(str(error), 1024)}
        log.warning("cannot store an assignment; retrying in %.0f s", _RETRY_SECONDS, extra=facts)
        uid = assignments.job_uid(given)
        self._remember(link.Held(job=uid, digest=given.digest) if uid else None, _now() + _RETRY_SECONDS)

    def _remember(self, told: link.Held | None, until: float) -> None:
        if told is not None and (told.job in self._refused or len(self._refused) < _MOST_REFUSED):
            self._refused[told.job] = told, until

    def _policy(self) -> Raw | None:
        return self.store.raw(names.SITE_POLICY.name, self.settings.namespace, POLICY_NAME)

    async def _adopt(self) -> None:
        """Let the policy own the SiteJobs that are older than it."""
        for item in self.inventory.items() if self._policy() else ():
            if not item.owned and (raw := self.inventory.raw(item)) is not None:
                await self._apply(assignments.changed(raw))

    async def _apply(self, manifest: Manifest) -> None:
        await self._writes.wait()
        if policy := self._policy():
            manifest = assignments.owned(manifest, policy)
        for key in self.store.wrote(names.SITE_JOB.name, await self.cluster.apply(manifest)):
            self.reconcile(key)

    async def _delete(self, which: Callable[[Item], bool]) -> None:
        """Delete SiteJobs. Their pods go with them. A denied one stays, as the hub may assign its job again."""
        await self.inventory.refresh()
        for item in filter(which, self.inventory.items()):
            await asyncio.sleep(0)
            if (raw := self.inventory.raw(item)) is not None:
                await self._remove(raw, keep=is_denied(raw))
        await self.inventory.refresh()
        for number, raw in enumerate(self.inventory.withdrawn()):
            if number >= limits.KEPT_DENIALS.value or not is_denied(raw):
                await self._remove(raw, keep=False)

    async def _remove(self, raw: Raw, *, keep: bool) -> None:
        namespace, name, uid = (raw["metadata"][key] for key in ("namespace", "name", "uid"))
        facts = {"object": name, "peer": "hub"}
        try:
            if keep:
                await self._apply(assignments.withdrawn(raw))
            else:
                await self.cluster.delete(Delete(names.SITE_JOB.name, namespace, name, uid))
                self.store.gone(names.SITE_JOB.name, raw)
        except ApiError as e:
            log.warning("cannot delete a SiteJob; retrying", extra={**facts, "error": str(e)})
            return
        log.info("%s SiteJob that the hub no longer assigns", "kept a denied" if keep else "deleted a", extra=facts)


def _now() -> float:
    return asyncio.get_running_loop().time()
