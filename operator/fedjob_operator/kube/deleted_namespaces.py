"""Deletions in namespaces that the operator cannot read.

The operator's Role in a namespace is deleted with it, so the API server answers 403 for a deleted namespace, as it does
for a revoked permission. Only a deletion may end a job's work at its sites, and the Namespace itself tells them apart.
"""

from __future__ import annotations

import logging
import math
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from .. import names
from ..resources.keys import Key
from .cache import GONE, Store
from .cluster import ApiError, Cluster

log = logging.getLogger(__name__)

_REFUSED_SECONDS = 300.0


@dataclass
class DeletedNamespaces:
    """Keeps `Store.namespace_since` up to date. add: queues a key."""

    cluster: Cluster
    store: Store
    add: Callable[[Key], None]
    _refused: dict[str, float] = field(default_factory=dict)  # by namespace: when it could not be read

    async def look(self, spaces: Iterable[str]) -> bool:
        """Read these namespaces, and forget all others. Return whether there is news."""
        found = {space: since for space in sorted(spaces) if (since := await self._since(space))}
        news = {space: since for space, since in found.items() if self.store.namespace_since.get(space) != since}
        self.store.namespace_since = found
        for space, since in news.items():
            if since == GONE:
                log.warning("namespace does not exist or is being deleted", extra={"namespace": space})
            self.store.forget_before(space, since)
        for key in self.store.all_keys() if news else ():
            self.add(key)
        return bool(news)

    async def _since(self, space: str) -> str:
        """Return when a namespace was created, GONE if it is deleted, "" if that is not known."""
        if time.monotonic() - self._refused.get(space, -math.inf) < _REFUSED_SECONDS:
            return ""
        try:
            raw = await self.cluster.get(names.NAMESPACE, "", space)
        except ApiError as e:
            if e.refused:
                self._refused[space] = time.monotonic()
            log.warning("cannot tell whether a namespace was deleted", extra={"namespace": space, "error": str(e)})
            return ""
        return GONE if raw is None or "deletionTimestamp" in raw["metadata"] else raw["metadata"]["creationTimestamp"]
