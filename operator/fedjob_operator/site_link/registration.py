"""A site's registration with its hub: identity and trust, in a Secret of the site's namespace."""

from __future__ import annotations

import base64
import contextlib
from collections.abc import Mapping
from dataclasses import dataclass, field

from cryptography import x509

from fedjob.trust.security import certificates
from fedjob.trust.security.certificates import Credentials
from fedjob.trust.security.join_code import JoinCode

from .. import names
from ..kube.certificate_secret import CA, CERT, FORMAT, KEY, check_format, encoded, fingerprint
from ..resources.observed import Raw
from ..resources.plan import Manifest
from ..resources.trust import Trust

_SITE, _ADDRESS, _DOMAIN, _ISSUER, _CODE = "site", "address", "trust-domain", "issuer", "join-code-digest"
_FORMER = "former-address"
_NEXT_KEY, _NEXT_REQUEST = "next.key", "next.csr"


@dataclass(frozen=True)
class Registration:
    """What a site knows of its hub and of itself.

    code: digest of the join code's secret. trust: the issuer is "" before the first certificate.
    former_address: where the hub was before it announced its present address.
    certificate, key: of the site's operator, in PEM; empty before the site is enrolled.
    next_key, next_request: for the next certificate. They are stored before the request is sent, so that a repeated
    request is for the same key.
    """

    site: str
    address: str
    trust_domain: str
    code: str
    trust: Trust
    certificate: bytes = b""
    key: bytes = field(default=b"", repr=False)
    next_key: bytes = field(default=b"", repr=False)
    next_request: bytes = b""
    former_address: str = ""

    @property
    def credentials(self) -> Credentials:
        """The credentials of the site's operator."""
        return Credentials(self.key, self.certificate, self.trust.bundle.encode())

    def ends(self) -> dict[str, float]:
        """Return when the site's certificate and the hub's current CA expire, in Unix time by role."""
        found = {}
        with contextlib.suppress(ValueError):  # of a damaged Secret, which the condition Connected reports
            found["site-operator"] = certificates.not_after(self.certificate).timestamp()
            for authority in x509.load_pem_x509_certificates(self.trust.bundle.encode()):
                if fingerprint(authority) == self.trust.issuer:
                    found["authority"] = authority.not_valid_after_utc.timestamp()
        return found


def first(code: JoinCode) -> Registration:
    """Return the registration of a site that has a join code, with a new key."""
    key, request = certificates.new_request()
    trust = Trust("", code.ca_bundle)
    return Registration(
        code.site, code.address, code.trust_domain, code.digest, trust, next_key=key, next_request=request
    )


def to_secret(known: Registration, namespace: str, name: str = names.SITE_SECRET) -> Manifest:
    """Return the Secret that stores a registration."""
    text = {
        _SITE: known.site, _ADDRESS: known.address, _DOMAIN: known.trust_domain, _CODE: known.code,
        _ISSUER: known.trust.issuer, CA: known.trust.bundle, _FORMER: known.former_address,
    }  # fmt: skip
    data = {
        CERT: known.certificate, KEY: known.key, _NEXT_KEY: known.next_key, _NEXT_REQUEST: known.next_request,
        **{name: value.encode() for name, value in text.items()},
    }  # fmt: skip
    return {
        "apiVersion": names.SECRET.api_version,
        "kind": names.SECRET.name,
        "metadata": {
            "name": name,
            "namespace": namespace,
            "labels": {names.MANAGED_BY: names.MANAGER},
            "annotations": {names.FORMAT_ANNOTATION: FORMAT},
        },
        "type": "Opaque",
        "data": encoded(data),
    }


def from_secret(raw: Raw) -> Registration | None:
    """Read a registration from its Secret. Return None if the Secret has none. Raises UnknownFormatError."""
    check_format(raw)
    stored: Mapping[str, str] = raw.get("data") or {}
    data = {name: base64.b64decode(value) for name, value in stored.items()}
    try:
        site, address, domain, code, issuer, bundle = (
            data[name].decode() for name in (_SITE, _ADDRESS, _DOMAIN, _CODE, _ISSUER, CA)
        )
    except KeyError:
        return None
    certificate, key, next_key, next_request = (data.get(name, b"") for name in (CERT, KEY, _NEXT_KEY, _NEXT_REQUEST))
    return Registration(
        site, address, domain, code, Trust(issuer, bundle), certificate, key, next_key, next_request,
        former_address=data.get(_FORMER, b"").decode(),
    )  # fmt: skip
