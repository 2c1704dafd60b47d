"""A site's jobs and policy on its API server: reading them, recording a decision, and awaiting the operator."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final

from ...api.v1alpha1.names import SITE_JOB, SITE_POLICY
from ...api.v1alpha1.policy import POLICY_NAME
from ...approvals.answers import Patch
from ...approvals.stored import StoredJob, StoredPolicy, choose, is_named, read_policy
from ...text.formatting import names_text
from ..cluster.errors import ApiFailure, ClusterError, Unreachable
from ..cluster.runner import EXIT_USAGE, program

if TYPE_CHECKING:
    from ..cluster.client import Connection, Query

_PAGE_SIZE: Final = "100"
_TRIES: Final = 10
_POLL_SECONDS: Final = 0.25


class AmbiguousNameError(ClusterError):
    """Several SiteJobs have the name that the user has given."""

    exit_code = EXIT_USAGE


def read_time(cluster: Connection) -> datetime:
    """Return the time by the API server's clock."""
    return datetime.fromtimestamp(cluster.now(), UTC)


async def list_jobs(cluster: Connection, query: Query = ()) -> AsyncIterator[StoredJob]:
    """Yield the SiteJobs of the namespace. All reads are lists, so that `list` is the only permission they need."""
    what = f"list the SiteJobs in namespace {cluster.namespace}"
    token = ""
    while True:
        paged = [*query, ("limit", _PAGE_SIZE), ("continue", token)]
        try:
            page = await cluster.get(SITE_JOB.path(cluster.namespace), what, paged)
        except ApiFailure as e:
            if e.no_such_kind:
                raise ClusterError(f"{cluster.server} has no fedjob site; choose its cluster with --context") from e
            raise
        for raw in page["items"]:
            yield StoredJob(raw)
        token = page["metadata"].get("continue") or ""
        if not token:
            return


async def get_policy(cluster: Connection) -> StoredPolicy:
    """Return the site's policy, which is unknown if the user may not read it."""
    path = SITE_POLICY.path(cluster.namespace, POLICY_NAME)
    try:
        return read_policy(await cluster.get(path, f"get the SitePolicy of namespace {cluster.namespace}"))
    except ApiFailure as e:
        if e.status == 404:
            return StoredPolicy()
        if e.status == 403:
            return StoredPolicy(why_unknown="you may not read the SitePolicy (get sitepolicies.fedjob.dev)")
        raise


async def require_site(cluster: Connection, policy: StoredPolicy) -> None:
    """Raise ClusterError if a namespace without SiteJobs of its own has no policy either."""
    if policy.spec is not None or policy.why_unknown:
        return
    try:
        found = await cluster.get(SITE_POLICY.path(""), "list SitePolicies", [("limit", _PAGE_SIZE)])
    except ApiFailure:
        found = {"items": []}  # only a hint
    namespaces = sorted(raw["metadata"]["namespace"] for raw in found["items"])
    hint = f"; there are sites in {names_text(namespaces)}" if namespaces else ""
    raise ClusterError(
        f"namespace {cluster.namespace} has no site, as it has no SitePolicy; name the site's namespace with -n, "
        f"and its cluster with --context{hint}"
    )


async def find_job(cluster: Connection, name: str, digest: str | None = None) -> StoredJob:
    """Return the SiteJob that the user means. digest: the one that they have named, if any. Raises ClusterError."""
    named = [job async for job in list_jobs(cluster) if is_named(job, name)]
    found = choose([job for job in named if not job.is_remote], name, digest)
    if len(found) == 1:
        return found[0]
    if found and digest is not None:
        raise ClusterError(f"no job named {name} has that digest, so nothing was decided; review the job again")
    if found:
        raise AmbiguousNameError(_list_namesakes(name, found))
    if named:
        sites = names_text(sorted({job.site for job in named}))
        raise ClusterError(
            f"this is the hub's copy of {name} for {sites}; a site in another cluster decides there, so choose its "
            "cluster with --context and its namespace with -n"
        )
    await require_site(cluster, await get_policy(cluster))
    listing = f"{program()} approvals --all -n {cluster.namespace}"
    raise ClusterError(f"no job {name} at the site in namespace {cluster.namespace}; list its jobs with: {listing}")


def _list_namesakes(name: str, jobs: Sequence[StoredJob]) -> str:
    if len({job.job for job in jobs}) == len(jobs):
        choices = [job.job for job in jobs]
    else:
        choices = [f"{job.name} ({job.job} at site {job.site})" for job in jobs]
    return f"{len(jobs)} jobs are named {name}; name one of them: {names_text(choices, 10)}"


async def reread_job(cluster: Connection, job: StoredJob) -> StoredJob | None:
    """Return a SiteJob as it is now, None if it was deleted."""
    found = [each async for each in list_jobs(cluster, [("fieldSelector", f"metadata.name={job.name}")])]
    return next((each for each in found if each.raw["metadata"]["uid"] == job.raw["metadata"]["uid"]), None)


async def record(
    cluster: Connection, job: StoredJob, build_patch: Callable[[StoredJob], Patch | None]
) -> tuple[StoredJob, bool]:
    """Store a decision. Return the SiteJob, and whether it had to be changed. Raises what `build_patch` does.

    A patch applies only to the version that it was built from, so each conflict has the job checked again.
    """
    from ..cluster.client import FIELD_MANAGER, MERGE  # here, so that a missing package is reported on connecting

    what = f"record a decision on the SiteJob {job.name} in namespace {cluster.namespace}"
    path = SITE_JOB.path(cluster.namespace, job.name)
    query = [("fieldManager", FIELD_MANAGER), ("fieldValidation", "Strict")]
    for _ in range(_TRIES):
        current = await reread_job(cluster, job)
        if current is None:
            raise ClusterError(f"{job.job} was removed from the site, so nothing was decided")
        patch = build_patch(current)
        if patch is None:
            return current, False
        try:
            _, patched = await cluster.call("PATCH", path, what, query=query, body=patch, content=MERGE)
        except ApiFailure as e:
            if e.status not in (404, 409):
                raise
        except Unreachable as e:
            raise ClusterError(f"{e}; the decision may have been recorded, so repeat this command") from e
        else:
            return StoredJob(patched), True
    raise ClusterError(f"{job.job} keeps changing, so nothing was decided; try again, or suspend the site")


async def await_verdict(cluster: Connection, job: StoredJob, seconds: float) -> StoredJob | None:
    """Return a SiteJob once the operator has judged it, or as it is after `seconds`; None if it was deleted."""
    loop = asyncio.get_running_loop()
    deadline = loop.time() + seconds
    current: StoredJob | None = job
    while current is not None and not current.is_judged and loop.time() < deadline:
        await asyncio.sleep(_POLL_SECONDS)
        current = await reread_job(cluster, job)
    return current
