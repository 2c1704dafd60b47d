"""The permissions that each command needs in its namespace, so that one request to an administrator suffices.  PURE

A command passes its list to `on_cluster`. docs/reference/permissions.md has the same lists for people.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from ...api.v1alpha1.names import AUTHORITY_SECRET
from .rights import Right, rights

_JOBS: Final = "federatedjobs.fedjob.dev"
_REPORTS: Final = "jobreports.fedjob.dev"
_SITES: Final = "federatedsites.fedjob.dev"
_APPLY: Final = "get create patch"

POD_LOGS: Final = (Right("list", "pods"), Right("get", "pods/log"))
# The Jobs and LimitRanges tell which pod the namespace admits. The pod's name is generated, so no rule can name it.
_HELPER_POD: Final = (
    *rights("get list create delete", "pods"),
    *rights("get create", "pods/exec"),  # a WebSocket begins with a GET; Kubernetes 1.35 also checks `create`
    Right("list", "jobs.batch"),
    Right("list", "limitranges"),
)
SERVER_VOLUME: Final = (*_HELPER_POD, Right("list", "persistentvolumeclaims"))


def job(name: str, verbs: str = "", *, watch: bool = False) -> list[Right]:
    """Return the permissions to get one job, and to apply further verbs to it."""
    needed = rights(f"get {verbs}", _JOBS, name)
    return [*needed, Right("watch", _JOBS, name)] if watch else needed


def get(name: str | None, *, as_table: bool) -> list[Right]:
    """Return the permissions of `fedjob get`. The API server renders a table from a list, also for one job."""
    if name is None:
        return [Right("list", _JOBS)]
    return job(name, "list" if as_table else "")


def submit(name: str, *, creates: bool, watch: bool, uploads: bool) -> list[Right]:
    """Return the permissions of `fedjob submit`. A server-side apply lets a rule for `create` name its object."""
    needed = job(name, "create patch" if creates else "patch", watch=watch)
    return [*needed, *SERVER_VOLUME] if uploads else needed


def resume(name: str, *, lists_claims: bool) -> list[Right]:
    """Return the permissions of `fedjob resume`."""
    needed = job(name, "patch")
    return [*needed, Right("list", "persistentvolumeclaims")] if lists_claims else needed


def job_files(name: str, verbs: str = "", *, watch: bool = False) -> list[Right]:
    """Return the permissions of `job`, and those to reach the volume of the job's server."""
    return [*job(name, verbs, watch=watch), *SERVER_VOLUME]


def list_results() -> list[Right]:
    """Return the permissions of `fedjob results list`."""
    return [Right("list", _JOBS), Right("list", "persistentvolumeclaims")]


def delete_results(name: str) -> list[Right]:
    """Return the permissions of `fedjob results delete`. The claim's name is not known in advance."""
    return [*job(name), *rights("list delete", "persistentvolumeclaims")]


def report(name: str) -> list[Right]:
    """Return the permissions of `fedjob report` for a job whose report the hub has stored."""
    return [*job(name), Right("get", _REPORTS, name)]


def site(name: str, verbs: str) -> list[Right]:
    """Return the permissions to get one FederatedSite, and to apply further verbs to it."""
    return rights(f"get {verbs}", _SITES, name)


def site_claim(claim: str = "") -> list[Right]:
    """Return the permissions to read a claim of a site. claim: "" if its name is not known yet."""
    policy = Right("get", "sitepolicies.fedjob.dev", "default")
    return [policy, Right("get", "persistentvolumeclaims", claim), *_HELPER_POD]


def audit_log(*, clients: bool) -> list[Right]:
    """Return the permissions to read the operator's audit log, and optionally those of the clients."""
    needed = [Right("list", "configmaps")]
    return [*needed, *site_claim()] if clients else needed


def approvals(*, decides: bool = False) -> list[Right]:
    """Return the permissions to review the jobs of a site, and optionally to approve and deny them."""
    policy = Right("get", "sitepolicies.fedjob.dev", "default")
    return [*rights("list patch" if decides else "list", "sitejobs.fedjob.dev"), policy]


def site_console() -> list[Right]:
    """Return the permissions of `fedjob console` at a site."""
    return [*approvals(decides=True), Right("watch", "sitejobs.fedjob.dev"), *audit_log(clients=False)]


def hub_console() -> list[Right]:
    """Return the permissions of `fedjob console` in a namespace of jobs."""
    return [*rights("get list watch", _JOBS), Right("get", _REPORTS), Right("list", "sitecatalogs.fedjob.dev")]


def hub_backup(hub: str) -> list[Right]:
    """Return the permissions of `fedjob hub backup` that are known before it has listed the jobs."""
    return [
        Right("get", "secrets", AUTHORITY_SECRET, hub),
        Right("list", _SITES, "", hub),
        Right("list", _JOBS, "", ""),
    ]


def volume_backup() -> list[Right]:
    """Return the permissions of `fedjob hub backup` in the namespace of a job that has a volume."""
    return [Right("get", "persistentvolumeclaims"), *SERVER_VOLUME]


def hub_restore(hub: str, sites: Sequence[str], jobs: Sequence[tuple[str, str, str]]) -> list[Right]:
    """Return the permissions of `fedjob hub restore`. jobs: namespace, name, and name of the claim or "" of each."""
    needed = [Right("get", "customresourcedefinitions.apiextensions.k8s.io", _JOBS, "")]
    needed += [Right("get", "namespaces", name, "") for name in (hub, *(namespace for namespace, _, _ in jobs))]
    at_the_hub = rights(_APPLY, "secrets", AUTHORITY_SECRET)
    for name in sites:
        at_the_hub += [*rights(_APPLY, _SITES, name), Right("patch", f"{_SITES}/status", name)]
    needed += [right.within(hub) for right in at_the_hub]
    for namespace, name, claim in jobs:
        of_job = rights(_APPLY, _JOBS, name)
        if claim:
            of_job += [*rights(_APPLY, "persistentvolumeclaims", claim), *SERVER_VOLUME]
        needed += [right.within(namespace) for right in of_job]
    return list(dict.fromkeys(needed))
