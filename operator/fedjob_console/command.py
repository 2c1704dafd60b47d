"""`fedjob console`: a console on loopback, with the rights of the user's kubeconfig."""

from __future__ import annotations

from fedjob.api.v1alpha1.names import FEDERATED_JOB, SITE_CATALOG, SITE_JOB
from fedjob.base.program import program
from fedjob.cluster.access import access_review, needs
from fedjob.cluster.client import Connection
from fedjob.cluster.errors import ApiFailure, ClusterError
from fedjob.cluster.sites.cluster_site import ClusterSite

from .cluster import create_console
from .login import LinkLogin
from .serving import serve_on_loopback
from .sessions import ALL_NAMESPACES, Person

_NOT_LISTABLE = (403, 404)  # the user lacks the permission, or the cluster lacks the kind


async def serve(cluster: Connection, port: int, *, all_namespaces: bool) -> None:
    """Serve the site and the jobs that the user may see. Raises ClusterError, ApiFailure and ConfigError."""
    site = ClusterSite(cluster)
    namespace = ALL_NAMESPACES if all_namespaces else cluster.namespace
    has_policy = (await site.get_policy()).spec is not None
    site_failure = await _try_listing(cluster, SITE_JOB.path(cluster.namespace), f"the SiteJobs {site.where}")
    hub_failure = await _try_listing(cluster, FEDERATED_JOB.path(namespace), "the jobs (federatedjobs.fedjob.dev)")
    shows_site = has_policy and site_failure is None
    if hub_failure is not None and (all_namespaces or not shows_site):
        raise ClusterError(await _explain_failure(cluster, hub_failure, site_failure, has_policy=has_policy))

    # A site's administrator may list jobs in the site's namespace too, where there usually are none.
    shows_hub = hub_failure is None and (all_namespaces or not shows_site or await _is_team(cluster))
    needed = [*(needs.site_console() if shows_site else ()), *(needs.hub_console() if shows_hub else ())]
    login = LinkLogin(Person(await site.look_up_user(), (namespace,)), f"{program()} console")
    title = "All teams" if all_namespaces else cluster.namespace
    console = create_console(cluster, login, title, shows_site=shows_site, shows_hub=shows_hub, needs=needed)
    await serve_on_loopback(console, login, port)


async def _is_team(cluster: Connection) -> bool:
    """Return whether the user finds a job or a catalog in the namespace. A team has catalogs before its first job."""
    for kind in (FEDERATED_JOB, SITE_CATALOG):
        try:
            found = await cluster.get(kind.path(cluster.namespace), "list jobs and catalogs", [("limit", "1")])
        except ApiFailure as e:
            if e.status not in _NOT_LISTABLE:
                raise
            continue
        if found["items"]:
            return True
    return False


async def _try_listing(cluster: Connection, path: str, what: str) -> ApiFailure | None:
    try:
        await cluster.get(path, f"list {what}", [("limit", "1")])
    except ApiFailure as e:
        if e.status not in _NOT_LISTABLE:
            raise
        return e
    return None


async def _explain_failure(
    cluster: Connection, of_hub: ApiFailure, of_site: ApiFailure | None, *, has_policy: bool
) -> str:
    """Return why there is nothing to show. The namespace may be that of a site, of jobs, or of neither."""
    if of_site is None and of_hub.no_such_kind:
        return f"namespace {cluster.namespace} has no site, and the cluster has no hub; name the site with -n"
    for_lead = await access_review.explain(cluster, of_hub, needs.hub_console())
    if of_site is None or of_site.denial is None:
        return for_lead
    for_approver = await access_review.explain(cluster, of_site, needs.site_console())
    return for_approver if has_policy else f"to follow studies: {for_lead}\nto approve jobs: {for_approver}"
