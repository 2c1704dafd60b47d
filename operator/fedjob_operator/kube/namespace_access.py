"""Access to the watched namespaces.

A site's administrator grants the operator its permissions in the site's namespace, and may revoke them. A
namespace that denies access must not affect the others: it is left out of lists, watches and reconciles,
its last known state is kept, and access is retried until it is granted. If the operator's own namespace
denies access, or a cluster that is watched as a whole, the operator exits.
"""

from __future__ import annotations

import asyncio
import logging
from dataclasses import dataclass, field

from ..settings import Settings
from ..telemetry.metrics import Metrics
from .cache import Store
from .cluster import ApiError

log = logging.getLogger(__name__)


@dataclass
class NamespaceAccess:
    """The namespaces to watch. Those without access are in the store, where decisions see them.

    news: set when a namespace has denied access or needs a re-check. changed: set when the namespaces to
    watch have changed.
    """

    store: Store
    settings: Settings
    metrics: Metrics
    news: asyncio.Event = field(default_factory=asyncio.Event)
    changed: asyncio.Event = field(default_factory=asyncio.Event)
    doubted: bool = False

    @property
    def limited(self) -> bool:
        """Whether the operator watches selected namespaces instead of all."""
        return bool(self.settings.namespaces)

    def spaces(self) -> list[str]:
        """Return the namespaces to list and watch, "" for all."""
        if not self.limited:
            return [""]
        return sorted({self.settings.namespace, *self.settings.namespaces} - self.store.forbidden.keys())

    def doubt(self) -> None:
        """Request a re-check of all namespaces, after a 403 that may mean revoked permissions."""
        if self.limited and not self.doubted:
            self.doubted = True
            self.news.set()

    def forbids(self, space: str, error: ApiError) -> bool:
        """Whether a request failed because its namespace denies access. If so, leave the namespace out from now on."""
        if error.status != 403 or space in ("", self.settings.namespace):
            return False
        if space not in self.store.forbidden:
            facts = {"namespace": space, "error": str(error)}
            log.error("namespace denies access; skipping it until access is granted", extra=facts)
            self.metrics.forbidden.labels(space).set(1)
            self.changed.set()
            self.news.set()
        self.store.forbidden.setdefault(space, error.message)  # later errors differ only in the kind
        return True

    def admits(self, space: str) -> None:
        """Watch a namespace again that grants access."""
        log.info("namespace grants access; watching it again", extra={"namespace": space})
        self.store.forbidden.pop(space, None)
        self.store.namespace_since.pop(space, None)
        self.metrics.forbidden.labels(space).set(0)
        self.changed.set()
