"""Kubernetes as the backend of a replica: clients of its API server, the Lease, and kopf's watches."""

from __future__ import annotations

import time

from ..crds import served
from ..settings import HUB, Settings
from ..telemetry.metrics import Metrics
from . import watch
from .client import ApiServer
from .cluster import ApiError
from .lease import Leadership
from .namespace_access import NamespaceAccess
from .watch_state import WatchState


class KubernetesBackend:
    """Implements `Backend`. kubeconfig: the file to use outside a pod."""

    def __init__(self, settings: Settings, metrics: Metrics, kubeconfig: str) -> None:
        self._metrics = metrics
        self._kubeconfig = kubeconfig
        self._kinds = served.HUB_KINDS if HUB in settings.controllers else served.SITE_KINDS
        self.free = ApiServer(metrics, may_write=lambda: None)
        self.leader = Leadership(
            self.free, settings.namespace, settings.identity, settings.lease_seconds, time.monotonic, (ApiError,)
        )
        self.cluster = ApiServer(metrics, may_write=self.leader.check)
        # Requests for a log that hangs must not use up the connections of the reconciles, or those of other logs.
        self.audit_cluster = ApiServer(metrics, may_write=self.leader.check)

    async def connect(self) -> None:
        """See `Backend.connect`."""
        await self.cluster.open(self._kubeconfig)
        await self.free.open(self._kubeconfig)
        await self.audit_cluster.open(self._kubeconfig, connections=0)

    async def explain_outdated_crds(self) -> str | None:
        """See `Backend.explain_outdated_crds`."""
        return served.explain_outdated(await self.free.get_openapi(served.OPENAPI_PATH), self._kinds)

    async def close(self) -> None:
        """See `Backend.close`."""
        await self.cluster.close()
        await self.free.close()
        await self.audit_cluster.close()

    async def watch(self, access: NamespaceAccess, state: WatchState, tell: watch.Tell) -> None:
        """See `Backend.watch`."""
        await watch.watch(access, state, tell, self._metrics.watch_restarts.inc)
