"""The announcement of waiting jobs to each site's webhook.

Each site has its own task, for which no reconcile waits. What has been announced is kept in the status of the policy,
so a new leader repeats at most the last message.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from datetime import datetime
from typing import Protocol

from fedjob.api.limits import WEBHOOK_MESSAGES
from fedjob.api.v1alpha1.policy import MOST_ANNOUNCED, Webhook

from .. import names
from ..controllers.common.conditions import FALSE, TRUE, State, present, settle
from ..controllers.common.work_status import changed
from ..controllers.sitepolicy.announcement import WaitingJob, read_waiting_job, write_message
from ..kube.cache import POLICY_NAME, Store
from ..kube.cluster import ApiError, Cluster
from ..rate import Rate
from ..resources.observed import Raw
from ..resources.plan import Manifest
from ..settings import Settings
from .webhook import Target, WebhookError, find_target, post

log = logging.getLogger(__name__)

_CONDITION = "WebhookReady"
_LOOK_SECONDS = 1.0
_SECRET_SECONDS = 30.0  # between reads; the operator may not watch Secrets
_QUIET_SECONDS = 5.0  # without a new job, after which a series is taken to be complete
_GATHER_SECONDS = 30.0  # at most
_FIRST_PAUSE_SECONDS = 10.0
_LONGEST_PAUSE_SECONDS = 900.0
_BURST = 5


class Item(Protocol):
    """Something to announce."""

    @property
    def request(self) -> str:
        """What it is about. Items that share this are announced once."""

    @property
    def is_judged(self) -> bool:
        """Whether it is settled enough to be announced."""


class Outbox[T: Item]:
    """Decides when a webhook's next message is due. announced: the requests that need none. clock: monotonic seconds."""

    def __init__(self, announced: Iterable[str], clock: Callable[[], float] = time.monotonic) -> None:
        self.announced = set(announced)
        self._clock = clock
        self._rate = Rate(WEBHOOK_MESSAGES.value / 3600, _BURST, clock)
        self._arrivals: dict[T, float] = {}
        self._pause_seconds = 0.0
        self._retry_at = 0.0

    def take_due(self, waiting: list[T]) -> list[T]:
        """Return those of all waiting jobs that are to be announced now."""
        now = self._clock()
        self.announced &= {job.request for job in waiting}
        new = [job for job in waiting if job.is_judged and job.request not in self.announced]
        self._arrivals = {job: self._arrivals.get(job, now) for job in new}
        if not new or now < self._retry_at:
            return []
        times = self._arrivals.values()
        is_gathered = now >= min(max(times) + _QUIET_SECONDS, min(times) + _GATHER_SECONDS)
        return new if is_gathered and self._rate.take() else []

    def note_delivery(self, jobs: Iterable[T]) -> None:
        """Note that a message has been delivered."""
        self.announced |= {job.request for job in jobs}
        self.end_back_off()

    def back_off(self) -> None:
        """Note that a message has failed."""
        self._pause_seconds = min(2 * self._pause_seconds or _FIRST_PAUSE_SECONDS, _LONGEST_PAUSE_SECONDS)
        self._retry_at = self._clock() + self._pause_seconds

    def end_back_off(self) -> None:
        """Forget earlier failures."""
        self._pause_seconds = 0.0
        self._retry_at = 0.0


@dataclass
class _Site:
    """A site with a webhook. state: its condition. read_at: when to read its Secret again."""

    namespace: str
    webhook: Webhook
    outbox: Outbox[WaitingJob]
    state: State
    target: Target | None = None
    read_at: float = 0.0
    task: asyncio.Task[None] | None = None

    def report(self, state: State) -> None:
        if state.status == FALSE and state != self.state:
            log.warning("cannot notify approvers; retrying", extra={"namespace": self.namespace, "why": state.message})
        self.state = state


