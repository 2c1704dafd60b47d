"""The writer of SiteCatalogs: one in each namespace for each site that its jobs may use.

The leader keeps the publications of sites in other clusters only in memory. A new one leaves their catalogs as they
are, until they have connected.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from fedjob.api import limits
from fedjob.base.text.sanitize import one_line
from fedjob.trust.policy.publication import read_publication

from .. import names
from ..kube.cluster import METADATA, ApiError, Cluster
from ..kube.namespace_access import NamespaceAccess
from ..kube.publications import Publications
from ..rate import Rate
from ..resources import link
from ..resources.observed import Raw, Site
from ..resources.plan import Delete, Manifest
from .registry import Registry

log = logging.getLogger(__name__)

_LOOK_SECONDS = 2.0
_RETRY_SECONDS = 60.0
_BURST_BYTES = 4 * 2**20
_SITE_UID = f"{names.GROUP}/site-uid"  # annotation; a new site of the same name inherits nothing

Place = tuple[str, str]  # namespace and site


@dataclass(frozen=True)
class _Source:
    """What a catalog is made from. publication: None while it is unknown."""

    site_uid: str
    publication: str | None


@dataclass
class ReceivedPublications:
    """What the sites in other clusters have sent to this replica."""

    registry: Registry
    _received: dict[str, tuple[str, str]] = field(default_factory=dict)  # by the site's UID: digest and publication

    def receive(self, site: str, asked: link.Sync) -> None:
        """Note what a site in another cluster publishes."""
        if not asked.catalog_digest:
            self._received[self._get_uid(site)] = "", ""
        elif asked.catalog is not None and asked.catalog_digest != self.get_digest(site):
            self._received[self._get_uid(site)] = asked.catalog_digest, _drop_if_invalid(site, asked.catalog)

    def get_digest(self, site: str) -> str:
        """Return the digest of the publication that a site has sent, "" without one."""
        return self._received.get(self._get_uid(site), ("", ""))[0]

    def get_text(self, site: str) -> str | None:
        """Return what a site publishes, None until it has said so."""
        return self._received.get(self._get_uid(site), ("", None))[1]

    def _get_uid(self, site: str) -> str:
        return self.registry.store.uid(names.FEDERATED_SITE.name, self.registry.settings.namespace, site)


@dataclass
class Catalogs:
    """The catalogs of a hub."""

    cluster: Cluster
    access: NamespaceAccess
    local: Publications
    remote: ReceivedPublications
    _stored: dict[Place, Raw] = field(default_factory=dict)  # UID and version of each object
    _sources: dict[Place, _Source] = field(default_factory=dict)  # of the objects that are up to date
    _list_at: dict[str, float] = field(default_factory=dict)  # by watched namespace
    _unlisted: set[str] = field(default_factory=set)  # namespaces whose last list has failed
    _retry_at: dict[Place, float] = field(default_factory=dict)
    _failing: set[str] = field(default_factory=set)  # namespaces whose error is logged
    _rates: defaultdict[str, Rate] = field(
        default_factory=lambda: defaultdict(lambda: Rate(limits.CATALOG_RATE.value, _BURST_BYTES))
    )

    async def follow(self) -> None:
        """Keep the catalogs current, until cancelled."""
        while True:
            self._list_at = {namespace: self._list_at.get(namespace, 0.0) for namespace in self._find_namespaces()}
            for namespace, due in list(self._list_at.items()):
                if due <= time.monotonic():
                    await self._list(namespace)
            wanted = dict(self._list_wanted())
            self._retry_at = {place: at for place, at in self._retry_at.items() if at > time.monotonic()}
            for place in sorted((wanted.keys() | self._stored.keys()) - self._retry_at.keys()):
                await self._update(place, wanted.get(place))
            await asyncio.sleep(_LOOK_SECONDS)

    def _find_namespaces(self) -> set[str]:
        """Return the namespaces that may have catalogs, "" for all. A site grants no access to them in its own."""
        store = self.access.store
        allowed = {namespace for site in store.sites() for namespace in site.allowed}
        of_teams = allowed | store.namespaces_of(names.FEDERATED_JOB.name)
        of_sites = store.namespaces_of(names.SITE_POLICY.name) | {
            site.namespace for site in store.sites() if site.namespace
        }
        return set(self.access.spaces()) - (of_sites - of_teams)

    async def _list(self, namespace: str) -> None:
        """Find the objects of an earlier leader, and those that others have changed. namespace: "" for all."""
        self._list_at[namespace] = time.monotonic() + self.access.settings.resync_seconds
        found: dict[Place, Raw] = {}
        try:
            async for raws, _ in self.cluster.pages(names.SITE_CATALOG, namespace, accept=METADATA):
                found |= {(raw["metadata"]["namespace"], raw["metadata"]["name"]): _identify(raw) for raw in raws}
        except ApiError as e:
            self._list_at[namespace] = time.monotonic() + _RETRY_SECONDS
            self._unlisted.add(namespace)
            self._log_once(namespace, e)
            return
        self._unlisted.discard(namespace)
        for place, identity in list(self._stored.items()):
            if namespace in ("", place[0]) and found.get(place) != identity:
                self._forget(place)
        self._stored |= found

    def _list_wanted(self) -> Iterator[tuple[Place, _Source]]:
        watched = set(self.access.spaces())
        for site in self.access.store.sites():
            uid = self.access.store.uid(names.FEDERATED_SITE.name, self.access.settings.namespace, site.name)
            for namespace in site.allowed if site.approved else ():
                if not self.access.limited or namespace in watched:
                    source = _Source(uid, self._find_publication(site, namespace))
                    yield (namespace, site.name), source

    def _find_publication(self, site: Site, namespace: str) -> str | None:
        if not site.remote:
            return self.local.read(site.place(namespace), self.access.settings.trust_domain)
        if site.uninstalled:
            return ""
        return self.remote.get_text(site.name)

    async def _update(self, place: Place, source: _Source | None) -> None:
        """Write a catalog if its source has changed, or delete one that has no source."""
        if place[0] in self.access.store.forbidden or not self._unlisted.isdisjoint(("", place[0])):
            return
        try:
            if source is None:
                await self.cluster.delete(Delete(names.SITE_CATALOG.name, *place, self._stored[place]["uid"]))
                self._forget(place)
            elif self._sources.get(place) != source and self._rates[place[1]].take(len(source.publication or "")):
                await self._write(place, source)
        except ApiError as e:
            if e.refused or e.gone:
                self._retry_at[place] = time.monotonic() + _RETRY_SECONDS
            self._log_once(place[0], e)

    async def _write(self, place: Place, source: _Source) -> None:
        stored = await self.cluster.find(names.SITE_CATALOG, *place)
        before: dict[str, Any] = {}
        if stored is not None and (stored["metadata"].get("annotations") or {}).get(_SITE_UID) == source.site_uid:
            before = stored["spec"]
        spec = before
        if source.publication is not None:
            spec = read_publication(source.publication).select(place[0]).model_dump(mode="json", exclude_defaults=True)
        spec = spec | {"runtimeImage": self.access.settings.runtime_image}
        if stored is None or spec != before:
            stored = await self.cluster.apply(_describe(place, source.site_uid, spec))
        self._stored[place] = _identify(stored)
        self._sources[place] = source
        self._failing.discard(place[0])

    def _forget(self, place: Place) -> None:
        del self._stored[place]
        self._sources.pop(place, None)

    def _log_once(self, namespace: str, error: ApiError) -> None:
        if namespace not in self._failing:
            self._failing.add(namespace)
            facts = {"namespace": namespace, "error": one_line(str(error), 512)}
            if error.status == 403:
                facts["remedy"] = "give the operator the Roles of its version, as `helm upgrade` does"
            # A site may allow a namespace that does not exist yet.
            log.log(logging.INFO if error.gone else logging.WARNING, "cannot store catalogs; retrying", extra=facts)


def _drop_if_invalid(site: str, publication: str) -> str:
    try:
        link.check_values(publication.encode(), limits.REQUEST_VALUES.value)
        read_publication(publication)
    except ValueError as e:
        log.warning("ignoring an invalid catalog", extra={"site": site, "error": one_line(str(e), 512)})
        return ""
    return publication


def _identify(raw: Raw) -> Raw:
    return {name: raw["metadata"][name] for name in ("uid", "resourceVersion")}


def _describe(place: Place, site_uid: str, spec: Raw) -> Manifest:
    namespace, site = place
    metadata = {
        "name": site,
        "namespace": namespace,
        "labels": {names.MANAGED_BY: names.MANAGER},
        "annotations": {_SITE_UID: site_uid},
    }
    return {"apiVersion": names.API_VERSION, "kind": names.SITE_CATALOG.name, "metadata": metadata, "spec": spec}
