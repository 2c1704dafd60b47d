"""A copy of the objects of one kind, which a watch keeps current, so that a list page asks the API server nothing."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from fedjob.api.v1alpha1.names import Kind
from fedjob.cluster.client import Connection
from fedjob.cluster.errors import StreamCut
from fedjob.cluster.watch import watch

log = logging.getLogger(__name__)

_PAGE_SIZE: Final = "100"
_WATCH_SECONDS: Final = 20  # also bounds how long a dead connection goes unnoticed
_PAUSE_SECONDS: Final = 0.5
_RETRY_SECONDS: Final = 3.0


@dataclass
class Mirror[Item]:
    """namespace: "" for all. convert: returns what to keep of an object."""

    cluster: Connection
    kind: Kind
    namespace: str
    convert: Callable[[Mapping[str, Any]], Item]
    _items: dict[str, Item] = field(default_factory=dict)  # by UID
    _error: Exception | None = None
    _has_tried: asyncio.Event = field(default_factory=asyncio.Event)
    _task: asyncio.Task[None] | None = None

    async def read(self) -> Collection[Item]:
        """Return the objects. The first call starts the watch. Raises ClusterError and ApiFailure while that fails."""
        if self._task is None:
            self._task = asyncio.create_task(self._follow())
        await self._has_tried.wait()
        if self._error is not None:
            raise self._error.with_traceback(None)
        return self._items.values()

    async def _follow(self) -> None:
        while True:
            try:
                version: str | None = await self._list()
                while version is not None:
                    version = await self._watch(version)
                    await asyncio.sleep(_PAUSE_SECONDS)
            except Exception as e:  # noqa: BLE001 - readers get it, instead of objects that are no longer current
                if self._error is None:
                    log.warning("cannot watch %s: %s; retrying", self.kind.plural, e)
                self._error = e
                self._has_tried.set()
                await asyncio.sleep(_RETRY_SECONDS)

    async def _list(self) -> str:
        """Replace the objects, and return their resource version."""
        items: dict[str, Item] = {}
        token = ""
        while True:
            query = [("limit", _PAGE_SIZE), ("continue", token)]
            page = await self.cluster.get(self.kind.path(self.namespace), self._describe("list"), query)
            items |= {raw["metadata"]["uid"]: self.convert(raw) for raw in page["items"]}
            token = page["metadata"].get("continue") or ""
            if not token:
                break
        self._items = items
        self._error = None
        self._has_tried.set()
        return str(page["metadata"]["resourceVersion"])

    async def _watch(self, version: str) -> str | None:
        """Apply changes until the watch ends. Return the last version; None if the objects have to be listed again."""
        path = self.kind.path(self.namespace)
        query = [("allowWatchBookmarks", "true")]
        try:
            async for change, raw in watch(self.cluster, path, self._describe("watch"), version, _WATCH_SECONDS, query):
                version = self._apply(change, raw)
        except StreamCut:
            return None
        return version

    def _apply(self, change: str, raw: Mapping[str, Any]) -> str:
        metadata = raw["metadata"]
        if change == "DELETED":
            self._items.pop(metadata["uid"], None)
        elif change != "BOOKMARK":
            self._items[metadata["uid"]] = self.convert(raw)
        return str(metadata["resourceVersion"])

    def _describe(self, verb: str) -> str:
        where = f"namespace {self.namespace}" if self.namespace else "all namespaces"
        return f"{verb} {self.kind.plural}.{self.kind.group} in {where}"
