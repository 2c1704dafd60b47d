"""Prometheus series of the operator.

Series about jobs and sites are computed from the store at each scrape, so a deleted job leaves none behind.
The number of label values is bounded by that of kinds, status codes, reasons and unfinished jobs.
"""

from __future__ import annotations

from collections import Counter as Tally
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from platform import python_version
from typing import Protocol

from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram
from prometheus_client.core import GaugeMetricFamily, Metric
from prometheus_client.process_collector import ProcessCollector
from prometheus_client.registry import Collector

from fedjob import __version__
from fedjob.api.v1alpha1.adoption import job_uid
from fedjob.api.v1alpha1.workflows import read_rounds

from .. import names
from ..resources.awaited import find_wait
from ..resources.observed import Certificate, Raw, condition
from ..resources.trust import PHASES, Authorities

_FINISHED_FOR = timedelta(minutes=10)
_FAILED_FOR = timedelta(days=1)  # so that the alert lasts until a person has seen it
_SECONDS = (0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)
_LONG_SECONDS = (0.01, 0.1, 1.0, 5.0, 15.0, 60.0, 300.0)


class Metrics:
    """All series of the operator. Implements `cluster.Calls`."""

    def __init__(self) -> None:
        self.registry = CollectorRegistry()
        ProcessCollector(registry=self.registry)
        r = self.registry
        info = Gauge(
            "fedjob_operator_build_info", "Version of the operator; always 1.", ("version", "python"), registry=r
        )
        info.labels(__version__, python_version()).set(1)
        self.leader = Gauge("fedjob_operator_leader", "1 if this replica is the leader.", registry=r)
        self.passes = Counter("fedjob_reconcile", "Reconciles by result.", ("controller", "result"), registry=r)
        self.pass_seconds = Histogram(
            "fedjob_reconcile_duration_seconds", "Reconcile duration.", ("controller",), buckets=_SECONDS, registry=r
        )
        self.panics = Counter("fedjob_reconcile_panics", "Reconciles that hit a bug.", ("controller",), registry=r)
        self.queue_adds = Counter("fedjob_workqueue_adds", "Keys added to the work queue.", registry=r)
        self.queue_retries = Counter("fedjob_workqueue_retries", "Keys requeued after a failure.", registry=r)
        self.queue_seconds = Histogram(
            "fedjob_workqueue_queue_duration_seconds", "Time a key was queued.", buckets=_LONG_SECONDS, registry=r
        )
        self.queue_depth = Gauge("fedjob_workqueue_depth", "Keys that wait in the queue.", registry=r)
        self.queue_oldest = Gauge("fedjob_workqueue_unfinished_seconds", "Age of the oldest reconcile.", registry=r)
        self.calls = Counter(
            "fedjob_api_requests", "Requests to the API server.", ("verb", "resource", "code"), registry=r
        )
        self.call_seconds = Histogram(
            "fedjob_api_request_duration_seconds", "Duration of a request.", ("verb",), buckets=_SECONDS, registry=r
        )
        self.watch_events = Counter("fedjob_watch_events", "Watch events received.", ("kind",), registry=r)
        self.watch_restarts = Counter("fedjob_watch_restarts", "Restarts of the watches after an error.", registry=r)
        self.watch_missed = Counter(
            "fedjob_watch_missed", "Objects that a relist found and the watch had missed.", ("kind",), registry=r
        )
        self.forbidden = Gauge(
            "fedjob_namespace_forbidden",
            "1 for a watched namespace that denies the operator access.",
            ("watched_namespace",),
            registry=r,
        )
        self.status_writes = Counter(
            "fedjob_status_writes", "Status writes by result.", ("controller", "result"), registry=r
        )
        self.events = Counter("fedjob_events_emitted", "Kubernetes events posted.", ("type", "reason"), registry=r)
        self.issued = Counter("fedjob_certificates_issued", "Certificates issued.", ("role",), registry=r)
        self.ends: dict[str, float] = {}  # expiry of certificates outside jobs: the CA's and the operator's
        self.authority_phase = Gauge(
            "fedjob_authority_rotation", "1 for the current phase of the CA rotation.", ("phase",), registry=r
        )
        self.authority_awaited = Gauge(
            "fedjob_authority_rotation_awaited_certificates",
            "Certificates in use whose renewal the CA rotation waits for.",
            registry=r,
        )
        self.reports = Counter("fedjob_progress_reports", "Progress reports received.", ("result",), registry=r)
        self.loop_lag = Histogram(
            "fedjob_event_loop_lag_seconds", "Lag of the event loop.", buckets=_SECONDS, registry=r
        )

    def called(self, verb: str, resource: str, code: int, seconds: float) -> None:
        """Count a request to the API server. code: HTTP status code, 0 without a response."""
        self.calls.labels(verb, resource, str(code)).inc()
        self.call_seconds.labels(verb).observe(seconds)

    def tell_authority(self, authorities: Authorities, awaited: int) -> None:
        """Set the series about the CA rotation."""
        for phase in PHASES:
            self.authority_phase.labels(phase).set(phase == authorities.phase)
        self.authority_awaited.set(awaited)

    def observe_store(self, store: Objects) -> None:
        """Add the series about jobs and sites."""
        self.registry.register(JobCollector(store, self.ends))


