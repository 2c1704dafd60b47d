"""The life of a temporary pod that mounts a claim: its admission, its start and its deletion."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any

from ...api import refusal
from ...api.v1alpha1.names import POD, Kind
from ...base.text.sanitize import one_line
from ..client import FIELD_MANAGER, Connection, Query
from ..errors import ApiFailure, ClusterError, explained
from ..events import notify
from .reader_pod import READER

Raw = Mapping[str, Any]

_START_SECONDS = 300.0
_QUOTA_SECONDS = 90.0  # a sidecar may keep the server's pod, and its share of a quota, for a minute after its end
_MOST_RETRIED = 6  # pods, each second


async def list_if_allowed(cluster: Connection, kind: Kind, namespace: str, query: Query = ()) -> list[Any]:
    """Return objects that the command can do without: none if the user may not list them."""
    try:
        return list((await cluster.get(kind.path(namespace), f"list {kind.plural}", query))["items"])
    except ApiFailure as e:
        if e.status != 403:
            raise
        return []


async def create(
    cluster: Connection,
    namespace: str,
    pods: Sequence[Raw],
    ranges: Sequence[Raw],
    fields: refusal.Fields,
    share: Callable[[], Awaitable[bool]] | None = None,
) -> str:
    """Create the first pod that the namespace admits, and return its name. Wait a while for a quota that is used up.

    ranges, fields: the namespace's LimitRanges and the pod's settings, to explain a refusal. share: looks for a running
    pod that serves as well; if it finds one, this returns "". Raises ClusterError if no pod is admitted.
    """
    loop = asyncio.get_running_loop()
    until, told = loop.time() + _QUOTA_SECONDS, False
    while True:
        refusals = []
        for pod in pods:
            try:
                return await _post(cluster, namespace, pod)
            except ApiFailure as e:
                if e.status not in (400, 403, 422) or e.denial:
                    raise
                refusals.append((pod, one_line(e.message)))

        # Quotas are checked last, so these pods have passed every other rule.
        waiting = [(pod, words) for pod, words in refusals if "exceeded quota" in words][:_MOST_RETRIED]
        _, words = (waiting[-1:] or refusals)[0]
        if not waiting or loop.time() > until:
            why = refusal.explained(refusal.with_limit_ranges(words, ranges), fields)
            raise ClusterError(f"namespace {namespace} refuses a pod like the job's own to mount the volume: {why}")
        if share is not None and await share():
            return ""
        if not told:
            notify(f"waiting up to {_QUOTA_SECONDS:.0f} s for room to start a pod: {words}")
            told = True
        pods = [pod for pod, _ in waiting]
        await asyncio.sleep(1.0)


async def _post(cluster: Connection, namespace: str, pod: Raw) -> str:
    what = f"create a pod that mounts the volume in namespace {namespace}"
    query = [("fieldManager", FIELD_MANAGER)]
    request = asyncio.create_task(cluster.call("POST", POD.path(namespace), what, query=query, body=pod))
    try:
        _, made = await asyncio.shield(request)
    except asyncio.CancelledError:  # only the response has the name of the pod, which would stay for hours
        with contextlib.suppress(ApiFailure, ClusterError):
            _, made = await request
            await delete(cluster, namespace, made["metadata"]["name"])
        raise
    return str(made["metadata"]["name"])


async def delete(cluster: Connection, namespace: str, name: str) -> None:
    """Delete a temporary pod. A failure is no error, as the pod ends by itself."""
    try:
        await cluster.call("DELETE", POD.path(namespace, name), f"delete the pod {name} in namespace {namespace}")
    except ApiFailure as e:
        if e.denial:
            notify(f"a temporary pod keeps the volume for hours: {explained(e, cluster.server)}")
    except ClusterError:
        pass


async def await_reader(cluster: Connection, namespace: str, name: str) -> None:
    """Wait until a temporary pod runs. Raises ClusterError if it does not start."""
    loop = asyncio.get_running_loop()
    until, path = loop.time() + _START_SECONDS, POD.path(namespace, name)
    while True:
        pod = await cluster.get(path, "get the reader pod")
        if runs(pod, READER):
            return
        if loop.time() > until or has_ended(pod):
            raise ClusterError(f"pod {name}, which mounts the volume, did not start: {_why(pod)}")
        await asyncio.sleep(0.5)


def _state(pod: Mapping[str, Any], container: str) -> Mapping[str, Any]:
    statuses = (pod.get("status") or {}).get("containerStatuses") or ()
    return next((entry.get("state") or {} for entry in statuses if entry["name"] == container), {})


def runs(pod: Mapping[str, Any], container: str) -> bool:
    """Return whether a container of a pod is running."""
    return "running" in _state(pod, container)


def has_ended(reader: Mapping[str, Any]) -> bool:
    """Return whether a reader has ended. An injected container may keep its pod running."""
    return "terminated" in _state(reader, READER) or reader["status"].get("phase") in ("Failed", "Succeeded")


def _why(pod: Mapping[str, Any]) -> str:
    status = pod.get("status") or {}
    blocking = [each for each in status.get("initContainerStatuses") or () if not each.get("ready")]
    for name, states in (
        *((each["name"], each.get("state") or {}) for each in blocking),
        (READER, _state(pod, READER)),
    ):
        for state in states.values():
            if text := ": ".join(filter(None, (state.get("reason"), state.get("message")))):
                return f"container {name}: {text}"
    for condition in status.get("conditions") or ():
        if condition["status"] == "False" and condition.get("message"):
            return f"{condition.get('reason')}: {condition['message']}"
    return str(status.get("message") or status.get("phase") or "no reason given")
