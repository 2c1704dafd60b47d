"""FederatedSites in other clusters: who a caller is, and what the hub keeps about it in the status.

Every decision is stored before the site learns of it, over the version that it was made for.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from functools import lru_cache
from typing import Any

from aiohttp import web
from cryptography import x509

from fedjob.api import SiteSpec, limits
from fedjob.api.v1alpha1.site import Connection, Enrolment
from fedjob.trust.security import certificates, spiffe
from fedjob.trust.security.spiffe import Identity

from .. import connections, names
from ..ca import pki
from ..ca.keys import Keys
from ..controllers.federatedsite import enrolment
from ..controllers.federatedsite.enrolment import Decision, Peer
from ..kube.cache import Store
from ..kube.cluster import ApiError, Cluster
from ..resources import link
from ..resources.observed import Raw, moment
from ..resources.plan import with_status
from ..settings import Settings
from .allowance import Allowance
from .answers import NOT_LEADING, Refusal

TRIES = 5

Decide = Callable[[SiteSpec, Enrolment, datetime], Decision]


@dataclass(frozen=True)
class Registered:
    """A FederatedSite, parsed. version: its resource version. created: when it was registered."""

    name: str
    version: int
    spec: SiteSpec
    enrolment: Enrolment
    connection: Connection
    created: datetime


@dataclass(frozen=True)
class Registry:
    """The hub's registrations. leading: whether this replica leads and has listed all objects."""

    cluster: Cluster
    store: Store
    settings: Settings
    authority: Callable[[], pki.Authority]
    leading: Callable[[], bool]
    keys: Keys = field(default_factory=Keys)
    allowances: defaultdict[str, Allowance] = field(default_factory=lambda: defaultdict(Allowance))  # by admitted site
    _parsed: dict[str, Registered] = field(default_factory=dict)

    def site(self, name: str) -> Registered:
        """Return a FederatedSite. Raises Refusal if there is none, or if this replica cannot know."""
        if not self.leading():
            raise Refusal(503, "NotLeading", NOT_LEADING)
        place, known = (names.FEDERATED_SITE.name, self.settings.namespace, name), self._parsed.get(name)
        if known is not None and known.version == self.store.version(*place):
            return known
        raw = self.store.raw(*place)
        if raw is None:
            self._parsed.pop(name, None)
            raise Refusal(403, "SiteNotFound", f"the hub has no site {name}; ask it for a new join code")
        self._parsed[name] = _registered(raw)
        return self._parsed[name]

    async def caller(self, request: web.Request) -> tuple[str, Peer]:
        """Return the site that sends a request, if its certificate is admitted. Raises Refusal or IdentityError.

        Call this before reading the body, and `admit` with the cluster that the body names.
        """
        connection = request.transport.get_extra_info("ssl_object") if request.transport else None
        shown = connection.getpeercert(binary_form=True) if connection is not None else None
        if not shown:
            raise Refusal(403, "NoCertificate", "connect with the site's certificate")
        who, found = _read(shown)
        site = self._site_of(who)
        there = self.site(site)
        cluster = there.enrolment.cluster_uid or ""
        if not enrolment.admit(there.spec, there.enrolment, found, cluster, there.created, datetime.now(UTC)).granted:
            await self.admit(site, found, cluster)  # stores a key that waits for approval, and refuses
        connections.admitted(request, f"site {site}")
        return site, found

    def identified(self, shown: x509.Certificate) -> tuple[str, Peer]:
        """Return the site of a certificate that is known to be from the hub's CA. Raises Refusal or IdentityError."""
        return self._site_of(spiffe.parse_spiffe(certificates.identity(shown))), peer(shown)

    def _site_of(self, who: Identity) -> str:
        if (who.trust_domain, who.job_uid) != (self.settings.trust_domain, pki.HUB_UID) or who.site is None:
            raise Refusal(403, "NotASite", f"{who} is not the operator of a site")
        return who.site

    async def admit(self, site: str, who: Peer, cluster: str) -> Registered:
        """Return the FederatedSite of a caller that may call. cluster: see `enrolment.admit`. Raises Refusal."""
        for _ in range(TRIES):
            there = self.site(site)
            found = enrolment.admit(there.spec, there.enrolment, who, cluster, there.created, datetime.now(UTC))
            if found.enrolment == there.enrolment or await self.write(there, enrolment=found.enrolment):
                if not found.granted:
                    raise Refusal(403, found.reason, found.message)
                return self.site(site)
        raise busy()

    async def certify(self, site: str, request: str, previous: str | None, decide: Decide) -> link.Issued:
        """Issue a site's certificate if the decision grants it. previous: the key that asks for it, if any."""
        authority, life = self.authority(), self.settings.certificate_life
        for _ in range(TRIES):
            there, now = self.site(site), datetime.now(UTC)
            found = decide(there.spec, there.enrolment, now)
            made, after = b"", found.enrolment
            if found.granted:
                if not self.allowances[site].renewals.take():
                    why = f"a site may have {limits.HUB_RENEWALS.value} certificates a minute; retry"
                    raise Refusal(429, "TooManyRequests", why)
                made = await self.keys.sign(authority, request.encode(), pki.HUB_UID, site, (), now, life)
                issued = replace(peer(x509.load_pem_x509_certificate(made)), issuer=authority.trust.issuer)
                after = enrolment.certified(after, issued, previous)
            if after == there.enrolment or await self.write(there, enrolment=after):
                if not found.granted:
                    raise Refusal(202 if found.reason == "NeedsApproval" else 403, found.reason, found.message)
                return link.Issued(certificate=made.decode(), trust=trust(authority))
        raise busy()

    async def write(self, site: Registered, **parts: Enrolment | Connection) -> bool:
        """Write parts of a site's status. Return False if the site has changed since it was read."""
        raw = self.store.raw(names.FEDERATED_SITE.name, self.settings.namespace, site.name)
        if raw is None or int(raw["metadata"]["resourceVersion"]) != site.version:
            return False
        plain: dict[str, Any] = {key: part.model_dump(mode="json", exclude_none=True) for key, part in parts.items()}
        try:
            manifest = with_status(raw, {**(raw.get("status") or {}), **plain})
            self.store.wrote(raw["kind"], await self.cluster.apply(manifest, status=True))
        except ApiError as e:
            if not e.conflict:
                raise
            await asyncio.sleep(0.1)  # for the watch to deliver the newer version
            return False
        return True


