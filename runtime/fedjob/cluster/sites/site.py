"""A site's jobs and policy, wherever they are stored: finding a job, recording a decision, and awaiting the operator."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from datetime import datetime
from typing import Final, Protocol

from ...base.text.formatting import names_text
from ...trust.approvals.answers import Patch, add_time
from ...trust.approvals.history import History
from ...trust.approvals.register import Register
from ...trust.approvals.stored import Raw, StoredJob, StoredPolicy, choose, is_named
from ...trust.audit.logs import Logs
from ..errors import EXIT_USAGE, ClusterError

_TRIES: Final = 10
_POLL_SECONDS: Final = 0.25


class Site(Protocol):
    """The store of one site. Its methods raise ClusterError, and on a cluster ApiFailure."""

    @property
    def reads_all_logs(self) -> bool:
        """Whether `read_audit_logs` includes the archive and the logs of all clients."""

    @property
    def where(self) -> str:
        """The site for a message, such as "in namespace hospital-a"."""

    def read_time(self) -> datetime:
        """Return the time by the store's clock."""

    def list_jobs(self, name: str | None = None) -> AsyncIterator[StoredJob]:
        """Yield all SiteJobs, or the one with this name."""

    async def read_history(self) -> History:
        """Return the index of the site's decisions, which is empty if the user may not read it."""

    async def read_record(self, name: str) -> Raw:
        """Return the ConfigMap of a decision, empty if it does not exist."""

    async def remove_record(self, name: str) -> None:
        """Delete the ConfigMap of a decision."""

    async def read_studies(self) -> Register:
        """Return the register of approved studies, which has a problem if the user may not read it."""

    async def write_studies(self, register: Register) -> bool:
        """Store that register; return False if it has changed since it was read."""

    async def read_audit_logs(self) -> Logs:
        """Return the audit logs that can be read without starting a pod."""

    async def get_policy(self) -> StoredPolicy:
        """Return the site's policy, which is unknown if the user may not read it, and any outage of its operator."""

    async def require_site(self, policy: StoredPolicy) -> None:
        """Raise ClusterError if a store without SiteJobs is not that of a site either."""

    async def patch(self, job: StoredJob, patch: Patch) -> StoredJob | None:
        """Return a SiteJob after a merge patch; None if it has changed or is gone."""

    async def stop_script(self, job: StoredJob) -> str:
        """Stop a denied job's script without the operator. Return "", or else how an administrator can stop it.

        It can be repeated, and raises nothing: the denial is recorded, which an error would hide.
        """

    async def look_up_user(self) -> str | None:
        """Return the user's name, None if it is unknown."""

    def write_listing_command(self) -> str:
        """Return the command that lists all jobs of the site."""


class Place(Protocol):
    """The site that a command works on, as its options name it."""

    def run[Result](self, work: Callable[[Site], Awaitable[Result]], *, decides: bool = False) -> Result:
        """Connect and return the result of `work`. Exits on an error. decides: the command records a decision."""

    def write_command(self, *words: str) -> str:
        """Return a command for the same site, for the user to copy."""


class AmbiguousNameError(ClusterError):
    """Several SiteJobs have the name that the user has given."""

    exit_code = EXIT_USAGE


async def find_job(site: Site, name: str, digest: str | None = None) -> StoredJob:
    """Return the SiteJob that the user means. digest: the one that they have named, if any. Raises ClusterError."""
    named = [job async for job in site.list_jobs() if is_named(job, name)]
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
    await site.require_site(await site.get_policy())
    listing = f"list its jobs with: {site.write_listing_command()}"
    members = [job.job async for job in site.list_jobs() if job.has_scope and f"/{name}-" in job.job]
    remedy = f"to decide on a series, name one of its jobs, such as {min(members)}" if members else listing
    raise ClusterError(f"no job {name} at the site {site.where}; {remedy}")


def _list_namesakes(name: str, jobs: Sequence[StoredJob]) -> str:
    if len({job.job for job in jobs}) == len(jobs):
        choices = [job.job for job in jobs]
    else:
        choices = [f"{job.name} ({job.job} at site {job.site})" for job in jobs]
    return f"{len(jobs)} jobs are named {name}; name one of them: {names_text(choices, 10)}"


async def reread_job(site: Site, job: StoredJob) -> StoredJob | None:
    """Return a SiteJob as it is now, None if it was deleted."""
    found = [each async for each in site.list_jobs(job.name)]
    return next((each for each in found if each.raw["metadata"]["uid"] == job.raw["metadata"]["uid"]), None)


async def record(
    site: Site, job: StoredJob, build_patch: Callable[[StoredJob], Patch | None]
) -> tuple[StoredJob, bool]:
    """Store a decision. Return the SiteJob, and whether it had to be changed. Raises what `build_patch` does.

    A patch applies only to the version that it was built from, so each conflict has the job checked again.
    """
    for _ in range(_TRIES):
        current = await reread_job(site, job)
        if current is None:
            raise ClusterError(f"{job.job} was removed from the site, so nothing was decided")
        patch = build_patch(current)
        if patch is None:
            return current, False
        if (patched := await site.patch(current, add_time(patch, site.read_time()))) is not None:
            return patched, True
    raise ClusterError(f"{job.job} keeps changing, so nothing was decided; try again, or suspend the site")


async def await_verdict(site: Site, job: StoredJob, seconds: float) -> StoredJob | None:
    """Return a SiteJob once the operator has judged it, or as it is after `seconds`; None if it was deleted."""
    loop = asyncio.get_running_loop()
    deadline = loop.time() + seconds
    current: StoredJob | None = job
    while current is not None and not current.is_judged and loop.time() < deadline:
        await asyncio.sleep(_POLL_SECONDS)
        current = await reread_job(site, job)
    return current


async def await_stop(site: Site, seconds: float, name: str | None = None) -> list[StoredJob]:
    """Wait for the scripts that the operator is stopping, or for that of one SiteJob. Return those that may still run."""
    loop = asyncio.get_running_loop()
    deadline = loop.time() + seconds
    while True:
        stopping = [job async for job in site.list_jobs(name) if job.is_stopping]
        if not stopping or loop.time() >= deadline:
            return stopping
        await asyncio.sleep(_POLL_SECONDS)


async def enforce_denial(site: Site, job: StoredJob) -> str | None:
    """Stop the script of a job whose denial the operator has not applied.

    Returns None if that is not necessary, else the result of `Site.stop_script`.
    """
    must_stop = job.has_open_denial and job.may_run and not job.is_stopping
    return await site.stop_script(job) if must_stop else None
