"""The hub's certificate authority (CA) and the certificates that it issues: names and dates in, Secrets out.

The hub has one CA, in a Secret in the operator's namespace; during a rotation it has two
(`desired.authority`). The URI SAN of a certificate names its job and role (`fedjob.trust.security.certificates`), so a
certificate of one job is useless in another. The hub itself uses the reserved UID `hub`, which no
Kubernetes object can have.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from functools import cached_property

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, load_pem_private_key

from fedjob.trust.security import certificates

from .. import names
from ..kube.certificate_secret import CA, CERT, FORMAT, KEY, UnknownFormatError, check_format, encoded, fingerprint
from ..resources.observed import Raw, moment
from ..resources.plan import Manifest
from ..resources.trust import Authorities, Life, Trust

SECRET_NAME = names.AUTHORITY_SECRET
HUB_UID = names.HUB_UID
_NEXT_KEY, _NEXT_CERT, _PREVIOUS_CERT = "next.key", "next.crt", "previous.crt"
_KMS, _NEXT_KMS = "tls.kms", "next.kms"  # NAME:VERSION of a key in the KMS
_KMS_KEY = re.compile(r"(\w[\w.-]*):([1-9][0-9]*)")


class NoAuthorityError(ValueError):
    """The CA's Secret holds no valid CA."""


@dataclass(frozen=True)
class KmsKey:
    """A version of a key in the KMS."""

    name: str
    version: int
    public: ec.EllipticCurvePublicKey

    def __str__(self) -> str:
        return f"{self.name}:{self.version}"


@dataclass(frozen=True)
class Signer:
    """A CA certificate with its key."""

    certificate: x509.Certificate
    key: ec.EllipticCurvePrivateKey | KmsKey = field(repr=False)

    @property
    def pem(self) -> bytes:
        """The certificate in PEM."""
        return self.certificate.public_bytes(Encoding.PEM)

    @property
    def key_pem(self) -> bytes:
        """The key in PEM. Empty if it is in the KMS, as a TLS Secret must have this entry."""
        if isinstance(self.key, KmsKey):
            return b""
        return self.key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())


@dataclass(frozen=True)
class Authority:
    """The hub's CA with its keys. next: trusted, but not signing yet. previous: still trusted, its key is deleted."""

    trust_domain: str
    current: Signer
    next: Signer | None = None
    previous: x509.Certificate | None = None

    @cached_property
    def bundle(self) -> bytes:
        """The trust bundle in PEM, the signing certificate first."""
        next_pem = self.next.pem if self.next else b""
        previous_pem = self.previous.public_bytes(Encoding.PEM) if self.previous else b""
        return self.current.pem + next_pem + previous_pem

    @cached_property
    def trust(self) -> Trust:
        """The facts that decisions depend on."""
        return Trust(fingerprint(self.current.certificate), self.bundle.decode())

    def issued(self, certificate: x509.Certificate) -> bool:
        """Return whether one of the trusted CAs has signed a certificate, expired or not."""
        for trusted in x509.load_pem_x509_certificates(self.bundle):
            try:
                certificate.verify_directly_issued_by(trusted)
            except ValueError, TypeError, InvalidSignature:
                continue
            return True
        return False

    def issue(
        self, job_uid: str, site: str | None, dns_names: tuple[str, ...], now: datetime, life: timedelta
    ) -> certificates.Credentials:
        """Issue a certificate with a new key for a job's server (site None) or for one of its sites."""
        key, request = certificates.new_request()
        made = self.sign(request, job_uid, site, dns_names, now, life)
        return certificates.Credentials(key, made, self.bundle)

    def sign(
        self,
        request: bytes,
        job_uid: str,
        site: str | None,
        dns_names: tuple[str, ...],
        now: datetime,
        life: timedelta,
    ) -> bytes:
        """Return a certificate for the key of a request. Raises IdentityError if it is invalid.

        Only for a CA whose key is in the Secret; `keys.Keys.sign` works for any.
        """
        assert not isinstance(self.current.key, KmsKey)
        authority = certificates.Authority(self.trust_domain, job_uid, self.current.certificate, self.current.key)
        who = authority.server() if site is None else authority.site(site)
        return certificates.sign(authority, who, request, now=now, lifetime=life, dns_names=dns_names)


def create(trust_domain: str, now: datetime, life: timedelta) -> Authority:
    """Create a CA."""
    return Authority(trust_domain, new_signer(trust_domain, now, life))


def introduce(authority: Authority, signer: Signer) -> Authority:
    """Add the next signer, which is trusted but does not sign yet."""
    return replace(authority, next=signer)


def sign(authority: Authority) -> Authority:
    """Sign with the next signer from now on, and drop the key of the previous one."""
    assert authority.next is not None
    return replace(authority, current=authority.next, next=None, previous=authority.current.certificate)


