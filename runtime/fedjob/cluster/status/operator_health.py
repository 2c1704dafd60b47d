"""Detection of a missing operator, without which a job makes no progress and no status can say so.

There are two signs, both timed by the API server's clock: a job whose latest change no operator has observed, and an
expired or missing Lease of the operator, which the chart makes readable to all users.
"""

from __future__ import annotations

import asyncio
from datetime import datetime
from typing import Any

from ...api.v1alpha1.names import FEDERATED_JOB, LEASE, OPERATOR_LEASE
from ...base.text.formatting import seconds_text
from ..client import Connection
from ..errors import ApiFailure, Unreachable
from ..jobs import Raw, verdict

_UNSEEN_SECONDS = 15.0  # an operator takes about a second, a new leader as long as the Lease lasts
_LEASE_LIVES = 3
_PAUSE_SECONDS = 0.5


async def neglect(cluster: Connection, job: Raw) -> str:
    """Return one line if no operator handles a job; "" if one does, the job has ended, or it cannot be determined."""
    if verdict(job) is not None:
        return ""
    namespace = (job.get("status") or {}).get("operatorNamespace") or ""
    since = unseen_since(job)
    if since is not None:
        waited = cluster.now() - since
        return unseen(job, waited, namespace) if waited > _UNSEEN_SECONDS else ""
    if not namespace:
        return ""
    try:
        lease = await cluster.get(LEASE.path(namespace, OPERATOR_LEASE), "get the operator's Lease")
    except ApiFailure as e:
        return removed(namespace) if e.status == 404 else ""  # else not readable
    except Unreachable:
        return ""
    return lapsed(lease, cluster.now())


def unseen_since(job: Raw) -> float | None:
    """Return the time of the job's last change if no operator has observed it yet, in seconds since the epoch."""
    metadata = job["metadata"]
    if ((job.get("status") or {}).get("observedGeneration") or 0) >= metadata["generation"]:
        return None
    changes = [
        entry.get("time") for entry in metadata.get("managedFields") or () if entry.get("subresource") != "status"
    ]
    return max(_seconds(moment) for moment in (metadata["creationTimestamp"], *changes) if moment)


def unseen(job: Raw, waited: float, namespace: str) -> str:
    """Return the message for a job whose latest change no operator has observed."""
    metadata = job["metadata"]
    where = f"kubectl -n {namespace or 'fedjob-system'} get pods"
    return (
        f"no operator has picked up {metadata['name']} for {seconds_text(waited)}: none is running, or none watches "
        f"namespace {metadata['namespace']}; an administrator can look for denied access in the operator's log, and "
        f"check its pods with: {where}"
    )


def removed(namespace: str) -> str:
    """Return the message for an operator whose Lease is gone, as it is with its namespace."""
    return f"no operator runs in namespace {namespace} any more, so this status is out of date; reinstall the hub"


def lapsed(lease: Raw, now: float) -> str:
    """Return the message for an operator that no longer renews its Lease; "" if it does."""
    spec: Any = lease.get("spec") or {}
    silent = now - _seconds(spec["renewTime"]) if spec.get("renewTime") else float("inf")
    if silent <= _LEASE_LIVES * float(spec.get("leaseDurationSeconds") or 10):
        return ""
    namespace = lease["metadata"]["namespace"]
    return (
        f"no operator has been active for {seconds_text(silent)}: running pods continue, but nothing is started, "
        f"stopped or updated until one is back; an administrator can check with: kubectl -n {namespace} get pods"
    )


async def observed(cluster: Connection, job: Raw) -> Raw:
    """Wait for an operator to observe the job, as long as one may take; return the job."""
    metadata, loop = job["metadata"], asyncio.get_running_loop()
    until = loop.time() + _UNSEEN_SECONDS
    while unseen_since(job) is not None and loop.time() < until:
        await asyncio.sleep(_PAUSE_SECONDS)
        job = await cluster.get(FEDERATED_JOB.path(metadata["namespace"], metadata["name"]), "get the job")
    return job


def _seconds(moment: str) -> float:
    return datetime.fromisoformat(moment).timestamp()