class Objects(Protocol):
    """What the series are computed from; `kube.cache.Store` has it."""

    certificates: dict[tuple[str, str], Certificate]

    def raws(self, kind: str) -> Iterator[Raw]:
        """See `Store.raws`."""

    def sizes(self) -> dict[str, int]:
        """See `Store.sizes`."""

    def usage(self, uid: str, now: datetime) -> dict[str, tuple[float, float]]:
        """See `Store.usage`."""


@dataclass(frozen=True)
class QueueGauges:
    """Series about the work queue. Implements `workqueue.Gauges`."""

    metrics: Metrics

    def added(self) -> None:
        """See `workqueue.Gauges`."""
        self.metrics.queue_adds.inc()

    def retried(self) -> None:
        """See `workqueue.Gauges`."""
        self.metrics.queue_retries.inc()

    def waited(self, seconds: float) -> None:
        """See `workqueue.Gauges`."""
        self.metrics.queue_seconds.observe(seconds)


class JobCollector(Collector):
    """Series about the jobs, sites and certificates that the store has at the time of the scrape."""

    def __init__(self, store: Objects, ends: Mapping[str, float]) -> None:
        self._store = store
        self._ends = ends

    def collect(self) -> Iterator[Metric]:
        """Yield the series. Ten minutes after a job ends, only `fedjob_jobs` counts it; a bad end shows for a day."""
        jobs = list(self._store.raws(names.FEDERATED_JOB.name))
        yield self._objects()
        yield _jobs(jobs)
        now = datetime.now(UTC)
        live = [raw for raw in jobs if _recent(raw, now, _FINISHED_FOR)]
        yield _gauge("fedjob_job_round", "Completed rounds.", live, lambda raw: _progress(raw).get("completedRounds"))
        yield _gauge(
            "fedjob_job_rounds_target", "Requested rounds.", live, lambda raw: read_rounds(raw["spec"]["workflow"])
        )
        yield _gauge("fedjob_job_server_restarts", "Restarts of the server.", live,
                     lambda raw: ((raw.get("status") or {}).get("server") or {}).get("restarts"))  # fmt: skip
        yield _gauge(
            "fedjob_job_attempt", "Current attempt.", live, lambda raw: (raw.get("status") or {}).get("attempt")
        )
        yield _conditions(jobs, now)
        yield _job_sites(live)
        yield _site_restarts(live)
        yield _awaited_sites(live)
        yield _absent_sites(live)
        yield _missing_sites(raw for raw in jobs if _recent(raw, now, _FAILED_FOR))
        yield from self._usage(live, now)
        yield self._sites()
        yield self._certificates()

    def _objects(self) -> Metric:
        family = GaugeMetricFamily("fedjob_store_objects", "Objects in the operator's cache.", labels=["kind"])
        for kind, count in sorted(self._store.sizes().items()):
            family.add_metric([kind], count)
        return family

    def _usage(self, jobs: Iterable[Raw], now: datetime) -> Iterator[Metric]:
        """Yield the usage of each site. A site without any has no series."""
        labels = ["job_namespace", "federated_job", "site"]
        cpus = GaugeMetricFamily(
            "fedjob_job_site_cpu_seconds", "CPU-seconds that a site's pods have reserved.", labels=labels
        )
        gpus = GaugeMetricFamily(
            "fedjob_job_site_gpu_seconds",
            "GPU-seconds that a site's pods have reserved; a MIG device counts as one GPU.",
            labels=labels,
        )
        for raw in jobs:
            whose = [raw["metadata"]["namespace"], raw["metadata"]["name"]]
            used = self._store.usage(job_uid(raw), now)
            for site in (raw.get("status") or {}).get("sites") or ():
                cpu, gpu = used.get(site["name"], (site.get("cpuSeconds", 0), site.get("gpuSeconds", 0)))
                for family, value in ((cpus, cpu), (gpus, gpu)):
                    if value:
                        family.add_metric([*whose, site["name"]], value)
        yield from (cpus, gpus)

    def _sites(self) -> Metric:
        family = GaugeMetricFamily("fedjob_site_approved", "1 if the site is approved.", labels=["site"])
        for raw in self._store.raws(names.FEDERATED_SITE.name):
            family.add_metric([raw["metadata"]["name"]], float(bool(raw["spec"].get("approved"))))
        return family

    def _certificates(self) -> Metric:
        family = GaugeMetricFamily(
            "fedjob_certificate_not_after_timestamp_seconds",
            "Earliest expiry of the role's certificates.",
            labels=["role"],
        )
        ends = dict(self._ends)
        for present in self._store.certificates.values():
            role = "server" if present.identity.endswith("/server") else "site"
            ends[role] = min(ends.get(role, float("inf")), present.not_after.timestamp())
        for role, end in sorted(ends.items()):
            family.add_metric([role], end)
        return family


