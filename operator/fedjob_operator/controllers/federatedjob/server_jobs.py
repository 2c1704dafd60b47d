"""The Kubernetes Jobs of a server and its aggregators: which to create, and which to delete.  PURE"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace

from ... import names
from ...resources.observed import BatchJob
from ...resources.plan import Create, Delete, Manifest
from ..common.conditions import State
from . import aggregators, replacement, tracking, volume
from .context import Context
from .manifests import aggregators as aggregator_manifests
from .manifests import server as server_manifests
from .manifests import tracker as tracker_manifests
from .manifests.server import ServerContext
from .persisted import PersistedState
from .server_run import NO_SERVER, ServerStep
from .waiting import Wait


@dataclass(frozen=True)
class ServerDecision:
    """What becomes of the server of a running job in one reconcile.

    step: the next step, whose condition and restart budget include the aggregators.
    own_readiness: the condition ServerReady without the aggregators, which tells why a pod of the server was refused.
    is_first_run: no run was counted before this step.
    is_idle: the job waits for its sites, so the server has no pod.
    manifest_input: without the sidecar for trackers if that holds up the server. tracking: the condition Tracking.
    """

    step: ServerStep
    own_readiness: State
    is_first_run: bool
    is_idle: bool
    manifest_input: ServerContext
    tracking: State

    @property
    def run(self) -> int:
        """The server's run after this step, 0 before the first."""
        return self.step.server.run


def decide(context: Context, memory: PersistedState, step: ServerStep, wait: Wait) -> ServerDecision:
    """Combine the step that the server's own Job calls for with the state of its sites, aggregators and sidecar."""
    is_idle = not wait.has_server and step.verdict is None
    if is_idle:
        step = ServerStep(memory.server, NO_SERVER)

    run = step.server.run
    manifest_input = context.make_manifest_input(memory)
    own_readiness = replacement.readiness(context.seen, run, step.ready)
    step = replace(step, ready=own_readiness)
    step = aggregators.added_to(step, manifest_input, context.seen, context.completed_rounds)
    sidecar_refusal = _check_sidecar(context, manifest_input, run, own_readiness)
    has_open_round = wait.can_train and context.reported_state != "Starting"
    return ServerDecision(
        step=step,
        own_readiness=own_readiness,
        is_first_run=memory.server.run == 0,
        is_idle=is_idle,
        manifest_input=replace(manifest_input, may_track=sidecar_refusal is None, blocks_drains=has_open_round),
        tracking=sidecar_refusal or tracking.condition(context.seen, context.job, context.settings.tracking, run),
    )


def _check_sidecar(context: Context, manifest_input: ServerContext, run: int, own_readiness: State) -> State | None:
    """Return why this run starts without the sidecar for its trackers; None if it may have one, or needs none."""
    if not tracker_manifests.chosen(context.job, context.settings.tracking):
        return None
    refusal = tracking.refusal(context.seen, run, context.settings.tracking)
    if refusal is None:
        return None
    outdated = replacement.outdated(manifest_input, context.seen, run, own_readiness)
    if any(job.tracked for job in outdated):
        return None  # the Job is replaced anyway, which may remove the cause
    return refusal


def is_active(context: Context, memory: PersistedState) -> bool:
    """Return whether the server's present run has a Job that has not finished and is not being deleted."""
    job = context.seen.run(memory.server.run)
    return job is not None and not job.finished and not job.leaving


def find_active(context: Context) -> list[BatchJob]:
    """Return the Jobs of the server and its aggregators that may have a pod, and are not being deleted."""
    jobs = (*context.seen.server_jobs, *context.seen.aggregator_jobs)
    return [job for job in jobs if (job.lingers or not job.finished) and not job.leaving]


def build_supporting_objects(server: ServerDecision) -> list[Manifest]:
    """Return the objects that the pods of the server and its aggregators need, from the first run on."""
    if server.run == 0:
        return []
    return [
        *server_manifests.supporting_objects(server.manifest_input),
        *aggregator_manifests.supporting_objects(server.manifest_input),
    ]


def create_missing(context: Context, server: ServerDecision) -> tuple[Create, ...]:
    """Return the Jobs to create: that of the aggregators, and that of the server's next run."""
    if replacement.in_the_way(context.seen, server.run):
        return ()  # the quota of Jobs is full until those are deleted
    jobs: list[Create] = []
    if server.run and not server.is_idle:
        jobs += aggregators.to_create(server.manifest_input, context.seen)
    if server.step.start and not volume.is_replaced(context.seen):
        job = replacement.server_job(server.manifest_input, server.run, server.own_readiness)
        jobs.append(job.the_first() if server.is_first_run else job)
    return tuple(jobs)


def delete_obsolete(context: Context, memory: PersistedState, server: ServerDecision) -> tuple[Delete, ...]:
    """Return the Jobs to delete while the job is running."""
    if volume.is_replaced(context.seen):
        return delete(context, context.seen.server_jobs)  # pods hold a claim even after their end
    if in_the_way := replacement.in_the_way(context.seen, server.run):
        return delete(context, in_the_way)
    old_runs = delete(context, _find_old_runs(context, memory))
    if server.is_idle:
        return old_runs + delete_active(context)
    outdated = replacement.outdated(server.manifest_input, context.seen, server.run, server.own_readiness)
    return old_runs + delete(context, outdated)


def _find_old_runs(context: Context, memory: PersistedState) -> list[BatchJob]:
    """Return the Jobs that have served their purpose. Their last messages are in the status."""
    run = memory.server.run
    old = []
    for job in context.seen.server_jobs:
        # The previous run stays for its log, unless a sidecar keeps its pod running.
        stays = job.run == run or (job.run == run - 1 and not job.lingers)
        if not stays:
            old.append(job)
    # The Job of the aggregators is numbered by the attempt.
    old += [job for job in context.seen.aggregator_jobs if job.run != memory.attempt or job.finished]
    return old


def delete_active(context: Context) -> tuple[Delete, ...]:
    """Return the deletion of the Jobs that may have a pod."""
    return delete(context, find_active(context))


def delete(context: Context, jobs: Iterable[BatchJob]) -> tuple[Delete, ...]:
    """Return the deletion of those of the Jobs that are not being deleted already."""
    return tuple(Delete(names.JOB.name, context.namespace, job.name, job.uid) for job in jobs if not job.leaving)
