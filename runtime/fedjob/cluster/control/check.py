"""`fedjob submit --check`: ask every site whether it accepts a job, without starting it."""

from __future__ import annotations

import asyncio
import contextlib
from typing import Any

from ..client import Connection
from ..errors import JobStateError
from ..jobs import Raw, changes, condition, verdict
from .lifecycle import apply, existing

ANSWER_SECONDS = 30.0  # a site in another cluster may be reconnecting


async def ask_sites(cluster: Connection, document: dict[str, Any]) -> Raw:
    """Submit a job suspended, and return it once its sites have answered, or after `ANSWER_SECONDS`.

    Raises ClusterError if the job is running, as the check would suspend it.
    """
    name, namespace = document["metadata"]["name"], document["metadata"]["namespace"]
    before = await existing(cluster, namespace, name)
    if before is not None and verdict(before) is None and not before["spec"].get("suspend"):
        raise JobStateError(f"{name} is already running in namespace {namespace}; --check would suspend it")
    latest, _ = await apply(cluster, {**document, "spec": {**document["spec"], "suspend": True}})
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(ANSWER_SECONDS):
            async for job in changes(cluster, latest):
                latest = job
                if has_answers(job):
                    break
    return latest


def has_answers(job: Raw) -> bool:
    """Return whether the hub refuses the job, or every site has answered."""
    status = job.get("status") or {}
    if (status.get("observedGeneration") or 0) < job["metadata"]["generation"]:
        return False
    if condition(job, "Accepted").get("status") == "False":
        return True
    return condition(job, "Admitted").get("reason") == "Suspended" and not silent_sites(job)


def silent_sites(job: Raw) -> list[str]:
    """Return the sites that have not answered yet."""
    sites = (job.get("status") or {}).get("sites") or ()
    told = {site["name"] for site in sites if site["state"] not in ("Assigning", "Assigned") or site.get("reason")}
    return [site["name"] for site in job["spec"]["sites"] if site["name"] not in told]
