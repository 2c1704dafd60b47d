"""A job that has its result: the clean-up by spec.cleanPodPolicy, and its deletion after the TTL.  PURE"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from fedjob.api.v1alpha1.adoption import adoption_of

from ....names import COMPLETE_ANNOTATION, ENDED_ANNOTATION, FEDERATED_JOB
from ....resources.observed import moment
from ....resources.plan import Delete, Manifest, Plan
from ...common import sidecars
from ...common.conditions import State
from ...common.diff import soonest
from ...common.manifests.meta import signed
from .. import assignments, cut_off, end, server_jobs, sites, tracking
from ..acceptance import ACCEPTED
from ..context import Context
from ..persisted import PersistedState
from ..sites import SiteView
from ..status import compose


def plan(context: Context, memory: PersistedState, *, refusal: State | None = None) -> Plan:
    """Return the plan for a job that has ended. refusal: why it cannot continue yet; it has no TTL meanwhile."""
    ttl_seconds = None if refusal else _seconds_until_deletion(context, memory)
    if ttl_seconds is not None and ttl_seconds <= 0:
        return _delete_job(context)

    views = _view_sites(context)
    lingering, sidecar_seconds = sidecars.after_the_end(context.seen.server_jobs, context.namespace, context.now)
    at_the_hub = replace(
        _report_end(context, memory, refusal or ACCEPTED, views),
        delete=_clean_up_server(context, lingering),
        again=soonest(ttl_seconds, sidecar_seconds),
    )

    grace_seconds = _seconds_of_grace(context, memory)
    if grace_seconds > 0:
        return replace(at_the_hub, again=soonest(at_the_hub.again, grace_seconds))
    if _is_complete(memory):
        at_the_hub = cut_off.add_warning(at_the_hub, cut_off.find_new(views, context.known_sites))
    site_jobs = _choose_remaining_site_jobs(context, memory, views)
    return replace(
        at_the_hub,
        apply=context.select_writes(site_jobs),
        delete=at_the_hub.delete + assignments.delete_unwanted(context.seen, site_jobs),
    )


def _seconds_until_deletion(context: Context, memory: PersistedState) -> float | None:
    """Return what is left of spec.ttlSecondsAfterFinished, None if the job stays."""
    ttl_seconds = context.spec.ttl_seconds_after_finished
    if ttl_seconds is None:
        return None
    if context.seen.awaited and _is_complete(memory):
        return None  # until another job has copied its model
    seconds = _seconds_since_end(context, memory)
    if adopted_at := moment(adoption_of(context.seen.job).get("time")):  # or a restored model would go at once
        seconds = min(seconds, (context.now - adopted_at).total_seconds())
    return ttl_seconds - seconds


def _delete_job(context: Context) -> Plan:
    uid = context.seen.job["metadata"]["uid"]
    version = context.seen.job["metadata"]["resourceVersion"]  # a precondition, as the job may be resumed by now
    return Plan(delete=(Delete(FEDERATED_JOB.name, context.namespace, context.job.metadata.name, uid, version),))


def _view_sites(context: Context) -> tuple[SiteView, ...]:
    """Return the job's sites. A revocation shows only while a server is left that has to learn of it."""
    has_server = any(not job.finished for job in context.seen.server_jobs)
    keeps_server = has_server and context.spec.clean_pod_policy == "None"
    return sites.views(context.spec, context.seen, context.completed_rounds, over=not keeps_server)


def _report_end(context: Context, memory: PersistedState, accepted: State, views: Sequence[SiteView]) -> Plan:
    facts = replace(
        context.gather_facts(memory, accepted),
        views=end.ended_sites(views, context.known_sites),
        tracking=tracking.at_the_end(context.seen, context.job, context.settings.tracking, memory.server.run),
    )
    return compose(facts)


def _clean_up_server(context: Context, lingering: Sequence[Delete]) -> tuple[Delete, ...]:
    """Return the hub's Jobs to delete. lingering: finished ones whose pods an injected sidecar keeps running."""
    # Aggregators never end by themselves, and hold updates.
    aggregators = server_jobs.delete(context, context.seen.aggregator_jobs)
    if context.spec.clean_pod_policy == "All":
        return (*aggregators, *server_jobs.delete(context, context.seen.server_jobs))
    if context.spec.clean_pod_policy == "None":
        return (*aggregators, *lingering)
    unfinished = [job for job in context.seen.server_jobs if not job.finished]
    return (*aggregators, *lingering, *server_jobs.delete(context, unfinished))


def _seconds_of_grace(context: Context, memory: PersistedState) -> float:
    """Return the seconds that the scripts have left to exit by themselves. Those of a failed job have none."""
    grace_seconds = context.settings.finish_grace_seconds if _is_complete(memory) else 0.0
    return grace_seconds - _seconds_since_end(context, memory)


def _choose_remaining_site_jobs(context: Context, memory: PersistedState, views: Sequence[SiteView]) -> list[Manifest]:
    """Return the SiteJobs that stay after the grace period. A site that is approved again gets no new one."""
    remaining = {site_job.site for site_job in context.seen.site_jobs}
    with_pods: set[str] = set()
    if context.spec.clean_pod_policy == "All":
        # A denial has to outlive the clean-up, as the job may be resumed.
        remaining = {site_job.site for site_job in context.seen.site_jobs if site_job.denied}
    elif context.spec.clean_pod_policy == "None":
        # Running pods may stay, but none restarts.
        with_pods = {view.name for view in views if view.state == "Running"}
    remaining_views = [view for view in views if view.name in remaining]
    site_jobs = assignments.build(context, memory, remaining_views, with_pods=with_pods)
    return [_mark_ended(each, is_complete=_is_complete(memory)) for each in site_jobs]


def _mark_ended(site_job: Manifest, *, is_complete: bool) -> Manifest:
    """Return a SiteJob that tells its site of the job's end, which its spec does not distinguish from a pause."""
    metadata = site_job["metadata"]
    marks = {COMPLETE_ANNOTATION: "true"} if is_complete else {}
    annotations = {**metadata["annotations"], ENDED_ANNOTATION: "true", **marks}
    return signed({**site_job, "metadata": {**metadata, "annotations": annotations}})


def _is_complete(memory: PersistedState) -> bool:
    return memory.verdict is not None and memory.verdict.complete


def _seconds_since_end(context: Context, memory: PersistedState) -> float:
    ended_at = memory.ended_at or context.now
    return (context.now - ended_at).total_seconds()
