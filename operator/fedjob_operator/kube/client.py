"""Client of the API server. The only module that imports kubernetes; every request but kopf's goes through `_call`.

Writes call `may_write` first: a process that has lost its lease must not write, not even what it planned
before.
"""

from __future__ import annotations

import json
import time
from collections.abc import AsyncIterator, Callable, Mapping
from dataclasses import dataclass
from typing import Any, Protocol

import aiohttp
from kubernetes.aio.client import ApiClient, Configuration
from kubernetes.aio.config import ConfigException, load_incluster_config, load_kube_config

from ..names import EVENT, FIELD_MANAGER, KINDS, Kind
from ..resources.observed import Raw
from ..resources.plan import Delete, Manifest

JSON = "application/json"
METADATA = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"
_APPLY = "application/apply-patch+yaml"  # JSON is YAML
_PAGE = 200
_TIMEOUT_SECONDS = 30.0
_CONNECTIONS = 32


@dataclass
class ApiError(Exception):
    """A failed API request. status: HTTP status code, 0 without a response. what: such as "PATCH services"."""

    status: int
    reason: str
    message: str
    what: str
    retry_after: float = 0.0

    def __str__(self) -> str:
        return f"{self.what}: {self.status or 'no response'} {self.reason}: {self.message}"

    @property
    def gone(self) -> bool:
        """Whether the object does not exist."""
        return self.status == 404

    @property
    def conflict(self) -> bool:
        """Whether the object has changed or exists already, or another manager owns a field."""
        return self.status == 409

    @property
    def refused(self) -> bool:
        """Whether a retry is pointless until permissions, a quota, an admission rule or the namespace changes."""
        writes = self.what.startswith(("PATCH", "POST"))  # their 404 means that the namespace is missing
        no_webhook = self.status == 500 and "failed calling webhook" in self.message
        return self.status in (401, 403, 422) or (writes and (self.status in (400, 404) or no_webhook))


class Calls(Protocol):
    """Counter of API requests, such as `metrics.Metrics`."""

    def called(self, verb: str, resource: str, code: int, seconds: float) -> None:
        """Count a request that ended with an HTTP status code, or with 0 for no response."""


