"""FederatedJobs on a cluster: find one, watch it, and read how it ended."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping
from typing import Any

from ..api.v1alpha1.names import FEDERATED_JOB, JOB_LABEL, ROLE_LABEL, SERVER, VOLUME_CLAIM
from ..api.v1alpha1.traits import Model
from ..api.v1alpha1.workflows import traits_of
from ..base.program import program
from .client import Connection
from .errors import ApiFailure, JobNotFound, StreamCut, Unreachable, not_found
from .kept.records import select_kept
from .watch import watch

Raw = Mapping[str, Any]

_PATIENCE_SECONDS = 60.0  # without a response, before a watch gives up
_PAUSE_SECONDS = 1.0
_WATCH_SECONDS = 240


async def find(cluster: Connection, name: str) -> Raw:
    """Return a job of the connection's namespace. Raises JobNotFound, with similar names."""
    what = f"get the job {name} in namespace {cluster.namespace} (federatedjobs.fedjob.dev)"
    try:
        job: Raw = await cluster.get(FEDERATED_JOB.path(cluster.namespace, name), what)
    except ApiFailure as e:
        if e.status != 404 or e.no_such_kind:
            raise
        if await _has_left_results(cluster, name):
            download = f"{program()} download {name} -n {cluster.namespace}"
            said = f"no job {name} in namespace {cluster.namespace}: it was deleted"
            raise JobNotFound(f"{said}; get its results with: {download}") from None
        there = await _names(cluster, cluster.namespace)
        here = None if there is None else [other for _, other in there]
        elsewhere = {namespace for namespace, other in await _names(cluster, "") or () if other == name}
        raise JobNotFound(not_found(name, cluster.namespace, here, elsewhere - {cluster.namespace})) from None
    return job


async def _has_left_results(cluster: Connection, name: str) -> bool:
    query = [("labelSelector", f"{JOB_LABEL}={name},{ROLE_LABEL}={SERVER}")]
    try:
        found = await cluster.get(VOLUME_CLAIM.path(cluster.namespace), "list persistentvolumeclaims", query)
    except ApiFailure:
        return False
    return bool(select_kept(found["items"], ()))


async def _names(cluster: Connection, namespace: str) -> list[tuple[str, str]] | None:
    """Return (namespace, name) of the namespace's jobs; None if listing them is not allowed."""
    try:
        found = await cluster.get(FEDERATED_JOB.path(namespace), "list jobs", [("limit", "500")])
    except ApiFailure:
        return None
    return [(raw["metadata"]["namespace"], raw["metadata"]["name"]) for raw in found["items"]]


async def changes(cluster: Connection, job: Raw) -> AsyncIterator[Raw]:
    """Yield the job, and again after each change until it is deleted. Reconnects when the watch is interrupted.

    Raises Unreachable or ApiFailure if the cluster does not respond for a minute.
    """
    path = FEDERATED_JOB.path(job["metadata"]["namespace"])
    what = "watch jobs (federatedjobs.fedjob.dev)"
    query = [("fieldSelector", f"metadata.name={job['metadata']['name']}")]
    latest: Raw | None = job
    while latest is not None:
        yield latest
        version = latest["metadata"]["resourceVersion"]
        try:
            async for change, news in watch(cluster, path, what, version, _WATCH_SECONDS, query):
                if change == "DELETED":
                    return
                latest = news
                yield latest
        except StreamCut, Unreachable:
            await asyncio.sleep(_PAUSE_SECONDS)
        except ApiFailure as e:
            if not e.passing:
                raise
            await asyncio.sleep(_PAUSE_SECONDS)
        latest = await _again(cluster, latest)


async def _again(cluster: Connection, job: Raw) -> Raw | None:
    """Return the current job, None if it was deleted or replaced by one of the same name. Retries for a minute."""
    metadata, loop = job["metadata"], asyncio.get_running_loop()
    path, until = FEDERATED_JOB.path(metadata["namespace"], metadata["name"]), loop.time() + _PATIENCE_SECONDS
    while True:
        try:
            now: Raw = await cluster.get(path, "get the job")
        except (ApiFailure, Unreachable) as e:
            if isinstance(e, ApiFailure) and e.status == 404:
                return None
            if loop.time() > until or (isinstance(e, ApiFailure) and not e.passing):
                raise
            await asyncio.sleep(_PAUSE_SECONDS)
        else:
            return now if now["metadata"]["uid"] == metadata["uid"] else None


def publishes(job: Raw) -> bool:
    """Return whether the job lets its server have the final model."""
    return bool((job["spec"]["workflow"].get("options") or {}).get("publish", True))


def has_global_model(job: Raw) -> bool:
    """Return whether the job's workflow makes one model for all sites."""
    return traits_of(job["spec"]["workflow"].get("type")).has_global_model


def has_failed(job: Raw) -> bool:
    """Return whether the job has failed, and is not resuming."""
    end = verdict(job)
    return end is not None and not end[0]


def trains_per_site(job: Raw) -> bool:
    """Return whether the job makes a model for each site, and no global one."""
    return traits_of(job["spec"]["workflow"].get("type")).model is Model.PER_SITE


def verdict(job: Raw) -> tuple[bool, str] | None:
    """Return whether the job completed, with its reason and message; None while it has not ended or is resuming."""
    if _is_resuming(job):
        return None
    for kind in ("Complete", "Failed"):
        found = condition(job, kind)
        if found.get("status") == "True":
            text = ": ".join(filter(None, (str(found.get("reason") or ""), str(found.get("message") or ""))))
            return kind == "Complete", text
    return None


def _is_resuming(job: Raw) -> bool:
    """Return whether a failed job is asked to continue, and the operator has not refused that."""
    status = job.get("status") or {}
    if condition(job, "Failed").get("status") != "True" or job["spec"].get("resumeAfterAttempt", 0) != status.get(
        "attempt"
    ):
        return False
    seen = status.get("observedGeneration") == job["metadata"]["generation"]
    return not (seen and condition(job, "Accepted").get("reason") == "NotResumable")


def condition(job: Raw, kind: str) -> Raw:
    """Return a condition of the job; empty if it has none of this type."""
    found = (job.get("status") or {}).get("conditions") or ()
    return next((entry for entry in found if entry["type"] == kind), {})
