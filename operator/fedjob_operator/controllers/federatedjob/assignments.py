"""The assignments of a job: which SiteJobs the hub writes for its sites, and which it deletes.  PURE"""

from __future__ import annotations

from collections.abc import Container, Iterable, Sequence

from ...names import SITE_JOB
from ...resources.observed import Observed, SiteJob
from ...resources.plan import Delete, Manifest
from ..common.diff import differing
from . import revocation, sites
from .context import Context
from .manifests import site_job as manifests
from .manifests.server import ServerContext
from .persisted import PersistedState
from .sites import SiteView
from .volume_record import adopted_earlier_rounds


def build(
    context: Context, memory: PersistedState, views: Iterable[SiteView], *, with_pods: Container[str]
) -> list[Manifest]:
    """Return a SiteJob for each of these sites that the job may use.

    with_pods: names of the sites that may run pods. The SiteJobs of the others are suspended.
    """
    manifest_input = context.make_manifest_input(memory)
    known_sites = context.known_sites
    site_jobs = []
    for view in views:
        if revocation.of_site(view.name, context.seen, known_sites.get(view.name, {})):
            continue
        if context.seen.sites[view.name].place(context.namespace) in context.seen.forbidden:
            continue  # the operator has no access to the site's namespace
        site_jobs.append(_build_site_job(context, manifest_input, view, suspend=view.name not in with_pods))
    return site_jobs


def _build_site_job(context: Context, manifest_input: ServerContext, view: SiteView, *, suspend: bool) -> Manifest:
    """Return one site's SiteJob, in the form that its kind of site needs."""
    site = context.seen.sites[view.name]
    joined_after = adopted_earlier_rounds(context.seen.job).get(view.name, context.completed_rounds)
    earlier_rounds = manifests.earlier_rounds(view.name, context.seen.site_jobs, joined_after)
    if site.remote:
        return manifests.remote_site_job(
            manifest_input, view.name, forgiven=view.forgiven, suspend=suspend, earlier=earlier_rounds
        )
    namespace = site.place(context.namespace)
    site_job = manifests.site_job(
        manifest_input, view.name, namespace, forgiven=view.forgiven, suspend=suspend, earlier=earlier_rounds
    )
    return manifests.under_policy(site_job, context.seen.policies.get(namespace, ""))


def drop_stale_refusals(seen: Observed, views: Sequence[SiteView], wanted: Iterable[Manifest]) -> tuple[SiteView, ...]:
    """Return the views without the refusals of assignments that the wanted SiteJobs are about to change."""
    changing = {site_job["spec"]["site"] for site_job in differing(wanted, seen.children)}
    return sites.unjudged(views, changing)


def delete_unwanted(seen: Observed, wanted: Iterable[Manifest]) -> tuple[Delete, ...]:
    """Return the deletion of every SiteJob that is not among the wanted ones."""
    kept = {(site_job["metadata"]["namespace"], site_job["metadata"]["name"]) for site_job in wanted}
    unwanted = [site_job for site_job in seen.site_jobs if (site_job.namespace, site_job.name) not in kept]
    # Deleting a SiteJob would lift its denial, and the job could return to that site.
    return _delete(seen, (site_job for site_job in unwanted if not site_job.denied))


def delete_all(seen: Observed) -> tuple[Delete, ...]:
    """Return the deletion of all SiteJobs of the job."""
    return _delete(seen, seen.site_jobs)


def _delete(seen: Observed, site_jobs: Iterable[SiteJob]) -> tuple[Delete, ...]:
    """Return the deletion of these SiteJobs, except in namespaces that the operator has no access to."""
    reachable = (site_job for site_job in site_jobs if site_job.namespace not in seen.forbidden)
    return tuple(Delete(SITE_JOB.name, site_job.namespace, site_job.name, site_job.uid) for site_job in reachable)