class Cluster:
    """Client of one cluster's API server. Objects are plain JSON. Every method raises ApiError."""

    def __init__(self, calls: Calls, may_write: Callable[[], None]) -> None:
        self._calls = calls
        self._may_write = may_write
        self._client: ApiClient | None = None

    async def open(self, kubeconfig: str = "", *, connections: int = _CONNECTIONS) -> None:
        """Connect with the pod's service account, or outside a pod with `kubeconfig` ("": the default locations).

        connections: the most requests at a time, 0 for no limit.
        """
        configuration = Configuration()
        try:
            if kubeconfig:
                raise ConfigException
            load_incluster_config(client_configuration=configuration)
        except ConfigException:
            await load_kube_config(config_file=kubeconfig or None, client_configuration=configuration)
        configuration.connection_pool_maxsize = connections
        # Looking up .netrc and proxy variables would cost two thread switches per request.
        configuration.client_session_kwargs = {"trust_env": False}
        self._client = ApiClient(configuration)

    async def close(self) -> None:
        """Close all connections."""
        if self._client is not None:
            await self._client.close()

    async def get(self, kind: Kind, namespace: str, name: str) -> Raw | None:
        """Return an object, None if it does not exist."""
        try:
            found: Raw = await self._call("GET", kind, kind.path(namespace, name))
            return found
        except ApiError as e:
            if e.gone:
                return None
            raise

    async def find(self, kind: Kind, namespace: str, name: str) -> Raw | None:
        """Return an object as `get` does, but with the permission to list instead."""
        page = await self._call("GET", kind, kind.path(namespace), [("fieldSelector", f"metadata.name={name}")])
        return next(({"apiVersion": kind.api_version, "kind": kind.name, **item} for item in page["items"]), None)

    async def try_watch(self, kind: Kind, namespace: str) -> None:
        """Open a watch and close it at once, to find out whether it is permitted."""
        query = [("watch", "true"), ("resourceVersion", "0"), ("fieldSelector", "metadata.name=any")]
        await self._call("GET", kind, kind.path(namespace), query, discard=True)

    async def objects(self, kind: Kind, namespace: str, labels: Mapping[str, str] | None = None) -> list[Raw]:
        """Return all objects of a namespace. For short lists: `pages` needs less memory."""
        return [raw async for raws, _ in self.pages(kind, namespace, labels) for raw in raws]

    async def cached_objects(self, kind: Kind, namespace: str, labels: Mapping[str, str]) -> list[Raw]:
        """Return objects as `objects` does, but from the API server's cache, which is cheap and may lag a moment."""
        query = [("resourceVersion", "0"), ("labelSelector", ",".join(map("=".join, sorted(labels.items()))))]
        page = await self._call("GET", kind, kind.path(namespace), query)
        return [{**item, "apiVersion": kind.api_version, "kind": kind.name} for item in page["items"] or ()]

    async def pages(
        self,
        kind: Kind,
        namespace: str,
        labels: Mapping[str, str] | None = None,
        *,
        fields: Mapping[str, str] | None = None,
        accept: str = JSON,
    ) -> AsyncIterator[tuple[list[Raw], int]]:
        """Yield all objects of a namespace ("": of all), page by page, each with the list's resource version.

        accept: JSON, or METADATA for objects without spec and status, at a fraction of the cost.
        """
        query = [("limit", str(_PAGE))]
        for selector, wanted in (("labelSelector", labels), ("fieldSelector", fields)):
            if wanted:
                query.append((selector, ",".join(f"{key}={value}" for key, value in sorted(wanted.items()))))
        token = ""
        while True:
            more = [("continue", token)] if token else []
            page = await self._call("GET", kind, kind.path(namespace), [*query, *more], accept=accept)
            items: list[Raw] = [
                {**item, "apiVersion": kind.api_version, "kind": kind.name} for item in page["items"] or ()
            ]
            yield items, int(page["metadata"]["resourceVersion"])
            token = page["metadata"].get("continue") or ""
            if not token:
                return

    async def apply(
        self, manifest: Manifest, *, status: bool = False, force: bool = True, manager: str = FIELD_MANAGER
    ) -> Raw:
        """Apply an object, or only its status, with server-side apply. Return the result.

        Without `force`, a field that another manager owns is a conflict. A resourceVersion in the metadata
        is a precondition; a UID is not when a status is applied (seen with Kubernetes 1.35).
        """
        metadata, kind = manifest["metadata"], KINDS[manifest["kind"]]
        path = kind.path(metadata["namespace"], metadata["name"]) + ("/status" if status else "")
        query = [("fieldManager", manager), ("force", "true" if force else "false")]
        self._may_write()
        written: Raw = await self._call("PATCH", kind, path, query, manifest, _APPLY)
        return written

    async def replace_status(self, manifest: Manifest) -> Raw:
        """Replace a whole status, with the fields of all managers. A different resourceVersion is a conflict."""
        metadata, kind = manifest["metadata"], KINDS[manifest["kind"]]
        path = f"{kind.path(metadata['namespace'], metadata['name'])}/status"
        patch = [
            {"op": "replace", "path": "/metadata/resourceVersion", "value": metadata["resourceVersion"]},
            {"op": "add", "path": "/status", "value": manifest["status"]},
        ]
        query = [("fieldManager", FIELD_MANAGER), ("fieldValidation", "Strict")]
        self._may_write()
        written: Raw = await self._call("PATCH", kind, path, query, patch, "application/json-patch+json")
        return written

    async def create(self, manifest: Manifest) -> Raw:
        """Create an object. An existing one of the same name is a conflict."""
        kind = KINDS[manifest["kind"]]
        self._may_write()
        path = kind.path(manifest["metadata"]["namespace"])
        made: Raw = await self._call("POST", kind, path, [("fieldManager", FIELD_MANAGER)], manifest)
        return made

    async def replace(self, manifest: Manifest) -> Raw:
        """Replace an object. A different resourceVersion on the server is a conflict."""
        self._may_write()
        metadata, kind = manifest["metadata"], KINDS[manifest["kind"]]
        written: Raw = await self._call("PUT", kind, kind.path(metadata["namespace"], metadata["name"]), (), manifest)
        return written

    async def delete(self, target: Delete) -> None:
        """Delete an object by its UID. A missing object is a success, another one of the same name a conflict."""
        kind = KINDS[target.kind]
        same = {"uid": target.uid, **({"resourceVersion": target.version} if target.version else {})}
        options = {"propagationPolicy": "Background", "preconditions": same}
        self._may_write()
        try:
            await self._call("DELETE", kind, kind.path(target.namespace, target.name), (), options)
        except ApiError as e:
            if not e.gone:
                raise

    async def record(self, event: Manifest) -> None:
        """Post an event. An existing one of the same name is a success: a retry after a lost response."""
        self._may_write()
        try:
            await self._call("POST", EVENT, EVENT.path(event["metadata"]["namespace"]), (), event)
        except ApiError as e:
            if not e.conflict:
                raise

    async def _call(
        self,
        verb: str,
        kind: Kind,
        path: str,
        query: Any = (),
        body: Any = None,
        content_type: str = JSON,
        accept: str = JSON,
        *,
        discard: bool = False,
    ) -> Any:
        if self._client is None:
            raise RuntimeError("call Cluster.open first")
        what, began, code = f"{verb} {kind.plural}", time.monotonic(), 0
        try:
            headers = {"Accept": accept, "Content-Type": content_type}
            _, url, headers, *_ = await self._client.param_serialize(  # without the body, which is JSON already
                verb, path, query_params=list(query), header_params=headers, auth_settings=["BearerToken"]
            )
            response = await self._client.call_api(verb, url, headers, body, _request_timeout=_TIMEOUT_SECONDS)
            if discard and response.status < 400:
                code = response.status
                response.response.close()
                return None
            code, text = response.status, await response.read()
        except (TimeoutError, aiohttp.ClientError, OSError) as e:
            raise ApiError(0, type(e).__name__, str(e) or "timed out", what) from e
        finally:
            self._calls.called(verb, kind.plural, code, time.monotonic() - began)
        if code < 400:
            return _read(text, what)
        raise read_error(code, text, str(response.headers.get("Retry-After") or ""), what)


def _read(text: bytes, what: str) -> Any:
    try:
        return json.loads(text)
    except ValueError as e:  # a proxy closed the response early but correctly
        raise ApiError(0, "Truncated", str(e), what) from e


def read_error(code: int, text: bytes, retry_after: str, what: str) -> ApiError:
    """Return the error that a response with this status code and body stands for."""
    try:
        said = json.loads(text)
        reason, message = str(said.get("reason", "")), str(said.get("message", ""))
    except (ValueError, AttributeError):
        reason, message = "", text[:200].decode(errors="replace")
    return ApiError(code, reason, message, what, float(retry_after) if retry_after.isdecimal() else 0.0)
