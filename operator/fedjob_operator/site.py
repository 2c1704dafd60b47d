"""The program of a site in another cluster: its SiteJobs and its SitePolicy, and the connection to the hub.

It shares no store, no CA and no API server with the hub. What the hub assigns becomes a SiteJob of the site.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime

from prometheus_client.core import Metric

from .controllers.common.conditions import TRUE
from .replica import Program, Replica
from .settings import SITE
from .site_link.connection import HubLink
from .site_link.site_jobs import SiteJobs
from .site_status import policy_statuses
from .telemetry.sites import Assigned, approvals, hub_connection


def link_to_hub(replica: Replica) -> HubLink:
    """Return the site's connection to its hub, which the program opens."""
    jobs = SiteJobs(replica.cluster, replica.store, replica.settings, replica.queue.add)
    hub = HubLink(replica.cluster, replica.settings, jobs, replica.reconcile_all, replica.metrics.ends)
    replica.store.site_job_changed = hub.site_job_changed
    return hub


def program(replica: Replica, hub: HubLink) -> Program:
    """Return the site's program."""
    settings, store = replica.settings, replica.store

    def series(now: datetime) -> Iterator[Metric]:
        yield from hub_connection(connected=hub.state.status == TRUE, reason=hub.state.reason)
        if settings.namespace not in store.forbidden:
            yield from approvals([Assigned(hub.site, settings.namespace, tuple(store.site_jobs()))], now)

    return Program(
        controllers={SITE: replica.records.controller()},
        signer=hub,
        start=_ready,
        refresh=hub.load,
        resynced=_ready,
        always=(),
        leading=(hub.follow, hub.report, hub.follow_catalog),
        statuses=lambda now: policy_statuses(store, replica.records.ledgers, settings, hub.state, now),
        stopping=hub.farewell,
        series=series,
    )


async def _ready() -> None:
    """Nothing to do."""
