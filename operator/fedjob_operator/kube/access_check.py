"""Retries of namespaces that denied access, and re-checks of all namespaces after an unexpected 403."""

from __future__ import annotations

import asyncio
import logging
import time
from dataclasses import dataclass

from .. import names
from .cache import watched
from .cluster import ApiError, Cluster
from .namespace_access import NamespaceAccess
from .relist import Relist

log = logging.getLogger(__name__)

_FIRST_SECONDS = 2.0
_LONGEST_SECONDS = 60.0
_DOUBT_SECONDS = 30.0  # between two re-checks: an exceeded quota is a 403 as well, at every retry


@dataclass
class AccessCheck:
    """The leader's checks of the namespaces that `access` leaves out."""

    cluster: Cluster
    relist: Relist
    access: NamespaceAccess
    _asked: float = -_DOUBT_SECONDS
    _known: frozenset[str] = frozenset()  # inaccessible namespaces that all jobs were reconciled for

    async def follow(self) -> None:
        """Retry until cancelled: every few seconds at first, then once a minute."""
        pause, settled = _FIRST_SECONDS, True
        while True:
            news = await self._news_within(None if settled else pause)
            pause = _FIRST_SECONDS if news else min(2 * pause, _LONGEST_SECONDS)
            try:
                settled = await self._look()
            except ApiError as e:
                settled = False
                log.warning("cannot check access to namespaces; retrying in %.0f s", pause, extra={"error": str(e)})

    async def _news_within(self, seconds: float | None) -> bool:
        try:
            await asyncio.wait_for(self.access.news.wait(), seconds)
        except TimeoutError:
            return False
        await asyncio.sleep(_FIRST_SECONDS)  # revoked permissions fail several requests in a row
        self.access.news.clear()
        return True

    async def _look(self) -> bool:
        """Check the namespaces once. Return whether nothing is left to check until there is news."""
        if self.access.doubted and time.monotonic() - self._asked >= _DOUBT_SECONDS:
            await self._question()
        for space in sorted(self.access.store.forbidden):
            if await self._may_watch(space):
                await self.relist.enter(space)
        if self._known != self.access.store.forbidden.keys():
            self._known = frozenset(self.access.store.forbidden)
            for key in self.access.store.all_keys():  # no watch event announces a change of access
                self.relist.add(key)
        return not self.access.store.forbidden and not self.access.doubted

    async def _may_watch(self, space: str) -> bool:
        """Return whether a namespace permits watches. A Role may permit only lists."""
        try:
            for kind in watched(self.access.settings.controllers):
                await self.cluster.try_watch(kind, space)
        except ApiError as e:
            if not self.access.forbids(space, e):
                raise
            return False
        return True

    async def _question(self) -> None:
        """Re-check the namespaces that have granted access so far."""
        self._asked = time.monotonic()
        self.access.doubted = False
        for space in self.access.spaces():
            try:
                for kind in watched(self.access.settings.controllers):
                    if kind is not names.FEDERATED_SITE:
                        await self.cluster.find(kind, space, "any")
            except ApiError as e:
                if not self.access.forbids(space, e):
                    raise
