"""The Kubernetes Jobs of a site's script and the objects that they need: which to write, and which to delete.  PURE"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from fedjob.api.base_orders import Census

from ... import names
from ...resources.observed import BatchJob, ObservedSite
from ...resources.plan import Create, Delete, Manifest
from ..common import refused, settings_digest
from ..common.diff import differing
from ..common.run import previous_run_alive
from . import peer_key, query_run, restrictions
from .context import Context
from .manifests import base_model, query, state, stopping
from .manifests import client as manifests
from .script_run import Script


def update_supporting_objects(context: Context) -> tuple[Manifest, ...]:
    """Return the objects that a run needs, as far as they are missing or outdated."""
    wanted = manifests.supporting_objects(context.client)
    if context.spec.query is not None:
        wanted += query.supporting_objects(context.client)
    if _has_pod_under_other_restrictions(context):
        # That pod must not start on its data with the noise of another assignment.
        wanted = [manifest for manifest in wanted if manifest["kind"] != names.CONFIG_MAP.name]
    return tuple(differing(wanted, context.seen.children))


def _has_pod_under_other_restrictions(context: Context) -> bool:
    """Return whether a pod may be alive whose Job was created under restrictions that have changed since."""
    unfinished = (job for job in context.seen.jobs if job.restrictions and not job.finished)
    if not any(_has_other_restrictions(context, job) for job in unfinished):
        return False
    return previous_run_alive(context.seen.pods) is not None


def add_missing_state_record(context: Context) -> tuple[Manifest, ...]:
    """Return the ConfigMap with the record of the state's folder, for a job that stopped under an earlier release.

    Such a job has to get its record before its code can be mended: see `manifests.state`.
    """
    children = context.seen.children
    lacks_record = context.client.state and not state.recorded(children)
    has_run = any(child.kind == names.CONFIG_MAP.name and child.owned for child in children)
    if lacks_record and has_run and not previous_run_alive(context.seen.pods):
        return (manifests.config_map(context.client),)
    return ()


def create_run(context: Context, run: int, *, is_first: bool) -> tuple[Create, ...]:
    """Return the Job for a run of the script, with its key for other sites."""
    key = peer_key.wanted(context.spec, context.client.owner.name)
    job = replace(manifests.job(context.client, run), peer_key=key)
    if context.spec.base is not None:
        job = base_model.add_census(job, Census(time=context.now.timestamp(), digests=context.seen.bases_in_use))
    return (job.the_first() if is_first else job,)


def delete_obsolete(context: Context, script: Script) -> tuple[Delete, ...]:
    """Return the Jobs to delete while the script should run: those of old runs, and an outdated one of this run."""
    jobs = context.seen.jobs
    old = _find_old_runs(jobs, script, context.spec.job.attempt)
    outdated = [job for job in jobs if job.run == script.run and _is_outdated(context, job)]
    return _delete(context.seen, old + outdated)


def _find_old_runs(jobs: tuple[BatchJob, ...], script: Script, attempt: int) -> list[BatchJob]:
    """Return the Jobs of runs that are over. That of the previous run stays for its log, unless it may have a pod."""
    runs_to_stop = {job.run for job in jobs if _may_have_pod(job)}
    if script.attempt == attempt:
        runs_to_stop.discard(script.run)
    runs_to_keep = {script.run, script.run - 1} - runs_to_stop
    return [job for job in jobs if job.run not in runs_to_keep]


def _is_outdated(context: Context, job: BatchJob) -> bool:
    """Return whether a Job must be created again: under new restrictions or settings, or as its stuck pods have changed."""
    if job.finished or job.leaving:
        return False
    if refused.is_stuck(job, context.seen.pods) and refused.is_outdated(job, manifests.job(context.client, job.run)):
        return True
    if settings_digest.has_changed(job, settings_digest.of_client(context.spec)):
        return True
    return _lacks_pinned_image(context, job) or _has_other_restrictions(context, job)


def _lacks_pinned_image(context: Context, job: BatchJob) -> bool:
    """Return whether a Job has started with a tag before its study was approved. A mirror changes only the name."""
    _, separator, digest = context.client.pinned_image.partition("@")
    return not job.image.endswith(separator + digest)


def _has_other_restrictions(context: Context, job: BatchJob) -> bool:
    return restrictions.have_changed(job, context.spec, context.client.policy, context.client.charged)


def delete_active(seen: ObservedSite) -> tuple[Delete, ...]:
    """Return the deletion of the Jobs that may have a pod."""
    return (*_delete(seen, (job for job in seen.jobs if _may_have_pod(job))), *query_run.delete_jobs(seen))


def close_network(seen: ObservedSite) -> tuple[Manifest, ...]:
    """Return the NetworkPolicy that cuts off the pods of an assignment that has run. The next run opens it again."""
    if not any(child.kind == names.NETWORK_POLICY.name and child.owned for child in seen.children):
        return ()
    return tuple(differing([stopping.closed_network_policy(seen.site_job)], seen.children))


def _may_have_pod(job: BatchJob) -> bool:
    return job.lingers or not job.finished


def _delete(seen: ObservedSite, jobs: Iterable[BatchJob]) -> tuple[Delete, ...]:
    """Return the deletion of those of the Jobs that are not being deleted already."""
    namespace = seen.site_job["metadata"]["namespace"]
    return tuple(Delete(names.JOB.name, namespace, job.name, job.uid) for job in jobs if not job.leaving)