def _jobs(jobs: Iterable[Raw]) -> Metric:
    family = GaugeMetricFamily("fedjob_jobs", "Jobs by namespace and state.", labels=["job_namespace", "state"])
    counts = Tally((raw["metadata"]["namespace"], (raw.get("status") or {}).get("state", "New")) for raw in jobs)
    for (namespace, state), count in sorted(counts.items()):
        family.add_metric([namespace, state], count)
    return family


def _gauge(name: str, text: str, jobs: Iterable[Raw], value: object) -> Metric:
    assert callable(value)
    family = GaugeMetricFamily(name, text, labels=["job_namespace", "federated_job"])
    for raw in jobs:
        number = value(raw)
        if number is not None:
            family.add_metric([raw["metadata"]["namespace"], raw["metadata"]["name"]], float(number))
    return family


def _conditions(jobs: Iterable[Raw], now: datetime) -> Metric:
    labels = ["job_namespace", "federated_job", "type", "status", "reason"]
    family = GaugeMetricFamily("fedjob_job_condition", "1 for the current status of each condition.", labels=labels)
    for raw in jobs:
        whose = [raw["metadata"]["namespace"], raw["metadata"]["name"]]
        whole, failed = _recent(raw, now, _FINISHED_FOR), _recent(raw, now, _FAILED_FOR)
        for found in (raw.get("status") or {}).get("conditions") or ():
            if not whole and not (failed and found["type"] == "Failed" and found["status"] == "True"):
                continue
            family.add_metric([*whose, found["type"], found["status"], found["reason"]], 1)
    return family


def _job_sites(jobs: Iterable[Raw]) -> Metric:
    labels = ["job_namespace", "federated_job", "state"]
    family = GaugeMetricFamily("fedjob_job_sites", "Sites of a job by state.", labels=labels)
    for raw in jobs:
        for state, count in sorted(
            Tally(site.get("state", "") for site in (raw.get("status") or {}).get("sites") or ()).items()
        ):
            family.add_metric([raw["metadata"]["namespace"], raw["metadata"]["name"], state], count)
    return family


def _site_gauge(name: str, text: str, jobs: Iterable[Raw], read: Callable[[Raw], Mapping[str, float]]) -> Metric:
    """Return a gauge with a series for each job and site. read: takes a job's status, and returns the values by site."""
    family = GaugeMetricFamily(name, text, labels=["job_namespace", "federated_job", "site"])
    for raw in jobs:
        for site, value in read(raw.get("status") or {}).items():
            family.add_metric([raw["metadata"]["namespace"], raw["metadata"]["name"], site], value)
    return family


def _site_restarts(jobs: Iterable[Raw]) -> Metric:
    def read(status: Raw) -> dict[str, float]:
        return {site["name"]: site.get("restarts") or 0 for site in status.get("sites") or ()}

    meaning = "Restarts of a site's training script, except after faults of the site, such as a reboot."
    return _site_gauge("fedjob_job_site_restarts", meaning, jobs, read)


def _absent_sites(jobs: Iterable[Raw]) -> Metric:
    def read(status: Raw) -> dict[str, float]:
        sites = () if "completionTime" in status else status.get("sites") or ()
        return {site["name"]: 1 for site in sites if "absentSince" in site}

    meaning = "1 for a site that takes no part in the rounds of an unfinished job."
    return _site_gauge("fedjob_job_site_absent", meaning, jobs, read)


def _missing_sites(jobs: Iterable[Raw]) -> Metric:
    def read(status: Raw) -> dict[str, float]:
        return dict.fromkeys(status.get("missingSites") or (), 1)

    meaning = "1 for a site that the result of a complete job lacks, in some or all rounds."
    return _site_gauge("fedjob_job_site_missing", meaning, jobs, read)


def _awaited_sites(jobs: Iterable[Raw]) -> Metric:
    labels = ["job_namespace", "federated_job", "site", "reason"]
    family = GaugeMetricFamily("fedjob_job_site_awaited", "1 for a site that the job waits for.", labels=labels)
    for raw in jobs:
        wait = find_wait(raw)
        for site, reason in wait.sites.items() if wait else ():
            family.add_metric([raw["metadata"]["namespace"], raw["metadata"]["name"], site, reason], 1)
    return family


def _recent(raw: Raw, now: datetime, within: timedelta) -> bool:
    """Whether the job is unfinished, or ended less than `within` ago."""
    ended = (raw.get("status") or {}).get("completionTime")
    over = condition(raw, "Complete")[0] == "True" or condition(raw, "Failed")[0] == "True"
    return not over or ended is None or now - datetime.fromisoformat(ended) < within


def _progress(raw: Raw) -> Raw:
    found: Raw = (raw.get("status") or {}).get("progress") or {}
    return found