@dataclass
class Announcements:
    """The webhooks of all sites of this operator."""

    cluster: Cluster
    store: Store
    settings: Settings
    _sites: dict[str, _Site] = field(default_factory=dict)  # by namespace
    _policy_versions: dict[str, int] = field(default_factory=dict)
    _jobs: dict[tuple[str, int], WaitingJob | None] = field(default_factory=dict)  # by UID and version

    async def follow(self) -> None:
        """Announce new requests, until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            while True:
                self._find_sites()
                waiting = self._find_waiting_jobs()
                for site in self._sites.values():
                    if site.task is None or site.task.done():
                        site.task = tasks.create_task(self._serve(site, waiting[site.namespace]))
                await asyncio.sleep(_LOOK_SECONDS)

    def add_to_statuses(
        self, others: Iterable[tuple[Raw, Manifest | None]], now: datetime
    ) -> Iterator[tuple[Raw, Manifest | None]]:
        """Yield objects and their new statuses, those of policies with the state of their webhook."""
        self._find_sites()
        for raw, status in others:
            site = self._sites.get(raw["metadata"]["namespace"]) if raw["kind"] == names.SITE_POLICY.name else None
            yield raw, status if site is None else _add_to_status(raw, status, site, now)

    def _find_sites(self) -> None:
        kind = names.SITE_POLICY.name
        namespaces = self.store.namespaces_of(kind) - self.store.forbidden.keys()
        versions = {namespace: self.store.version(kind, namespace, POLICY_NAME) for namespace in namespaces}
        self._sites = {namespace: site for namespace, site in self._sites.items() if namespace in namespaces}
        for namespace, _ in versions.items() - self._policy_versions.items():
            self._read_policy(namespace)
        self._policy_versions = versions

    def _read_policy(self, namespace: str) -> None:
        raw = self.store.raw(names.SITE_POLICY.name, namespace, POLICY_NAME) or {}
        try:
            webhook = Webhook.model_validate(raw["spec"]["webhook"], by_name=False)
        except KeyError, ValueError:  # none, or one of a later version
            webhook = Webhook()
        if webhook.secret is None:
            self._sites.pop(namespace, None)
            return
        outbox = Outbox[WaitingJob]((raw.get("status") or {}).get("announced") or ())
        site = self._sites.setdefault(namespace, _Site(namespace, webhook, outbox, present(raw, _CONDITION)))
        if site.webhook != webhook:
            site.webhook = webhook
            site.read_at = 0.0

    def _find_waiting_jobs(self) -> defaultdict[str, list[WaitingJob]]:
        """Return the waiting jobs of the sites with a webhook, by namespace. Each version is parsed once."""
        waiting: defaultdict[str, list[WaitingJob]] = defaultdict(list)
        parsed = self._jobs
        self._jobs = {}
        for record in self.store.site_jobs() if self._sites else ():
            if record.namespace not in self._sites or record.remote or record.over or record.accepted[0] == TRUE:
                continue
            place = names.SITE_JOB.name, record.namespace, record.name
            key = record.uid, self.store.version(*place)
            job = parsed[key] if key in parsed else read_waiting_job(self.store.raw(*place) or {})
            self._jobs[key] = job
            if job is not None:
                waiting[record.namespace].append(job)
        return waiting

    async def _serve(self, site: _Site, waiting: list[WaitingJob]) -> None:
        if site.read_at <= time.monotonic():
            await self._read_secret(site)
        if site.target is None or not (jobs := site.outbox.take_due(waiting)):
            return
        is_machine = bool(self.settings.secret_folders)
        command = "fedjob-site approvals" if is_machine else f"fedjob approvals -n {site.namespace}"
        try:
            await post(site.target, write_message(jobs, site.webhook.console_url or "", command))
        except WebhookError as e:
            site.outbox.back_off()
            site.report(State(FALSE, "DeliveryFailed", str(e)))
        else:
            site.outbox.note_delivery(jobs)
            site.report(State(TRUE, "Delivered"))

    async def _read_secret(self, site: _Site) -> None:
        site.read_at = time.monotonic() + _SECRET_SECONDS
        try:
            target = await find_target(self.cluster, self.settings, site.namespace, site.webhook)
        except (WebhookError, ApiError) as e:
            site.target = None
            site.report(State(FALSE, "InvalidWebhook", str(e)))
            return
        has_changed = site.target not in (None, target)
        if has_changed or site.state.reason in ("", "InvalidWebhook"):
            site.outbox.end_back_off()
            site.report(State(TRUE, "Configured"))
        site.target = target


def _add_to_status(policy: Raw, status: Manifest | None, site: _Site, now: datetime) -> Manifest | None:
    """Return a policy's status with its webhook, None if it is up to date. status: without it, or None."""
    before: Raw = policy.get("status") or {}
    status = dict(status or before)
    if site.state.reason:
        own = settle(before.get("conditions") or (), {_CONDITION: site.state}, policy["metadata"]["generation"], now)
        status["conditions"] = [*status.get("conditions", ()), *own]
    if site.outbox.announced:
        status["announced"] = sorted(site.outbox.announced)[:MOST_ANNOUNCED]
    return changed(policy, status)
