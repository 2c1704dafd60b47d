"""What the cluster tells about the image to build, as far as the user may read it."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from ...api.v1alpha1.names import FEDERATED_JOB
from ...cluster.client import Connection
from ...cluster.errors import ApiFailure, ClusterError

_OPERATOR = [("labelSelector", "app.kubernetes.io/name=fedjob-operator")]
_ARGUMENT = "--runtime-image="


@dataclass(frozen=True)
class Hub:
    """namespace: of the user's jobs. platform: of all nodes; "" if they differ or cannot be listed."""

    runtime_image: str
    namespace: str
    platform: str


async def asked(cluster: Connection) -> Hub:
    """Return the hub's settings. Raises ClusterError if its runtime image is unknown."""
    operators = await _listed(cluster, "/apis/apps/v1/deployments", _OPERATOR)
    containers = [each for operator in operators for each in operator["spec"]["template"]["spec"]["containers"]]
    words = (word for container in containers for word in container.get("args") or ())
    images = {word.removeprefix(_ARGUMENT) for word in words if word.startswith(_ARGUMENT)}
    if len(images) != 1:  # most users cannot see the operator, but every job's status has the image
        what = f"list jobs (federatedjobs.fedjob.dev) in namespace {cluster.namespace}"
        jobs = (await cluster.get(FEDERATED_JOB.path(cluster.namespace), what))["items"]
        started = [job for job in jobs if (job.get("status") or {}).get("runtimeImage")]
        if not started:
            raise ClusterError(f"no operator is visible to you, and namespace {cluster.namespace} has no job yet")
        images = {max(started, key=lambda job: job["metadata"]["creationTimestamp"])["status"]["runtimeImage"]}
    nodes = await _listed(cluster, "/api/v1/nodes", [])
    platforms = {f"linux/{node['status']['nodeInfo']['architecture']}" for node in nodes}
    return Hub(images.pop(), cluster.namespace, platforms.pop() if len(platforms) == 1 else "")


async def _listed(cluster: Connection, path: str, query: list[tuple[str, str]]) -> list[Any]:
    try:
        return list((await cluster.get(path, f"list {path.rpartition('/')[2]}", query))["items"])
    except ApiFailure as e:
        if e.status in (403, 404):
            return []
        raise
