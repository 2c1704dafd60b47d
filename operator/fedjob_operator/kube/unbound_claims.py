"""Finds out which pods wait for a volume to be provisioned, and why."""

from __future__ import annotations

from dataclasses import dataclass, field

from .. import names
from ..resources.keys import Key
from ..resources.observed import Raw
from ..resources.provisioning import unbound
from .cache import Store
from .client import ApiError, Cluster

_PATIENCE = 3  # checks: a provisioner that works takes some seconds too
_OF_CLAIMS = {"involvedObject.kind": names.VOLUME_CLAIM.name}


@dataclass
class UnboundClaims:
    """Reads the events of claims. It sends no request while no pod waits."""

    cluster: Cluster
    store: Store
    _checks: dict[str, int] = field(default_factory=dict)  # by UID of a pod: how many have found it waiting

    async def check(self) -> tuple[Key, ...]:
        """Store why pods wait. Return the keys that a change concerns. Raises ApiError."""
        waiting = self.store.unscheduled_pods()
        self._checks = {pod.uid: self._checks.get(pod.uid, 0) + 1 for _, pod in waiting}
        overdue = [(space, pod) for space, pod in waiting if self._checks[pod.uid] > _PATIENCE]
        events = {space: await self._events(space) for space in {space for space, _ in overdue}}
        return self.store.unbound({pod.uid: unbound(space, pod.claims, events[space]) for space, pod in overdue})

    async def _events(self, space: str) -> list[Raw]:
        try:
            pages = self.cluster.pages(names.EVENT, space, fields=_OF_CLAIMS)
            return [event async for page, _ in pages for event in page]
        except ApiError as e:
            if not e.refused:
                raise
            return []  # a namespace without access is reported as such