def busy() -> Refusal:
    """Return the answer if a registration changes too often to write it."""
    return Refusal(503, "Busy", "the registration of the site keeps changing; retry")


def _registered(raw: Raw) -> Registered:
    status, created = raw.get("status") or {}, moment(raw["metadata"]["creationTimestamp"])
    assert created is not None
    return Registered(
        raw["metadata"]["name"],
        int(raw["metadata"]["resourceVersion"]),
        SiteSpec.model_validate(raw["spec"]),
        Enrolment.model_validate(status.get("enrolment") or {}),
        Connection.model_validate(status.get("connection") or {}),
        created,
    )


def trust(authority: pki.Authority) -> link.Trust:
    """Return the trust bundle as a message."""
    return link.Trust(issuer=authority.trust.issuer, bundle=authority.trust.bundle)


def peer(certificate: x509.Certificate) -> Peer:
    """Return what decisions depend on in a certificate."""
    dates = certificate.not_valid_before_utc, certificate.not_valid_after_utc
    return Peer(certificates.key_digest(certificate.public_key()), *dates)


@lru_cache(maxsize=2048)
def _read(shown: bytes) -> tuple[Identity, Peer]:
    """Parse a client certificate, once for all requests that come with it."""
    certificate = x509.load_der_x509_certificate(shown)
    return spiffe.parse_spiffe(certificates.identity(certificate)), peer(certificate)