def drop(authority: Authority) -> Authority:
    """Remove the previous signer from the trust bundle."""
    return replace(authority, previous=None)


def to_secret(authority: Authority, namespace: str) -> Manifest:
    """Return the Secret that stores the CA."""
    return {
        "apiVersion": names.SECRET.api_version,
        "kind": names.SECRET.name,
        "metadata": {
            "name": SECRET_NAME,
            "namespace": namespace,
            "labels": {names.MANAGED_BY: names.MANAGER},
            "annotations": {names.FORMAT_ANNOTATION: FORMAT},
        },
        "type": "kubernetes.io/tls",
        "data": secret_data(authority),
    }


def secret_data(authority: Authority) -> dict[str, str]:
    """Return the data of the CA's Secret: the usual keys of a TLS Secret, and the next and the previous signer."""
    data = {KEY: authority.current.key_pem, CERT: authority.current.pem, CA: authority.bundle}
    if authority.next is not None:
        data |= {_NEXT_KEY: authority.next.key_pem, _NEXT_CERT: authority.next.pem}
    if authority.previous is not None:
        data[_PREVIOUS_CERT] = authority.previous.public_bytes(Encoding.PEM)
    for entry, signer in ((_KMS, authority.current), (_NEXT_KMS, authority.next)):
        if signer is not None and isinstance(signer.key, KmsKey):
            data[entry] = str(signer.key).encode()
    return encoded(data)


def from_secret(raw: Raw, trust_domain: str) -> Authority:
    """Read the CA from its Secret. Raises NoAuthorityError."""
    name, data = raw["metadata"]["name"], raw.get("data") or {}
    try:
        check_format(raw)
        current = _read_signer(data, KEY, CERT, _KMS)
        following = _read_signer(data, _NEXT_KEY, _NEXT_CERT, _NEXT_KMS) if _NEXT_CERT in data else None
        previous = _certificate(data[_PREVIOUS_CERT]) if _PREVIOUS_CERT in data else None
    except UnknownFormatError as e:
        raise NoAuthorityError(str(e)) from None
    except (KeyError, ValueError, TypeError) as e:
        raise NoAuthorityError(
            f"Secret {name} holds no valid CA ({type(e).__name__}); restore it from a backup, or delete it "
            "while the operator is stopped, so that it creates a new CA and reissues all certificates"
        ) from None  # the parser's message may quote the key
    return Authority(trust_domain, current, following, previous)


def authorities(raw: Raw, authority: Authority) -> Authorities:
    """Return the facts about the CA's Secret that decisions depend on."""
    notes: Mapping[str, str] = raw["metadata"].get("annotations") or {}
    return Authorities(
        current=_life(authority.current.certificate),
        next=_life(authority.next.certificate) if authority.next else None,
        previous=_life(authority.previous) if authority.previous else None,
        followed_since=moment(notes.get(names.FOLLOWED_ANNOTATION)),
        asked=notes.get(names.ROTATE_ANNOTATION, ""),
        answered=notes.get(names.ROTATED_ANNOTATION, ""),
    )


def new_signer(trust_domain: str, now: datetime, life: timedelta) -> Signer:
    """Return a CA certificate with a new key, for the Secret."""
    made = certificates.create_authority(HUB_UID, now=now, lifetime=life, trust_domain=trust_domain)
    return Signer(made.certificate, made.key)


def _read_signer(data: Mapping[str, str], key_entry: str, certificate_entry: str, kms_entry: str) -> Signer:
    certificate = _certificate(data[certificate_entry])
    if kms_entry in data and not data.get(key_entry):
        return Signer(certificate, _kms_key(data[kms_entry], certificate))
    key = _private_key(data[key_entry])
    if key.public_key() != certificate.public_key():
        raise ValueError("the key does not match the certificate")
    return Signer(certificate, key)


def _kms_key(text: str, certificate: x509.Certificate) -> KmsKey:
    found, public = _KMS_KEY.fullmatch(base64.b64decode(text).decode()), certificate.public_key()
    if found is None or not isinstance(public, ec.EllipticCurvePublicKey):
        raise ValueError("expected NAME:VERSION of an elliptic-curve key")
    return KmsKey(found[1], int(found[2]), public)


def _private_key(text: str) -> ec.EllipticCurvePrivateKey:
    key = load_pem_private_key(base64.b64decode(text), password=None)
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise TypeError("not an elliptic-curve key")
    return key


def _certificate(text: str) -> x509.Certificate:
    return x509.load_pem_x509_certificate(base64.b64decode(text))


def _life(certificate: x509.Certificate) -> Life:
    return Life(certificate.not_valid_before_utc, certificate.not_valid_after_utc)
