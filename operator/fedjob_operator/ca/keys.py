"""Signing with the CA's keys and creating new ones, whether they are in the Secret or in a KMS."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding

from fedjob.trust.security import certificates
from fedjob.trust.security.spiffe import Identity

from . import pki
from .transit import KmsError, Transit

UNAVAILABLE = "the hub's KMS does not sign certificates now; the log of the hub's operator has the cause"
"""The message for jobs and sites, which need not know the address of the KMS."""

_SEQUENCE, _BIT_STRING = 0x30, 0x03
_ECDSA_WITH_SHA256 = bytes.fromhex("300a06082a8648ce3d040302")  # AlgorithmIdentifier, RFC 5758, section 3.2


@dataclass
class Keys:
    """One replica's access to the keys. kms: None if the hub has none. Only a key in the KMS raises KmsError."""

    kms: Transit | None = None
    _unused: pki.KmsKey | None = None  # kept for retries, which would otherwise add a version each

    async def sign(
        self,
        authority: pki.Authority,
        request: bytes,
        job_uid: str,
        site: str | None,
        dns_names: tuple[str, ...],
        now: datetime,
        life: timedelta,
    ) -> bytes:
        """Return a certificate in PEM for the key of a request. Raises IdentityError if it is invalid."""
        signer = authority.current
        if not isinstance(signer.key, pki.KmsKey):
            return authority.sign(request, job_uid, site, dns_names, now, life)
        who = Identity(authority.trust_domain, job_uid, site)
        draft = certificates.draft(signer.certificate, who, request, now=now, lifetime=life, dns_names=dns_names)
        return (await self._signed(draft, signer.key)).public_bytes(Encoding.PEM)

    async def new_signer(self, trust_domain: str, now: datetime, life: timedelta) -> pki.Signer:
        """Return a CA certificate for a key that no stored CA has had. Call `stored` once the Secret has a new CA."""
        if self.kms is None or not self.kms.settings.key:
            return pki.new_signer(trust_domain, now, life)
        key = self._unused = self._unused or await self.kms.new_key()
        draft = certificates.draft_authority(pki.HUB_UID, key.public, now=now, lifetime=life)
        return pki.Signer(await self._signed(draft, key), key)

    def stored(self) -> None:
        """Note that the Secret has changed its CAs, so that the next one gets another key."""
        self._unused = None

    async def check(self, signer: pki.Signer) -> None:
        """Check that a CA can sign."""
        if isinstance(signer.key, pki.KmsKey):
            await self._signature(signer.key, b"fedjob")

    async def _signed(self, draft: x509.CertificateBuilder, key: pki.KmsKey) -> x509.Certificate:
        """Return a certificate that the KMS has signed: RFC 5280, section 4.1."""
        # cryptography encodes a certificate only by signing it, and cannot await a signature.
        body = draft.sign(ec.generate_private_key(ec.SECP256R1()), hashes.SHA256()).tbs_certificate_bytes
        signature = _der(_BIT_STRING, b"\0" + await self._signature(key, body))
        return x509.load_der_x509_certificate(_der(_SEQUENCE, body + _ECDSA_WITH_SHA256 + signature))

    async def _signature(self, key: pki.KmsKey, data: bytes) -> bytes:
        if self.kms is None:
            raise KmsError(f"the CA's key {key} is in a KMS, but the hub has none; set kms.address of its chart")
        return await self.kms.sign(key, data)


def _der(tag: int, content: bytes) -> bytes:
    size = len(content)
    length = size.to_bytes((size.bit_length() + 7) // 8)
    return bytes([tag, size] if size < 0x80 else [tag, 0x80 | len(length), *length]) + content
