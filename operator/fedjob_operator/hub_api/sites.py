"""Routes for the operators of sites in other clusters: assignments, reports, and the certificates of their jobs.

Only the leader serves them, because only its store is complete: an assignment that it lacks does not exist.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Set
from dataclasses import dataclass, field
from datetime import UTC, datetime

from aiohttp import web

from fedjob import __version__
from fedjob.api import SiteJobSpec, limits
from fedjob.api.v1alpha1.site import SentJob
from fedjob.base.text.sanitize import one_line

from .. import names
from ..controllers.common.conditions import FALSE, TRUE, State
from ..controllers.federatedsite.enrolment import Peer
from ..kube.cluster import ApiError
from ..resources import link
from ..resources.keys import Key
from ..resources.observed import Raw, SiteJob, is_of_complete_job, read_site_job
from ..resources.plan import with_status
from . import site_reports
from .answers import Refusal, answered, body, parse
from .catalogs import ReceivedPublications
from .registry import TRIES, Registered, Registry, busy, trust

log = logging.getLogger(__name__)

_SILENT_SECONDS = 30.0  # after the end of a request that could wait for changes
_AGAIN_SECONDS = 1.0  # until a site sends the statuses that had to wait
_TAKEOVERS, _TAKEOVER_SECONDS = 3, 60.0  # a restart displaces one process; two copies displace each other without end
_MOST_ASSIGNED = 8  # in one reply
_MOST_ENDED = 100  # jobs that a site keeps after their end
_MOST_JOBS = 1000


@dataclass
class SiteApi:
    """The routes. clock: monotonic seconds. reconcile: queues a job whose sites have news.

    contacts: for each site, until when its last request has waited or would have, by the clock.
    """

    registry: Registry
    clock: Callable[[], float]
    reconcile: Callable[[Key], None]
    contacts: dict[str, float] = field(default_factory=dict)
    _began: float = 0.0
    _heard: dict[str, float] = field(default_factory=dict)  # by site: when its last request arrived
    _displaced: dict[str, deque[float]] = field(default_factory=dict)  # by site: when its last processes were
    _news: defaultdict[str, asyncio.Event] = field(default_factory=lambda: defaultdict(asyncio.Event))
    _waiting: dict[str, object] = field(default_factory=dict)  # the request of each site that may wait
    _unreadable: dict[str, int] = field(default_factory=dict)  # by UID: version of a SiteJob that cannot be sent

    def __post_init__(self) -> None:
        self.publications = ReceivedPublications(self.registry)
        self.begin()

    def begin(self) -> None:
        """Count silence from now: no site could reach this replica while it was on standby."""
        self._began = self.clock()

    def routes(self) -> list[web.RouteDef]:
        """Return the routes of the application."""
        return [web.post(link.SIGN, answered(self.sign)), web.post(link.SYNC, answered(self.sync))]

    def connected(self, site: str) -> State | None:
        """Return the condition Connected of a site, None if it is as before: the hub has just started."""
        displaced = self._displaced.get(site, deque())
        if len(displaced) == _TAKEOVERS and self.clock() - displaced[0] < _TAKEOVER_SECONDS:
            return State(FALSE, link.SUPERSEDED, link.RUNS_TWICE)
        silence = self.clock() - self.contacts.get(site, self._began)
        if silence < _SILENT_SECONDS:
            return State(TRUE, "Connected") if site in self.contacts else None
        return State(FALSE, "Disconnected", "the site does not connect; see the status of its SitePolicy")

    def silent_seconds(self, site: str) -> float:
        """Return the time since a site's last request, or since `begin` if there was none."""
        return self.clock() - self._heard.get(site, self._began)

    def changed(self, site: str) -> None:
        """Wake the site's waiting request, as one of its assignments has changed."""
        if site in self._news:
            self._news[site].set()

    def wake_all(self) -> None:
        """Wake the waiting requests of all sites."""
        for news in self._news.values():
            news.set()

    def sent_namespaces(self) -> set[str]:
        """Return the namespaces of the jobs that sites may still have."""
        return {namespace for site in self.registry.store.sites() for namespace in site.sent}

    async def sign(self, request: web.Request) -> link.Message:
        """Issue a site's certificate for one of its jobs."""
        site, peer = await self.registry.caller(request)
        allowance, text = self.registry.allowances[site], await body(request, limits.SMALL_BYTES.value)
        await allowance.milliseconds.wait(0)
        with allowance.milliseconds.timed():
            asked = parse(link.Sign, text)
            assigned = any(job.job == asked.job for job in self._jobs(site))
        if assigned:
            await allowance.wait_to_sign(asked.job)
        await self.registry.admit(site, peer, asked.cluster)
        if not assigned:
            raise Refusal(403, "NotAssigned", "the hub has not assigned this job to the site")
        authority, life = self.registry.authority(), self.registry.settings.certificate_life
        now = datetime.now(UTC)
        made = await self.registry.keys.sign(authority, asked.request.encode(), asked.job, site, (), now, life)
        return link.Issued(certificate=made.decode(), trust=trust(authority))

    async def sync(self, request: web.Request) -> link.Message:
        """Take a site's reports, and reply with what it has to change, if need be once something changes."""
        site, peer = await self.registry.caller(request)
        allowance = self.registry.allowances[site]
        if allowance.syncs >= limits.OPEN_SYNCS.value:
            raise Refusal(429, "TooManyRequests", f"a site may have {limits.OPEN_SYNCS.value} open requests")
        allowance.syncs += 1
        try:
            asked, held, again = await self._receive(site, peer, request)
            found = await self._changes(site, peer, asked, held)
            catalog_digest = self.publications.get_digest(site)
            return found.model_copy(update={"again": again, "catalog_digest": catalog_digest, "version": __version__})
        finally:
            allowance.syncs -= 1

    async def _receive(
        self, site: str, peer: Peer, request: web.Request
    ) -> tuple[link.Sync, dict[str, str], tuple[str, ...]]:
        """Store the reports of a request. Return the rest of it, the digests of its jobs, and the jobs to report again."""
        allowance = self.registry.allowances[site]
        await allowance.requests.wait()
        text = await body(request, limits.SYNC_BYTES.value)
        await allowance.milliseconds.wait(0)
        with allowance.milliseconds.timed():
            asked = parse(link.Sync, text)
        await self._check_version(site, peer, asked)
        epoch = await self._connect(site, peer, asked)
        with allowance.milliseconds.timed():
            self.publications.receive(site, asked)
        again = await self._take(site, asked.held)
        if again:  # the site repeats them in its next request, for which it must not wait long
            self._waiting.pop(site, None)
            self.changed(site)
        has_more = again or asked.catalog_digest != self.publications.get_digest(site)
        wait = min(asked.wait, _AGAIN_SECONDS) if has_more else asked.wait
        rest = {"held": (), "catalog": None, "epoch": epoch, "wait": wait}
        return asked.model_copy(update=rest), {one.job: one.digest for one in asked.held}, again

    async def _changes(self, site: str, peer: Peer, asked: link.Sync, held: Mapping[str, str]) -> link.Synced:
        """Return what the site has to change. Waits for it at most as long as the site asks for."""
        self._heard[site] = self.clock()
        until = self._heard[site] + asked.wait
        self.contacts[site] = max(until, self.contacts.get(site, 0.0))
        turn = object()
        if asked.wait:
            self._waiting[site] = turn  # ends an earlier request, whose connection may be dead
            self.changed(site)
        while True:
            news = self._news[site]
            news.clear()
            found = await self._difference(site, asked, held)
            if found is not None or self.clock() >= until or self._waiting.get(site) is not turn:
                return found or link.Synced(epoch=asked.epoch, unknown=asked.unknown, paused=asked.paused)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(until - self.clock()):
                    await news.wait()
            await self.registry.allowances[site].milliseconds.wait(0)
            if ((await self.registry.admit(site, peer, asked.cluster)).connection.epoch or 0) > asked.epoch:
                raise self._displace(site)

    def _displace(self, site: str) -> Refusal:
        """Note that a live process of a site has lost its connection to another, and return its refusal."""
        self._displaced.setdefault(site, deque(maxlen=_TAKEOVERS)).append(self.clock())
        return Refusal(409, link.SUPERSEDED, "another process of this site has connected since")

    async def _check_version(self, site: str, peer: Peer, asked: link.Sync) -> None:
        """Raise Refusal if the site's release is not supported, after storing its version for the hub's users."""
        why = link.explain_unsupported_site(asked.version)
        if why is None:
            return
        there = await self.registry.admit(site, peer, asked.cluster)
        facts = {"version": one_line(asked.version, 64), "uninstalled": asked.uninstalled or None}
        connection = there.connection.model_copy(update=facts)
        if connection != there.connection:
            await self.registry.allowances[site].writes.wait()
            await self.registry.write(there, connection=connection)  # after a conflict, the next request stores it
            log.warning("rejected a site", extra={"site": site, "why": why})
        raise Refusal(403, link.UNSUPPORTED, why)

    async def _connect(self, site: str, peer: Peer, asked: link.Sync) -> int:
        """Return the epoch of a site's connection. A new connection ends the earlier ones."""
        facts = {"version": one_line(asked.version, 64), "trust_bundle": one_line(asked.bundle, 64)}
        for _ in range(TRIES):
            there = await self.registry.admit(site, peer, asked.cluster)
            connection, present = there.connection, there.connection.epoch or 0
            if 0 < asked.epoch < present:
                raise self._displace(site)
            # Never the site's own number: the largest one would leave none for the next connection.
            epoch = present if 0 < asked.epoch == present else present + 1
            new = connection.model_copy(update={**facts, "epoch": epoch, "uninstalled": asked.uninstalled or None})
            if new == connection:
                return epoch
            await self.registry.allowances[site].writes.wait()
            if await self.registry.write(there, connection=new):
                return epoch
        raise busy()

    # ----------------------------------------------------------------------------------------------- reports

    async def _take(self, site: str, held: tuple[link.Held, ...]) -> tuple[str, ...]:
        """Store what a site reports about its jobs. Return those that it must repeat. No failure affects others."""
        told = {one.job: one for one in held if one.status}
        milliseconds, until = self.registry.allowances[site].milliseconds, self.clock() + limits.STORING_SECONDS.value
        reported = (job for job in (self._jobs(site) if told else ()) if job.job in told)
        jobs = [job for job in reported if told[job.job].digest == job.digest]
        again: list[str] = []
        failed: dict[str, Exception] = {}
        for number, job in enumerate(jobs):
            if number and (milliseconds.left() < 0 or self.clock() >= until):
                again += [rest.job for rest in jobs[number:]]
                break
            try:
                again += [] if await self._write(job, told[job.job]) else [job.job]
            except (ValueError, ApiError) as e:
                failed[f"{job.namespace}/{job.name}"] = e
                again += [job.job] if isinstance(e, ApiError) and e.status not in (400, 422) else []
            await asyncio.sleep(0)
        for name, error in list(failed.items())[:1]:
            facts = {"object": name, "site": site, "error": one_line(str(error), 512), "reports": len(failed)}
            log.warning("cannot store the report of a site about a job", extra=facts)
        return tuple(again)

    async def _write(self, job: SiteJob, told: link.Held) -> bool:
        """Store a status. Return False if the site has no writes left. Raises ValueError and ApiError."""
        allowance = self.registry.allowances[job.site]
        with allowance.milliseconds.timed():
            raw = self._raw(job)
            if raw is None or read_site_job(raw).digest != job.digest:
                return True  # deleted or changed while other reports were stored
            latest = datetime.now(UTC) + self.registry.settings.certificate_life
            before, status = raw.get("status") or {}, site_reports.status(raw, told.status, latest)
        if status == before:
            return True
        if before.get("observedGeneration") == status["observedGeneration"] and not allowance.writes.take():
            return False
        written = await self.registry.cluster.apply(with_status(raw, status), status=True)
        for key in self.registry.store.wrote(raw["kind"], written):
            self.reconcile(key)
        return True

    # ------------------------------------------------------------------------------------------- assignments

    async def _difference(self, site: str, asked: link.Sync, held: Mapping[str, str]) -> link.Synced | None:
        """Return what the site has to change, None for nothing new. held: digests of its jobs, by UID."""
        with self.registry.allowances[site].milliseconds.timed():
            jobs = {job.job: job for job in self._jobs(site)}
            there = self.registry.site(site)
            changed = (job for uid, job in jobs.items() if held.get(uid) != job.digest)
            assign = tuple(self._assignments(changed))
            paused = self.registry.store.select_restorable(held.keys() - jobs.keys(), site)
        remove, unknown = await self._update_sent_jobs(there, jobs, held.keys(), paused)

        current_trust = trust(self.registry.authority())
        gateway = self.registry.settings.gateway
        has_old_trust = asked.bundle != names.digest(current_trust.bundle, 16)
        must_pause = paused != set(asked.paused)
        has_other_jobs = assign or remove or must_pause or unknown != set(asked.unknown)
        if not (has_other_jobs or has_old_trust or asked.address != gateway):
            return None
        return link.Synced(
            epoch=asked.epoch,
            assign=assign,
            remove=tuple(sorted(remove)),
            unknown=tuple(sorted(unknown)),
            paused=tuple(sorted(paused)),
            trust=current_trust if has_old_trust else None,
            address=gateway,
        )

    async def _update_sent_jobs(
        self, there: Registered, jobs: Mapping[str, SiteJob], held: Set[str], paused: Set[str]
    ) -> tuple[Set[str], Set[str]]:
        """Store which jobs a site may have. Return the UIDs that it must remove, and those that the hub never sent.

        jobs: those that the site should have, by UID. held: the UIDs of those that it has. paused: those of
        them that it keeps for a restore.
        """
        sent_jobs = there.connection.jobs or ()
        sent = {job.uid: job.namespace for job in sent_jobs}
        hidden = {job.uid for job in sent_jobs if job.uid in paused or self._is_hidden(job)}
        surplus = held - jobs.keys() - hidden - paused
        remove = surplus & sent.keys()
        unknown = surplus - sent.keys()

        # A job stays on record until the site has removed it, and while the hub cannot tell whether it exists.
        record = {uid: sent[uid] for uid in remove | hidden}
        record |= {uid: job.namespace for uid, job in jobs.items()}
        if record != sent:
            # Stored before the site gets a job, so that its removal is certain, also after a restart of the hub.
            await self._store_sent_jobs(there, record)
        return remove, unknown

    async def _store_sent_jobs(self, there: Registered, namespaces: Mapping[str, str]) -> None:
        """Write status.connection.jobs of a site. namespaces: by the job's UID. Raises Refusal if the write fails."""
        entries = tuple({"uid": uid, "namespace": namespace} for uid, namespace in sorted(namespaces.items()))
        connection = type(there.connection).model_validate({**there.connection.model_dump(), "jobs": entries})
        if not await self.registry.write(there, connection=connection):
            raise busy()

    def _is_hidden(self, job: SentJob) -> bool:
        """Whether a job may exist in a namespace whose objects the store lacks."""
        watched, store = self.registry.settings.namespaces, self.registry.store
        if job.namespace not in store.forbidden and (not watched or job.namespace in watched):
            return False
        return not store.was_deleted(job.uid, job.namespace, "")

    def _jobs(self, site: str) -> list[SiteJob]:
        """Return the SiteJobs that a site should have: those of ended jobs stay for a while, for their logs."""
        jobs = sorted(self.registry.store.remote_jobs(site), key=lambda job: job.created, reverse=True)
        # One that has ended while it waited for approval has no logs.
        ended = [job for job in jobs if job.over and job.accepted[1] != "NeedsApproval"]
        return [*_running(jobs), *ended[:_MOST_ENDED]]

    def _assignments(self, jobs: Iterable[SiteJob]) -> Iterator[link.Assignment]:
        """Yield as many assignments as a reply takes, without those that this version cannot read."""
        count = size_bytes = 0
        for job in jobs:
            version = self.registry.store.version(names.SITE_JOB.name, job.namespace, job.name)
            if self._unreadable.get(job.uid) == version or (raw := self._raw(job)) is None:
                continue
            try:
                spec = SiteJobSpec.model_validate(raw["spec"], by_name=False)
                has_ended = names.ENDED_ANNOTATION in (raw["metadata"].get("annotations") or {})
                made = link.assignment(job.name, job.digest, spec, complete=is_of_complete_job(raw), ended=has_ended)
            except ValueError as e:
                self._unreadable[job.uid] = version
                facts = {"object": f"{job.namespace}/{job.name}", "site": job.site, "error": one_line(str(e), 512)}
                log.error("cannot send an invalid SiteJob to its site", extra=facts)
                continue
            yield made
            count, size_bytes = count + 1, size_bytes + len(made.model_dump_json().encode())
            if count == _MOST_ASSIGNED or size_bytes > limits.ASSIGNED_AT_ONCE.value:
                return

    def _raw(self, job: SiteJob) -> Raw | None:
        return self.registry.store.raw(names.SITE_JOB.name, job.namespace, job.name)


def _running(jobs: list[SiteJob]) -> Iterator[SiteJob]:
    found = [job for job in jobs if not job.over]
    if len(found) > _MOST_JOBS:
        facts = {"site": found[0].site, "jobs": len(found)}
        log.error("too many jobs for one site; the newest wait until others have ended", extra=facts)
    yield from found[-_MOST_JOBS:]
