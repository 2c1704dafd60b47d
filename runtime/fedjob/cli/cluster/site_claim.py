"""The temporary pod through which a site's administrator reads one of the site's claims."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator
from typing import Any

from ...api.v1alpha1.names import POD, USER
from . import reader_pod
from .client import FIELD_MANAGER, Connection
from .errors import ApiFailure, ClusterError
from .pod_files import await_reader

_INHERITED = ("securityContext", "imagePullSecrets")
_HUB_NAMESPACE = "fedjob-system"


async def like_the_operator(cluster: Connection, image: str | None) -> dict[str, Any]:
    """Return the spec of a pod with the image of the site's operator, else of the hub's.

    Never a job's image, as the pod sees the files of all jobs. The site's own operator also has what its namespace needs.
    """
    query = [("labelSelector", "app.kubernetes.io/name in (fedjob-operator,fedjob-site-operator)")]
    spec: dict[str, Any] = {"securityContext": dict(USER)}
    for namespace in (cluster.namespace, _HUB_NAMESPACE):
        with contextlib.suppress(ApiFailure):
            for pod in (await cluster.get(POD.path(namespace), "list pods", query))["items"]:
                image = image or pod["spec"]["containers"][0]["image"]
                if namespace == cluster.namespace:
                    spec |= {key: pod["spec"][key] for key in _INHERITED if key in pod["spec"]}
    if not image:
        raise ClusterError("cannot find the operator's image to read the claim; name an image with Python in --image")
    return {**spec, "containers": [{"image": image}]}


@contextlib.asynccontextmanager
async def reader(cluster: Connection, claim: str, folder: str, like: dict[str, Any]) -> AsyncIterator[str]:
    """Start a pod that mounts a folder of a claim, "" for all of it, and yield its name."""
    namespace, pod = cluster.namespace, reader_pod.of_folder(claim, folder, like)
    what = f"create a pod that reads the claim {claim} in namespace {namespace} (create pods)"
    _, made = await cluster.call("POST", POD.path(namespace), what, query=[("fieldManager", FIELD_MANAGER)], body=pod)
    name = made["metadata"]["name"]
    try:
        await await_reader(cluster, namespace, name)
        yield name
    finally:
        with contextlib.suppress(ApiFailure, ClusterError):  # the pod ends by itself
            await cluster.call("DELETE", POD.path(namespace, name), "delete the reader pod")
