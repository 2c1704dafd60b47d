"""Lists and lookups of objects of any kind."""

from __future__ import annotations

from typing import Any

from ..api.v1alpha1.names import Kind
from .client import Connection
from .errors import ApiFailure


async def listed(cluster: Connection, kind: Kind, namespace: str, what: str) -> Any:
    """Return all objects of a kind as a List. namespace: "" for all. what: the action, for errors."""
    found = await cluster.get(kind.path(namespace), what)
    items = [{"apiVersion": kind.api_version, "kind": kind.name, **item} for item in found["items"]]
    return {"apiVersion": "v1", "kind": "List", "items": items}


async def find_object(cluster: Connection, kind: Kind, namespace: str, name: str) -> dict[str, Any] | None:
    """Return an object, None if it does not exist. namespace: "" for a kind without one."""
    place = f" in namespace {namespace}" if namespace else ""
    try:
        found: dict[str, Any] = await cluster.get(kind.path(namespace, name), f"get {kind.name} {name}{place}")
    except ApiFailure as e:
        if e.status != 404:
            raise
        return None
    return found
