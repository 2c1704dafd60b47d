"""The facts behind the hub's series about sites, from its store and its API."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from datetime import datetime

from prometheus_client.core import Metric

from .. import names
from ..controllers.common.conditions import TRUE, present
from ..controllers.federatedsite.status import placed
from ..kube.cache import Store
from ..resources.observed import Raw, SiteJob
from ..telemetry.sites import Assigned, Contact, approvals, site_connections
from .sites import SiteApi


def site_series(store: Store, api: SiteApi, now: datetime) -> Iterator[Metric]:
    """Yield the series about all registered sites."""
    yield from approvals(_assigned(store), now)
    remote = (raw for raw in store.raws(names.FEDERATED_SITE.name) if raw["spec"].get("type") == "Remote")
    yield from site_connections(_contact(raw, api, now) for raw in remote)


def _assigned(store: Store) -> Iterator[Assigned]:
    """Yield the SiteJobs of each site by namespace, except where the operator has no access and cannot count."""
    of_site: defaultdict[str, list[SiteJob]] = defaultdict(list)
    for job in store.site_jobs():
        of_site[job.site].append(job)
    for site in store.sites():
        jobs = placed(site, (job for job in of_site[site.name] if job.remote == site.remote))
        if site.remote:
            yield Assigned(site.name, "", tuple(jobs))
            continue
        for space in {site.namespace} if site.namespace else set(site.allowed):
            if space not in store.forbidden:
                yield Assigned(site.name, space, tuple(job for job in jobs if job.namespace == space))


def _contact(raw: Raw, api: SiteApi, now: datetime) -> Contact:
    name, status = raw["metadata"]["name"], raw.get("status") or {}
    if not (status.get("connection") or {}).get("epoch"):  # what the API remembers is of a deleted site of this name
        return Contact(name, connected=False, last=None)
    state = api.connected(name) or present(raw, "Connected")
    last = now.timestamp() - api.silent_seconds(name)
    if name not in api.contacts:  # the last request went to a former leader, before the status changed
        ends = (c for c in status.get("conditions") or () if c["type"] == "Connected" and c["status"] != TRUE)
        last = min([last, *(datetime.fromisoformat(c["lastTransitionTime"]).timestamp() for c in ends)])
    return Contact(name, state.status == TRUE and bool(raw["spec"].get("approved")), round(last))
