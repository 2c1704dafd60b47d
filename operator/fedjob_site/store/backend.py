"""The database as the backend of a replica."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections import deque
from collections.abc import AsyncIterator, Callable, Mapping

from fedjob_operator import names
from fedjob_operator.kube.cache import watched
from fedjob_operator.kube.cluster import JSON, METADATA, ApiError
from fedjob_operator.kube.namespace_access import NamespaceAccess
from fedjob_operator.kube.watch_state import WatchState
from fedjob_operator.names import Kind
from fedjob_operator.resources.observed import Raw
from fedjob_operator.resources.plan import Delete, Manifest

from .database import Database

log = logging.getLogger(__name__)

_POLL_SECONDS = 0.5  # for the writes of commands, such as an approval


class SqliteCluster:
    """Implements `Cluster`. It keeps no events: the service's log has them."""

    def __init__(self, database: Database) -> None:
        self._database = database

    async def get(self, kind: Kind, namespace: str, name: str) -> Raw | None:
        """See `Cluster.get`."""
        return self._database.get(kind.name, namespace, name)

    find = get

    async def try_watch(self, kind: Kind, namespace: str) -> None:
        """See `Cluster.try_watch`. Every watch is permitted."""

    async def objects(self, kind: Kind, namespace: str, labels: Mapping[str, str] | None = None) -> list[Raw]:
        """See `Cluster.objects`."""
        return [*self._database.select(kind.name, namespace, labels)]

    cached_objects = objects

    async def pages(
        self,
        kind: Kind,
        namespace: str,
        labels: Mapping[str, str] | None = None,
        *,
        fields: Mapping[str, str] | None = None,  # noqa: ARG002 - only lists of events have them
        accept: str = JSON,
    ) -> AsyncIterator[tuple[list[Raw], int]]:
        """See `Cluster.pages`."""
        version = self._database.version()  # first, so that no object of at most this version is missing
        yield [*self._database.select(kind.name, namespace, labels, only_metadata=accept == METADATA)], version

    async def apply(
        self, manifest: Manifest, *, status: bool = False, force: bool = True, manager: str = names.FIELD_MANAGER
    ) -> Raw:
        """See `Cluster.apply`."""
        return self._database.apply(manifest, status=status, force=force, manager=manager)

    async def replace_status(self, manifest: Manifest) -> Raw:
        """See `Cluster.replace_status`."""
        return self._database.replace(manifest, status=True)

    async def create(self, manifest: Manifest) -> Raw:
        """See `Cluster.create`."""
        return self._database.create(manifest)

    async def replace(self, manifest: Manifest) -> Raw:
        """See `Cluster.replace`."""
        return self._database.replace(manifest)

    async def delete(self, target: Delete) -> None:
        """See `Cluster.delete`."""
        self._database.delete(target)

    async def record(self, event: Manifest) -> None:
        """See `Cluster.record`."""
        level = logging.WARNING if event["type"] == "Warning" else logging.INFO
        log.log(level, "%s: %s", event["reason"], event["message"], extra={"object": event["involvedObject"]["name"]})


class SoleLeader:
    """Implements `Leader`. The service holds the lock of its folder for as long as it runs."""

    leading = True

    def publish(self, why_not_ready: Callable[[], str]) -> None:
        """Do nothing: no other replica would read it."""

    async def acquire(self) -> None:
        """Return at once."""

    async def hold(self) -> None:
        """Wait until cancelled."""
        await asyncio.Event().wait()

    async def release(self) -> None:
        """Do nothing."""


class SqliteBackend:
    """Implements `Backend`."""

    def __init__(self, database: Database) -> None:
        self.leader = SoleLeader()
        self.cluster = self.free = self.audit_cluster = SqliteCluster(database)
        self._database = database
        self._deleted: deque[Raw] = deque()
        self._written = asyncio.Event()
        database.on_deleted = self._deleted.append
        database.on_written = self._written.set

    async def connect(self) -> None:
        """Do nothing: the database is open."""

    async def explain_outdated_crds(self) -> None:
        """Find nothing: the database holds any field."""

    async def close(self) -> None:
        """Do nothing: its owner closes the database."""

    async def watch(self, access: NamespaceAccess, state: WatchState, tell: Callable[[Kind, str, Raw], None]) -> None:
        """See `Backend.watch`."""
        kinds = watched(access.settings.controllers)
        watches = [(kind, access.settings.namespace) for kind in kinds]
        state.expect(watches)
        for watch in watches:
            state.opened(watch)

        told = 0
        while True:
            self._written.clear()
            try:
                told = self._tell_changes(kinds, told, tell)
            except ApiError as e:
                log.warning("cannot read the site's store; retrying", extra={"error": str(e)})
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_POLL_SECONDS):
                    await self._written.wait()

    def _tell_changes(self, kinds: tuple[Kind, ...], told: int, tell: Callable[[Kind, str, Raw], None]) -> int:
        """Tell the changes after a resource version, and return the version up to which all are told."""
        version = self._database.version()
        while self._deleted:
            raw = self._deleted.popleft()
            if (kind := names.KINDS[raw["kind"]]) in kinds:
                tell(kind, "DELETED", raw)
        for kind in kinds if version != told else ():
            for raw in self._database.changed_since(told, kind.name):
                tell(kind, "MODIFIED", raw)
        return version
