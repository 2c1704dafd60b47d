"""Prometheus series about sites: their connections, as each end sees them, waiting approvals, audit logs and budgets.

They are computed at each scrape, and only by the leader, since a standby replica knows nothing of either. There are
series for each registered site and its namespaces, and none for a job.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime

from prometheus_client.core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from fedjob.api.limits import AUDIT_SEGMENTS
from fedjob.api.v1alpha1.budget import PrivacyBudget
from fedjob.api.v1alpha1.reasons import POLICY_CONDITIONS

from ..resources.audit_health import AuditHealth
from ..resources.observed import SiteJob, moment


@dataclass(frozen=True)
class Assigned:
    """The SiteJobs of a site in one namespace. namespace: "" at the hub for a site in another cluster."""

    site: str
    namespace: str
    jobs: tuple[SiteJob, ...]


@dataclass(frozen=True)
class Contact:
    """What the hub knows of a site in another cluster. last: Unix time of its last request, None if there was none."""

    site: str
    connected: bool
    last: float | None


@dataclass(frozen=True, eq=False)
class LeaderCollector(Collector):
    """Series that have samples only while this replica leads and has listed all objects."""

    leading: Callable[[], bool]
    families: Callable[[datetime], Iterable[Metric]]

    def collect(self) -> Iterator[Metric]:
        """Yield the series."""
        if self.leading():
            yield from self.families(datetime.now(UTC))


def approvals(assigned: Iterable[Assigned], now: datetime) -> Iterator[Metric]:
    """Yield how many jobs wait for a person at each site, and for how long."""
    labels = ["site", "site_namespace"]
    count = GaugeMetricFamily("fedjob_site_waiting_approvals", "Jobs that wait for approval at a site.", labels=labels)
    age = GaugeMetricFamily(
        "fedjob_site_approval_wait_seconds", "How long the oldest of these jobs has waited; 0 if none.", labels=labels
    )
    for one in assigned:
        since = [moment(job.judged_at) or now for job in one.jobs if job.needs_approval]
        count.add_metric([one.site, one.namespace], len(since))
        age.add_metric([one.site, one.namespace], (now - min([now, *since])).total_seconds())  # a clock may be ahead
    yield from (count, age)


def audit_logs(logs: Mapping[str, AuditHealth]) -> Iterator[Metric]:
    """Yield how full the audit log in each namespace is, and whether writing or archiving it fails."""
    usage = GaugeMetricFamily(
        "fedjob_site_audit_log_usage_ratio",
        "How full a site's audit log is; at 1, no script starts.",
        labels=["site_namespace"],
    )
    not_stored = GaugeMetricFamily(
        "fedjob_site_audit_log_store_failing",
        "1 while the operator cannot write a site's audit log, else 0.",
        labels=["site_namespace"],
    )
    not_archived = GaugeMetricFamily(
        "fedjob_site_audit_log_archive_failing",
        "1 while the operator cannot archive a site's audit log, else 0.",
        labels=["site_namespace"],
    )
    for namespace, health in logs.items():
        usage.add_metric([namespace], health.segments / AUDIT_SEGMENTS.value)
        not_stored.add_metric([namespace], bool(health.not_stored))
        not_archived.add_metric([namespace], bool(health.not_archived))
    yield from (usage, not_stored, not_archived)


def privacy_budgets(spending: Iterable[tuple[str, PrivacyBudget, float]]) -> Iterator[Metric]:
    """Yield the size of each budget and what is spent of it. spending: namespace, budget and spent ε."""
    labels = ["site_namespace", "budget"]
    size = GaugeMetricFamily("fedjob_site_privacy_budget_epsilon", "Epsilon of a privacy budget.", labels=labels)
    spent = GaugeMetricFamily(
        "fedjob_site_privacy_spent_epsilon",
        "Epsilon that jobs have spent of it; NaN if the site's ledger is lost or damaged.",
        labels=labels,
    )
    for namespace, budget, used in spending:
        size.add_metric([namespace, budget.name], budget.epsilon)
        spent.add_metric([namespace, budget.name], used)
    yield from (size, spent)


def site_connections(contacts: Iterable[Contact]) -> Iterator[Metric]:
    """Yield the hub's series about sites in other clusters."""
    connected = GaugeMetricFamily(
        "fedjob_site_connected", "At the hub: 1 if a site in another cluster is connected.", labels=["site"]
    )
    last = GaugeMetricFamily(
        "fedjob_site_last_contact_timestamp_seconds",
        "At the hub: time of such a site's last request. Absent if it has never connected.",
        labels=["site"],
    )
    for contact in contacts:
        connected.add_metric([contact.site], contact.connected)
        if contact.last is not None:
            last.add_metric([contact.site], contact.last)
    yield from (connected, last)


def hub_connection(*, connected: bool, reason: str) -> Iterator[Metric]:
    """Yield the series of a site in another cluster about its hub. reason: of its condition Connected."""
    yield GaugeMetricFamily("fedjob_hub_connected", "At a site: 1 if it is connected to its hub.", value=connected)
    info = GaugeMetricFamily(
        "fedjob_hub_connection_info", "At a site: the reason of the condition Connected; always 1.", labels=["reason"]
    )
    info.add_metric([reason if reason in POLICY_CONDITIONS["Connected"].reasons else "Other"], 1)  # the hub's word
    yield info
