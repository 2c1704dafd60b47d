"""Kubernetes events, for `kubectl describe` and `kubectl get events`."""

from __future__ import annotations

import logging
from datetime import UTC, datetime

from .. import names
from ..resources.observed import Raw
from ..resources.plan import Event, digest
from ..telemetry.metrics import Metrics
from .cluster import ApiError, Cluster

log = logging.getLogger(__name__)


async def tell(cluster: Cluster, metrics: Metrics, raw: Raw, event: Event) -> None:
    """Post an event about an object, or log it if that fails. A repeated event has the same name, so it adds none."""
    metadata, now = raw["metadata"], datetime.now(UTC)
    kind = "Warning" if event.warning else "Normal"
    occasion = event.subject or [metadata["resourceVersion"], event.message]
    mark = digest({"uid": metadata["uid"], "reason": event.reason, "occasion": occasion})
    body = {
        "apiVersion": names.EVENT.api_version,
        "kind": names.EVENT.name,
        "metadata": {"name": f"{metadata['name']}.{mark}", "namespace": metadata["namespace"]},
        "involvedObject": {
            "apiVersion": raw["apiVersion"], "kind": raw["kind"], "name": metadata["name"],
            "namespace": metadata["namespace"], "uid": metadata["uid"],
        },
        "type": kind,
        "reason": event.reason,
        "message": event.text,
        "source": {"component": "fedjob-operator"},
        "firstTimestamp": now.strftime("%Y-%m-%dT%H:%M:%SZ"),
        "lastTimestamp": now.strftime("%Y-%m-%dT%H:%M:%SZ"),
        "count": 1,
    }  # fmt: skip
    try:
        await cluster.record(body)
    except ApiError as e:  # not fatal: the status says the same
        if not e.conflict:
            place = f"{metadata['namespace']}/{metadata['name']}"
            facts = {"object": place, "reason": event.reason, "text": event.message, "error": str(e)}
            log.warning("cannot post event", extra=facts)
    else:
        metrics.events.labels(kind, event.reason).inc()
