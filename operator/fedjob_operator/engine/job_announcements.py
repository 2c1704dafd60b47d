"""The announcement of the ends and waits of jobs to the webhook of their namespace.

A team opts in with a Secret, whose host the hub must allow. Each namespace has its own task, for which no reconcile
waits. What has been announced is kept in the status of each job, so a new leader repeats at most the last message.
"""

from __future__ import annotations

import asyncio
import logging
from collections import defaultdict
from dataclasses import dataclass, field
from datetime import UTC, datetime

from fedjob.api.v1alpha1.policy import Webhook

from .. import names
from ..controllers.federatedjob.news import News, find_news, write_message
from ..kube import events
from ..kube.cache import Store
from ..kube.cluster import ApiError, Cluster
from ..resources.observed import Raw
from ..resources.plan import Event, with_status
from ..settings import Settings
from ..telemetry.metrics import Metrics
from .announcements import Outbox
from .webhook import MissingSecretError, WebhookError, find_target, post

log = logging.getLogger(__name__)

_WEBHOOK = Webhook(secret="fedjob-webhook")
_LOOK_SECONDS = 1.0


@dataclass
class _Team:
    """A namespace with jobs. unrecorded: what has been delivered, but is not in the status of its job yet."""

    namespace: str
    outbox: Outbox[News] = field(default_factory=lambda: Outbox(()))
    unrecorded: set[News] = field(default_factory=set)
    task: asyncio.Task[None] | None = None


@dataclass
class JobAnnouncements:
    """The webhooks of all namespaces with jobs."""

    cluster: Cluster
    store: Store
    settings: Settings
    metrics: Metrics
    _teams: dict[str, _Team] = field(default_factory=dict)  # by namespace

    async def follow(self) -> None:
        """Announce new events, until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            while True:
                news = self._find_news()
                self._teams = {namespace: self._teams.get(namespace) or _Team(namespace) for namespace in news}
                for team in self._teams.values():
                    if team.task is None or team.task.done():
                        team.task = tasks.create_task(self._serve(team, news[team.namespace]))
                await asyncio.sleep(_LOOK_SECONDS)

    def _find_news(self) -> dict[str, list[News]]:
        """Return what is unannounced, for each namespace that has jobs."""
        now = datetime.now(UTC)
        found: defaultdict[str, list[News]] = defaultdict(list)
        for job in self.store.raws(names.FEDERATED_JOB.name):
            if (namespace := job["metadata"]["namespace"]) not in self.store.forbidden:
                found[namespace] += filter(None, [find_news(job, now)])
        return found

    async def _serve(self, team: _Team, news: list[News]) -> None:
        if due := team.outbox.take_due(news):
            await self._send(team, due)
        for each in list(team.unrecorded):
            await self._record(team, each)

    async def _send(self, team: _Team, due: list[News]) -> None:
        try:
            target = await find_target(self.cluster, self.settings, team.namespace, _WEBHOOK)
            await post(target, write_message(team.namespace, due))
        except MissingSecretError:  # the team wants no messages
            team.outbox.note_delivery(due)
        except (WebhookError, ApiError) as e:
            team.outbox.back_off()
            await self._complain(team, due[0], str(e))
        else:
            team.outbox.note_delivery(due)
            team.unrecorded.update(due)

    async def _complain(self, team: _Team, news: News, why: str) -> None:
        log.warning("cannot notify a team; retrying", extra={"namespace": team.namespace, "why": why})
        if job := self._find_job(team, news):
            await events.tell(self.cluster, self.metrics, job, Event("WebhookFailed", why, warning=True, subject=why))

    async def _record(self, team: _Team, news: News) -> None:
        """Write a delivery to the status of its job. If the job has changed meanwhile, the next look tries again."""
        if job := self._find_job(team, news):
            try:
                status = with_status(job, {"announced": news.mark})
                await self.cluster.apply(status, status=True, manager=names.WEBHOOK_MANAGER)
            except ApiError as e:
                if e.conflict:
                    return
                log.warning("cannot record a message", extra={"namespace": team.namespace, "error": str(e)})
        team.unrecorded.remove(news)

    def _find_job(self, team: _Team, news: News) -> Raw | None:
        job = self.store.raw(names.FEDERATED_JOB.name, team.namespace, news.name)
        return job if job is not None and job["metadata"]["uid"] == news.uid else None
