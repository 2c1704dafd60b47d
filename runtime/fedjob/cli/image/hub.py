"""What the cluster tells about the image to build, as far as the user may read it."""

from __future__ import annotations

from dataclasses import dataclass

from ...cluster.client import Connection
from ...cluster.errors import ClusterError
from ...cluster.runtime_image import find_runtime_image, list_if_allowed


@dataclass(frozen=True)
class Hub:
    """namespace: of the user's jobs. platform: of all nodes; "" if they differ or cannot be listed."""

    runtime_image: str
    namespace: str
    platform: str


async def asked(cluster: Connection) -> Hub:
    """Return the hub's settings. Raises ClusterError if its runtime image is unknown."""
    image = await find_runtime_image(cluster)
    if not image:
        raise ClusterError(f"no operator is visible to you, and namespace {cluster.namespace} has no job yet")
    nodes = await list_if_allowed(cluster, "/api/v1/nodes", [])
    platforms = {f"linux/{node['status']['nodeInfo']['architecture']}" for node in nodes}
    return Hub(image, cluster.namespace, platforms.pop() if len(platforms) == 1 else "")
