"""Statuses of sites and policies, which no reconcile writes: checked every few seconds, written on change."""

from __future__ import annotations

import asyncio
import logging
import time
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime

from . import names
from .controllers.common.conditions import State
from .controllers.sitepolicy.status import policy_status
from .kube.cache import POLICY_NAME, Place, Store, place_of
from .kube.cluster import ApiError, Cluster
from .kube.namespace_access import NamespaceAccess
from .kube.site_key import SiteKeys
from .resources.ledger import Ledger
from .resources.observed import Raw, SiteJob
from .resources.plan import Manifest, with_status
from .settings import Settings

log = logging.getLogger(__name__)

_LOOK_SECONDS = 5.0  # a hundred jobs that start together cause a few writes, not a hundred
_REFUSED_SECONDS = 300.0  # a person must mend the Role or the admission policy


@dataclass
class SiteStatusWriter:
    """Writer of the statuses. Runs on the leader. statuses: returns objects, each with a new status or None."""

    cluster: Cluster
    access: NamespaceAccess
    statuses: Callable[[datetime], Iterable[tuple[Raw, Manifest | None]]]
    _refused: dict[Place, float] = field(default_factory=dict)  # after a rejected write: when to retry

    async def tell_for_ever(self) -> None:
        """Update the statuses periodically, until cancelled."""
        store = self.access.store
        keys = SiteKeys(self.cluster, store.site_keys)
        while True:
            await asyncio.sleep(_LOOK_SECONDS)
            await keys.refresh(_policies(store))
            for raw, status in self.statuses(datetime.now(UTC)):
                await self._write(raw, status)

    async def _write(self, raw: Raw, status: Manifest | None) -> None:
        place = place_of(raw["kind"], raw)
        if status is None or self._refused.get(place, 0.0) > time.monotonic():
            return
        if status == raw.get("status"):
            return
        try:
            self.access.store.wrote(raw["kind"], await self.cluster.apply(with_status(raw, status), status=True))
        except ApiError as e:
            if e.conflict or e.gone:
                return  # the object has changed; the next check sees it
            facts = {"object": "/".join(place), "error": str(e)}
            log.warning("cannot write status; retrying in %.0f s", _REFUSED_SECONDS, extra=facts)
            self._refused[place] = time.monotonic() + _REFUSED_SECONDS
            if e.status == 403:
                self.access.doubt()
        else:
            self._refused.pop(place, None)


def policy_statuses(
    store: Store, ledgers: Mapping[str, Ledger], settings: Settings, connected: State | None, now: datetime
) -> Iterator[tuple[Raw, Manifest | None]]:
    """Yield the SitePolicies within reach, each with its new status. connected: None in the hub's cluster."""
    places: defaultdict[str, list[SiteJob]] = defaultdict(list)
    for job in store.site_jobs():
        places[job.namespace].append(job)
    for raw in _policies(store):
        space = raw["metadata"]["namespace"]
        key = store.site_keys.get(space)
        yield raw, policy_status(raw, places[space], key, connected, now, ledgers.get(space), settings)


def _policies(store: Store) -> Iterator[Raw]:
    for raw in store.raws(names.SITE_POLICY.name):
        metadata = raw["metadata"]
        if metadata["name"] == POLICY_NAME and metadata["namespace"] not in store.forbidden:
            yield raw
