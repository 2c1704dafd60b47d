"""Finds out which pods wait for a volume to be provisioned, and why."""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass, field

from .. import names
from ..resources.keys import Key
from ..resources.observed import Raw
from ..resources.provisioning import unbound
from .cache import Store
from .cluster import ApiError, Cluster

_PATIENCE = 3  # checks: a provisioner that works takes some seconds too
_PODS_PER_CHECK = 200  # with more that wait, the events are read less often, so that the load stays the same
_OF_CLAIMS = {"involvedObject.kind": names.VOLUME_CLAIM.name}


@dataclass
class UnboundClaims:
    """Reads the events of claims. It sends no request while no pod waits."""

    cluster: Cluster
    store: Store
    _checks: dict[str, int] = field(default_factory=dict)  # by UID of a pod: how many have found it waiting
    _skipped: int = 0  # checks since the events were read

    async def check(self) -> tuple[Key, ...]:
        """Store why pods wait. Return the keys that a change concerns. Raises ApiError."""
        waiting = self.store.unscheduled_pods()
        self._checks = {pod.uid: self._checks.get(pod.uid, 0) + 1 for _, pod in waiting}
        overdue = [(space, pod) for space, pod in waiting if self._checks[pod.uid] > _PATIENCE]
        if self._skipped < len(overdue) // _PODS_PER_CHECK:
            self._skipped += 1
            return ()
        self._skipped = 0
        events = {space: await self._events(space) for space in {space for space, _ in overdue}}
        causes = {}
        for space, pod in overdue:
            own = [event for claim in pod.claims for event in events[space].get(claim, ())]
            causes[pod.uid] = unbound(space, pod.claims, own)
        return self.store.unbound(causes)

    async def _events(self, space: str) -> dict[str, list[Raw]]:
        """Return the events of a namespace's claims, by the claim's name."""
        found: defaultdict[str, list[Raw]] = defaultdict(list)
        try:
            async for page, _ in self.cluster.pages(names.EVENT, space, fields=_OF_CLAIMS):
                for event in page:
                    found[event["involvedObject"].get("name", "")].append(event)
        except ApiError as e:
            if not e.refused:
                raise
            return {}  # a namespace without access is reported as such
        return found
