"""What the controllers need of a store of objects: that of Kubernetes (`client`), or that of a site on one machine."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass
from typing import Protocol

from ..names import FIELD_MANAGER, Kind
from ..resources.observed import Raw
from ..resources.plan import Delete, Manifest

JSON = "application/json"
METADATA = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"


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


class Cluster(Protocol):
    """Objects with the semantics of the Kubernetes API. They are plain JSON. Every method raises ApiError.

    `tests/e2e/control_plane/test_store_contract.py` runs the same tests against each implementation.
    """

    async def get(self, kind: Kind, namespace: str, name: str) -> Raw | None:
        """Return an object, None if it does not exist."""

    async def find(self, kind: Kind, namespace: str, name: str) -> Raw | None:
        """Return an object as `get` does, but with the permission to list instead."""

    async def try_watch(self, kind: Kind, namespace: str) -> None:
        """Raise ApiError unless a watch is permitted."""

    async def objects(self, kind: Kind, namespace: str, labels: Mapping[str, str] | None = None) -> list[Raw]:
        """Return all objects of a namespace. For short lists: `pages` needs less memory."""

    async def cached_objects(self, kind: Kind, namespace: str, labels: Mapping[str, str]) -> list[Raw]:
        """Return objects as `objects` does, but cheaply; they may lag a moment."""

    def pages(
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

    async def apply(
        self, manifest: Manifest, *, status: bool = False, force: bool = True, manager: str = FIELD_MANAGER
    ) -> Raw:
        """Apply an object, or only its status, with server-side apply. Return the result.

        Without `force`, a field that another manager owns is a conflict. A resourceVersion in the metadata
        is a precondition; a UID is not when a status is applied (seen with Kubernetes 1.35).
        """

    async def replace_status(self, manifest: Manifest) -> Raw:
        """Replace a whole status, with the fields of all managers. A different resourceVersion is a conflict."""

    async def create(self, manifest: Manifest) -> Raw:
        """Create an object. An existing one of the same name is a conflict."""

    async def replace(self, manifest: Manifest) -> Raw:
        """Replace an object. A different resourceVersion on the server is a conflict."""

    async def delete(self, target: Delete) -> None:
        """Delete an object by its UID, and then what it owns.

        A missing object is a success, another one of the same name a conflict.
        """

    async def record(self, event: Manifest) -> None:
        """Post an event. An existing one of the same name is a success: a retry after a lost response."""
