"""A job that was created again after a restore: it waits without pods, or adopts its volume. See `adoption`.  PURE"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from .... import names
from ....resources.observed import EarlierVolume
from ....resources.plan import Delete, Plan
from ...common.conditions import State
from .. import adoption, assignments, persisted, server_jobs
from ..context import Context
from ..persisted import PersistedState


def discard_status(claim: str) -> Plan:
    """Return the plan for a job whose status is not its own. Only the name of its claim stays, to wait for it."""
    return Plan(new_status={"restoredClaim": claim}, again=0.0)


def wait(context: Context, memory: PersistedState, accepted: State) -> Plan:
    """Return the plan that leaves the job, and what was restored of earlier ones, without pods."""
    if memory.started_at is not None:
        memory = persisted.suspended(memory, context.now)
    return replace(context.report(memory, accepted), delete=_stop_all(context, adoption.find_volumes(context, memory)))


def adopt(context: Context, memory: PersistedState, volume: EarlierVolume) -> Plan:
    """Return the plan that gives the job the earlier job's UID. The next reconcile finds its objects by that UID."""
    # What the job has started under its own UID is out of sight afterwards, so that goes first.
    if deletions := _stop_all(context, [volume]) or server_jobs.delete(context, volume.jobs):
        return Plan(delete=deletions, again=1.0)
    if volume.is_being_cleaned:
        return Plan(again=1.0)  # `retention` stops that
    if context.progress:
        return discard_status(volume.claim.name)  # the fields of a server's report would outlast an apply
    return Plan(status=adoption.compose_status(context, memory, volume), again=0.0)


def _stop_all(context: Context, volumes: Iterable[EarlierVolume]) -> tuple[Delete, ...]:
    deletions = [*server_jobs.delete_active(context), *assignments.delete_unwanted(context.seen, ())]
    for volume in volumes:
        deletions += server_jobs.delete(context, (job for job in volume.jobs if not job.finished))
        site_jobs = (
            each for each in volume.site_jobs if not each.denied and each.namespace not in context.seen.forbidden
        )
        deletions += (Delete(names.SITE_JOB.name, each.namespace, each.name, each.uid) for each in site_jobs)
    return tuple(deletions)
