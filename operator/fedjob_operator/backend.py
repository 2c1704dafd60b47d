"""What a replica runs on: a store of objects with its watches, and the exclusive right to write to it."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from .kube.cluster import Cluster
from .kube.namespace_access import NamespaceAccess
from .kube.watch_state import WatchState
from .names import Kind
from .resources.observed import Raw


class Leader(Protocol):
    """The right to write, which one process has at a time. See `kube.lease.Leadership`."""

    @property
    def leading(self) -> bool:
        """Whether this process may act."""

    def publish(self, why_not_ready: Callable[[], str]) -> None:
        """Let others see what keeps this process from working while it leads."""

    async def acquire(self) -> None:
        """Return once this process leads."""

    async def hold(self) -> None:
        """Keep leading, until cancelled. Raises LeadershipLost."""

    async def release(self) -> None:
        """Stop leading."""


class Backend(Protocol):
    """Kubernetes, or the store of a site on one machine."""

    @property
    def leader(self) -> Leader:
        """This process's part in the leader election."""

    @property
    def cluster(self) -> Cluster:
        """The objects. Only the leader can write."""

    @property
    def free(self) -> Cluster:
        """The objects, for writes that do not depend on leadership."""

    @property
    def audit_cluster(self) -> Cluster:
        """As `cluster`, for requests that may hang without delaying any other."""

    async def connect(self) -> None:
        """Connect."""

    async def explain_outdated_crds(self) -> str | None:
        """Return why the store cannot hold all fields of this release, None if it can. Raises ApiError."""

    async def close(self) -> None:
        """Close all connections."""

    async def watch(self, access: NamespaceAccess, state: WatchState, tell: Callable[[Kind, str, Raw], None]) -> None:
        """Call `tell` with kind, event type and object for each change of a watched kind, until cancelled."""
