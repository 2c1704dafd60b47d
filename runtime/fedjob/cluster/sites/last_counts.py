"""The counts that clients leave in their termination messages, read while their pods are deleted."""

from __future__ import annotations

import contextlib
from typing import Final

from ...api.v1alpha1.names import POD
from ...telemetry import site_record
from ...telemetry.site_record import SiteRecord
from ...trust.approvals.stored import Raw
from ..client import Connection
from ..errors import ApiFailure, ClusterError, StreamCut
from ..watch import watch

_WAIT_SECONDS: Final = 6  # a client's pod has a grace period of 2 s


async def list_pods(cluster: Connection, selector: str) -> Raw | None:
    """Return the list of a script's pods; None if it has none that is not being deleted, or if that is unknown."""
    try:
        found = await cluster.get(POD.path(cluster.namespace), "list the job's pods", [("labelSelector", selector)])
    except ApiFailure, ClusterError:
        return None
    return found if any("deletionTimestamp" not in pod["metadata"] for pod in found["items"]) else None


async def await_reports(cluster: Connection, selector: str, pods: Raw) -> SiteRecord | None:
    """Return the highest counts of some pods once they have ended, or after a few seconds. pods: of `list_pods`."""
    records = [record for pod in pods["items"] for record in _read_records(pod)]
    running = {pod["metadata"]["uid"] for pod in pods["items"] if pod["status"].get("phase") == "Running"}
    if running:
        records += await _follow(cluster, selector, pods["metadata"]["resourceVersion"], running)
    highest = None
    for record in records:
        highest = record.at_least(highest)
    return highest


async def _follow(cluster: Connection, selector: str, version: str, running: set[str]) -> list[SiteRecord]:
    """Return the records that the pods with these UIDs leave after a resource version."""
    path, query = POD.path(cluster.namespace), [("labelSelector", selector)]
    records: list[SiteRecord] = []
    with contextlib.suppress(StreamCut):
        async for change, pod in watch(cluster, path, "watch the job's pods", version, _WAIT_SECONDS, query):
            left = _read_records(pod)
            records += left
            if left or change == "DELETED":
                running.discard(pod["metadata"]["uid"])
            if not running:
                break
    return records


def _read_records(pod: Raw) -> list[SiteRecord]:
    containers = pod["status"].get("containerStatuses") or ()
    messages = ((each.get("state", {}).get("terminated") or {}).get("message", "") for each in containers)
    return [record for message in messages if (record := site_record.of_message(message))]
