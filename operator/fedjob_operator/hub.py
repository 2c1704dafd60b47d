"""The hub's program: FederatedJobs, the sites in its own cluster, the CA, and the API for servers and other sites."""

from __future__ import annotations

import asyncio
import logging
import time
from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from functools import partial

from . import names
from .ca.keys import Keys
from .ca.rotation import Rotation
from .ca.signer import LocalSigner
from .ca.transit import RETRY_SECONDS, KmsError, Transit
from .controllers.federatedjob import decide as federatedjob
from .controllers.federatedsite.status import Hub, placed, remote_site_status, site_status
from .engine.controller import Controller, Controllers
from .engine.job_announcements import JobAnnouncements
from .engine.kept_results import KeptResults
from .engine.orphans import Orphans
from .hub_api.catalogs import Catalogs
from .hub_api.enrolment import EnrolmentApi
from .hub_api.registry import Registry
from .hub_api.series import site_series
from .hub_api.server import Endpoint
from .hub_api.sites import SiteApi
from .kube.deleted_namespaces import DeletedNamespaces
from .kube.earlier_claims import EarlierClaims
from .kube.publications import Publications
from .kube.submitters import Submitters
from .replica import Program, Replica
from .resources.ledger import Ledger
from .resources.observed import Observed, Raw, SiteJob
from .resources.plan import Issue, Manifest
from .settings import HUB, SITE, Ports
from .site_status import policy_statuses

log = logging.getLogger(__name__)


def program(replica: Replica, ports: Ports) -> Program:
    """Return the hub's program. ports: of its HTTPS API."""
    settings, store, metrics = replica.settings, replica.store, replica.metrics

    def trust_changed() -> None:
        endpoint.renew()
        replica.reconcile_all()

    keys = Keys(Transit(settings.kms) if settings.kms else None)
    rotation = Rotation(replica.cluster, replica.free, store, settings, metrics, trust_changed, keys)
    authority = rotation.authority
    orphans = Orphans(replica.cluster, replica.access, DeletedNamespaces(replica.cluster, store, replica.queue.add))
    registry = Registry(replica.cluster, store, settings, authority, lambda: replica.leading, keys)
    sites = SiteApi(registry, time.monotonic, replica.queue.add)
    store.site_job_changed = sites.changed
    catalogs = Catalogs(replica.cluster, replica.access, Publications(store), sites.publications)
    endpoint = Endpoint(
        replica.free, metrics, authority, settings.hub_name, settings.trust_domain, settings.certificate_life,
        time.monotonic, sites.routes() if settings.gateway else (), EnrolmentApi(registry).routes(), keys,
        settings.stores_reports,
    )  # fmt: skip
    listener = Listener(endpoint, ports, bool(settings.gateway))
    replica.health.serving = lambda: listener.listening

    def is_assigned(issue: Issue) -> bool:
        metadata = issue.manifest["metadata"]  # the Secret has the name of its SiteJob
        return store.is_assigned(metadata["namespace"], metadata["name"])

    async def listen() -> None:
        await rotation.find()
        await listener.listen()

    async def take_over() -> None:
        await rotation.find()  # the CA that this replica read before may be outdated
        sites.begin()

    kept_results = KeptResults(replica.cluster, store, settings, metrics, replica.queue.add)
    submitters = Submitters(replica.cluster, settings.submitter_policy)
    earlier_claims = EarlierClaims(replica.cluster, store)

    async def complete(seen: Observed) -> Observed:
        return await submitters.added_to(await earlier_claims.added_to(seen))

    controllers: Controllers = {
        HUB: Controller(store.job, federatedjob.desired_state, orphans.sweep_of, complete),
        SITE: replica.records.controller(),
    }
    return Program(
        controllers={name: found for name, found in controllers.items() if name in settings.controllers},
        signer=LocalSigner(authority, is_assigned, keys),
        start=listen,
        refresh=take_over,
        resynced=orphans.sweep,
        always=(rotation.follow_for_ever, listener.serve_for_ever),
        leading=(
            rotation.turn_for_ever,
            lambda: orphans.follow(sites.sent_namespaces, sites.wake_all),
            catalogs.follow,
            JobAnnouncements(replica.cluster, store, settings, metrics).follow,
            kept_results.follow,
        ),
        statuses=Statuses(registry, sites, replica.records.ledgers).changed,
        series=partial(site_series, store, sites),
    )


@dataclass
class Listener:
    """The ports of the hub's API. They open once the endpoint has a certificate; reconciles do not wait for that."""

    endpoint: Endpoint
    ports: Ports
    enrols: bool
    listening: bool = False
    _error: str = ""

    async def listen(self) -> None:
        """Open the ports, unless the KMS is unavailable."""
        try:
            serving = {"port": await self.endpoint.serve(self.ports.reports)}
        except KmsError as e:
            if str(e) != self._error:
                log.error("not ready: the hub's API has no certificate; retrying", extra={"why": str(e)})
            self._error = str(e)
            return
        if self.enrols:
            serving["enrolment"] = await self.endpoint.serve_enrolment(self.ports.enrolment)
        self.listening = True
        log.info("serving the hub's API", extra=serving)

    async def serve_for_ever(self) -> None:
        """Retry until the ports are open, then renew their certificate, until cancelled."""
        while not self.listening:
            await asyncio.sleep(RETRY_SECONDS)
            await self.listen()
        await self.endpoint.renew_for_ever()


@dataclass
class Statuses:
    """The statuses of FederatedSites and SitePolicies."""

    registry: Registry
    sites: SiteApi
    ledgers: Mapping[str, Ledger]
    _known: dict[str, object] = field(default_factory=dict)  # by site: what its last status was made from

    def changed(self, now: datetime) -> Iterator[tuple[Raw, Manifest | None]]:
        """Yield the objects that may need a new status, each with one or with None."""
        store, settings = self.registry.store, self.registry.settings
        hub = Hub(settings.gateway, settings.trust_domain, self.registry.authority().trust.bundle, settings.site_chart)
        assigned: defaultdict[str, list[SiteJob]] = defaultdict(list)
        for job in store.site_jobs():
            assigned[job.site].append(job)
        for site in store.sites():
            place = names.FEDERATED_SITE.name, settings.namespace, site.name
            jobs = tuple(job for job in assigned[site.name] if job.remote == site.remote)
            connected = self.sites.connected(site.name) if site.remote else None
            closed = store.why_forbidden(site.namespace)
            facts = store.version(*place), jobs, connected, hub, closed, now.replace(second=0, microsecond=0)
            if self._known.get(site.name) == facts or (raw := store.raw(*place)) is None:
                continue  # parsing hundreds of sites every few seconds costs more than all else about them
            self._known[site.name] = facts
            if site.remote:
                yield raw, remote_site_status(raw, jobs, hub, connected, now)
            else:
                yield raw, site_status(raw, placed(site, jobs), {site.namespace: closed} if closed else {}, now)
        if SITE in settings.controllers:
            yield from policy_statuses(store, self.ledgers, settings, None, now)
