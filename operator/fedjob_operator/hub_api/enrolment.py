"""Routes on a port of their own, for sites without a valid certificate: the first one, and renewals."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime

from aiohttp import web
from cryptography import x509

from fedjob.api import SiteSpec, limits
from fedjob.api.v1alpha1.site import Enrolment
from fedjob.trust.security import certificates, join_code

from ..controllers.federatedsite import enrolment
from ..controllers.federatedsite.enrolment import Decision
from ..resources import link
from .answers import Refusal, answered, body, parse
from .registry import Registry


@dataclass(frozen=True)
class EnrolmentApi:
    """The routes."""

    registry: Registry

    def routes(self) -> list[web.RouteDef]:
        """Return the routes of the application."""
        return [web.post(link.ENROL, answered(self.enrol)), web.post(link.RENEW, answered(self.renew))]

    async def enrol(self, request: web.Request) -> link.Message:
        """Issue the first certificate of a site, to the holder of its join code, once the key is approved."""
        asked = parse(link.Enrol, await body(request, limits.SMALL_BYTES.value))
        code = join_code.secret_digest(asked.secret)

        def decide(spec: SiteSpec, known: Enrolment, now: datetime) -> Decision:
            if not enrolment.invites(spec, code):  # before a stranger's request for a certificate is parsed
                return Decision(known, "InvalidCode", enrolment.INVALID)
            if why := link.explain_unsupported_site(asked.version):  # before the code is bound to a key
                return Decision(known, link.UNSUPPORTED, why)
            key = certificates.requested_key_digest(asked.request.encode())
            return enrolment.enrol(spec, known, code, key, asked.cluster, now)

        try:
            return await self.registry.certify(asked.site, asked.request, None, decide)
        except Refusal as e:
            if e.reason != "SiteNotFound":
                raise
            raise Refusal(403, "InvalidCode", enrolment.INVALID) from None  # callers may not find out which sites exist

    async def renew(self, request: web.Request) -> link.Message:
        """Issue the next certificate of a site, to the holder of the present one, which may have expired."""
        asked = parse(link.Renew, await body(request, limits.SMALL_BYTES.value))
        shown = x509.load_pem_x509_certificate(asked.certificate.encode())
        if not self.registry.authority().issued(shown) or not certificates.has_signed(
            shown, asked.request, asked.signature
        ):
            raise Refusal(403, "UnknownAuthority", "this certificate is not from the hub's CA; ask for a new join code")
        site, peer = self.registry.identified(shown)
        key, since = certificates.requested_key_digest(asked.request.encode()), self.registry.site(site).created

        def decide(spec: SiteSpec, known: Enrolment, now: datetime) -> Decision:
            return enrolment.renew(spec, known, peer, key, asked.cluster, since, now)

        return await self.registry.certify(site, asked.request, peer.key, decide)
