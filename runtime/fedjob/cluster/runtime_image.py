"""The hub's default image of scripts, as far as the user may read it."""

from __future__ import annotations

from typing import Any

from ..api.v1alpha1.names import FEDERATED_JOB, SITE_CATALOG
from .client import Connection
from .errors import ApiFailure

_OPERATOR = [("labelSelector", "app.kubernetes.io/name=fedjob-operator")]
_ARGUMENT = "--runtime-image="


async def find_runtime_image(cluster: Connection) -> str:
    """Return the image of jobs without `trainer.image`, "" if it is unknown. Raises ClusterError."""
    return (
        await _read_from_catalog(cluster) or await _read_from_operator(cluster) or await _read_from_latest_job(cluster)
    )


async def list_if_allowed(cluster: Connection, path: str, query: list[tuple[str, str]]) -> list[Any]:
    """Return the objects of a collection, or none if the user may not list it. Raises ClusterError."""
    try:
        return list((await cluster.get(path, f"list {path.rpartition('/')[2]}", query))["items"])
    except ApiFailure as e:
        if e.status in (403, 404):
            return []
        raise


async def _read_from_catalog(cluster: Connection) -> str:
    catalogs = await list_if_allowed(cluster, SITE_CATALOG.path(cluster.namespace), [("limit", "1")])
    return str(catalogs[0]["spec"].get("runtimeImage", "")) if catalogs else ""


async def _read_from_operator(cluster: Connection) -> str:
    operators = await list_if_allowed(cluster, "/apis/apps/v1/deployments", _OPERATOR)
    containers = [each for operator in operators for each in operator["spec"]["template"]["spec"]["containers"]]
    words = (word for container in containers for word in container.get("args") or ())
    images: set[str] = {word.removeprefix(_ARGUMENT) for word in words if word.startswith(_ARGUMENT)}
    return images.pop() if len(images) == 1 else ""


async def _read_from_latest_job(cluster: Connection) -> str:
    jobs = await list_if_allowed(cluster, FEDERATED_JOB.path(cluster.namespace), [])
    started = [job for job in jobs if (job.get("status") or {}).get("runtimeImage")]
    if not started:
        return ""
    latest = max(started, key=lambda job: job["metadata"]["creationTimestamp"])
    return str(latest["status"]["runtimeImage"])
