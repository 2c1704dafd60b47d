"""The SiteJobs that a hub has sent, without their specs: parsing all of them for each message would take seconds."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from dataclasses import dataclass, field

from .. import names
from ..kube.cache import Store
from ..resources.link import Held
from ..resources.observed import Raw
from . import assignments

_KIND = names.SITE_JOB.name


@dataclass(frozen=True, slots=True)
class Item:
    """A SiteJob. held: what to tell the hub. identity: its site and trust domain. owned: by the policy."""

    namespace: str
    name: str
    held: Held
    identity: tuple[str, str]
    size_bytes: int
    owned: bool


@dataclass
class Inventory:
    """A view of the store that parses each version of a SiteJob once."""

    store: Store
    _known: dict[tuple[str, str], tuple[int, Item | None]] = field(default_factory=dict)  # with their versions

    def items(self) -> list[Item]:
        """Return the SiteJobs that a hub has sent. Call `refresh` first if many may have changed."""
        for place in self._changed():
            self._read(place)
        return [item for _, item in self._known.values() if item is not None]

    async def refresh(self) -> None:
        """Parse the SiteJobs that have changed, and let other tasks run in between."""
        for place in list(self._changed()):
            self._read(place)
            await asyncio.sleep(0)

    def raw(self, item: Item) -> Raw | None:
        """Return the whole SiteJob, None if it has been deleted since."""
        return self.store.raw(_KIND, item.namespace, item.name)

    def withdrawn(self) -> list[Raw]:
        """Return the SiteJobs that stay only for their denial, newest first. Call `refresh` first."""
        others = (self.store.raw(_KIND, *place) for place, (_, item) in self._known.items() if item is None)
        found = (raw for raw in others if raw is not None and assignments.is_withdrawn(raw))
        return sorted(found, key=lambda raw: raw["metadata"].get("creationTimestamp") or "", reverse=True)

    def _changed(self) -> Iterator[tuple[str, str]]:
        for place in self._known.keys() | {(job.namespace, job.name) for job in self.store.site_jobs()}:
            if place not in self._known or self._known[place][0] != self.store.version(_KIND, *place):
                yield place

    def _read(self, place: tuple[str, str]) -> None:
        if (raw := self.store.raw(_KIND, *place)) is None:
            self._known.pop(place, None)
            return
        item, spec = None, raw["spec"]
        if (held := assignments.held(raw)) is not None:
            owned = bool(raw["metadata"].get("ownerReferences"))
            item = Item(*place, held, (spec["site"], spec["trustDomain"]), assignments.size_bytes(raw), owned)
        self._known[place] = self.store.version(_KIND, *place), item
