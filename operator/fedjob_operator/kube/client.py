"""Client of the API server. The only module that imports kubernetes; every request but kopf's goes through `_call`.

Writes call `may_write` first: a process that has lost its lease must not write, not even what it planned
before.
"""

from __future__ import annotations

import json
import time
from collections.abc import AsyncIterator, Callable, Mapping
from typing import Any, Protocol

import aiohttp
from kubernetes.aio.client import ApiClient, Configuration
from kubernetes.aio.config import ConfigException, load_incluster_config, load_kube_config

from fedjob.api import server_side_apply
from fedjob.base.tls_checks import set_checks

from ..names import EVENT, FIELD_MANAGER, KINDS, Kind
from ..resources.observed import Raw
from ..resources.plan import Delete, Manifest
from .cluster import JSON, ApiError

_PAGE = 200
_TIMEOUT_SECONDS = 30.0
_CONNECTIONS = 32
_OPENAPI = Kind("OpenAPI", "", "v3", "openapi")  # names its requests in errors and metrics


class Calls(Protocol):
    """Counter of API requests, such as `metrics.Metrics`."""

    def called(self, verb: str, resource: str, code: int, seconds: float) -> None:
        """Count a request that ended with an HTTP status code, or with 0 for no response."""


class ApiServer:
    """Client of one cluster's API server. Implements `Cluster`."""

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
        set_checks(self._client.rest_client.ssl_context)

    async def close(self) -> None:
        """Close all connections."""
        if self._client is not None:
            await self._client.close()

    async def get(self, kind: Kind, namespace: str, name: str) -> Raw | None:
        """See `Cluster.get`."""
        try:
            found: Raw = await self._call("GET", kind, kind.path(namespace, name))
            return found
        except ApiError as e:
            if e.gone:
                return None
            raise

    async def find(self, kind: Kind, namespace: str, name: str) -> Raw | None:
        """See `Cluster.find`."""
        page = await self._call("GET", kind, kind.path(namespace), [("fieldSelector", f"metadata.name={name}")])
        return next(({"apiVersion": kind.api_version, "kind": kind.name, **item} for item in page["items"]), None)

    async def get_openapi(self, path: str) -> Raw:
        """Return the OpenAPI document of an API group, which is empty if the group is not served."""
        try:
            document: Raw = await self._call("GET", _OPENAPI, path)
        except ApiError as e:
            if not e.gone:
                raise
            return {}
        return document

    async def try_watch(self, kind: Kind, namespace: str) -> None:
        """Open a watch and close it at once, to find out whether it is permitted."""
        query = [("watch", "true"), ("resourceVersion", "0"), ("fieldSelector", "metadata.name=any")]
        await self._call("GET", kind, kind.path(namespace), query, discard=True)

    async def objects(self, kind: Kind, namespace: str, labels: Mapping[str, str] | None = None) -> list[Raw]:
        """See `Cluster.objects`."""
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
        """See `Cluster.pages`."""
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
        """See `Cluster.apply`."""
        metadata, kind = manifest["metadata"], KINDS[manifest["kind"]]
        path = kind.path(metadata["namespace"], metadata["name"]) + ("/status" if status else "")
        query = [("fieldManager", manager), ("force", "true" if force else "false")]
        body = server_side_apply.encode(manifest)
        self._may_write()
        written: Raw = await self._call("PATCH", kind, path, query, body, server_side_apply.CONTENT_TYPE)
        return written

    async def replace_status(self, manifest: Manifest) -> Raw:
        """See `Cluster.replace_status`."""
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
        """See `Cluster.create`."""
        kind = KINDS[manifest["kind"]]
        self._may_write()
        path = kind.path(manifest["metadata"]["namespace"])
        made: Raw = await self._call("POST", kind, path, [("fieldManager", FIELD_MANAGER)], manifest)
        return made

    async def replace(self, manifest: Manifest) -> Raw:
        """See `Cluster.replace`."""
        self._may_write()
        metadata, kind = manifest["metadata"], KINDS[manifest["kind"]]
        written: Raw = await self._call("PUT", kind, kind.path(metadata["namespace"], metadata["name"]), (), manifest)
        return written

    async def delete(self, target: Delete) -> None:
        """See `Cluster.delete`."""
        kind = KINDS[target.kind]
        same = {"uid": target.uid, **({"resourceVersion": target.version} if target.version else {})}
        options = {
            "propagationPolicy": "Foreground" if target.dependents_first else "Background",
            "preconditions": same,
        }
        self._may_write()
        try:
            await self._call("DELETE", kind, kind.path(target.namespace, target.name), (), options)
        except ApiError as e:
            if not e.gone:
                raise

    async def record(self, event: Manifest) -> None:
        """See `Cluster.record`."""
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
            raise RuntimeError("call ApiServer.open first")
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
    except ValueError, AttributeError:
        reason, message = "", text[:200].decode(errors="replace")
    return ApiError(code, reason, message, what, float(retry_after) if retry_after.isdecimal() else 0.0)
