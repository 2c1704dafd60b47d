"""Certificates of a job: its CA, the certificates that the CA issues, and their validation.

Each job has one certificate authority (CA), each process one certificate. The URI SAN identifies the process:

    spiffe://<trust-domain>/job/<uid>/server        may serve, and report to the hub   (EKU serverAuth, clientAuth)
    spiffe://<trust-domain>/job/<uid>/site/<name>   may call its server, and only call (EKU clientAuth)

So a site cannot impersonate the server, and the server admits only sites. This module opens no connections
and reads no clock: the time is an argument. `tls` diagnoses connections.

Sources: SPIFFE-ID and X.509-SVID standards, github.com/spiffe/spiffe; RFC 5280 for the extensions.
"""

from __future__ import annotations

import base64
import contextlib
import hashlib
import ipaddress
import os
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from functools import lru_cache
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.types import CertificatePublicKeyTypes
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
    load_pem_private_key,
)
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from ...base.files import atomic_write
from ...errors import IdentityError
from .spiffe import TRUST_DOMAIN, Identity, parse_spiffe, spiffe

# Certificates are backdated by this much, or a tenth of their lifetime if that is less, because clocks of sites differ.
CLOCK_SKEW = timedelta(minutes=5)

KEY_FILE, CERT_FILE, CA_FILE = "tls.key", "tls.crt", "ca.crt"  # keys of a kubernetes.io/tls Secret
_FILES = (KEY_FILE, CERT_FILE, CA_FILE)
_MOUNTED = "..data"  # in a mounted Secret, the symbolic link to the folder with the current files
_TRIES = 3

# The first usage is mandatory for the role.
_ROLE_USAGE = {
    "server": (ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH),
    "site": (ExtendedKeyUsageOID.CLIENT_AUTH,),
}


@dataclass(frozen=True)
class Credentials:
    """A process's mTLS credentials, as PEM. ca_pem: the trust bundle; it has several CAs during a rotation."""

    key_pem: bytes = field(repr=False)
    cert_pem: bytes
    ca_pem: bytes


@dataclass(frozen=True)
class Authority:
    """A job's certificate authority (CA). Its key exists only in this process's memory."""

    trust_domain: str
    job_uid: str
    certificate: x509.Certificate
    key: ec.EllipticCurvePrivateKey = field(repr=False)

    def server(self) -> Identity:
        """Return the identity of the job's server."""
        return Identity(self.trust_domain, self.job_uid, None)

    def site(self, name: str) -> Identity:
        """Return the identity of a site."""
        return Identity(self.trust_domain, self.job_uid, name)


def create_authority(
    job_uid: str, *, now: datetime, lifetime: timedelta, trust_domain: str = TRUST_DOMAIN
) -> Authority:
    """Create a job's CA: a new P-256 key and a self-signed certificate.

    now: with a time zone. lifetime: of the CA, and the upper bound for the certificates it issues.
    """
    server = Identity(trust_domain, job_uid, None)  # raises for names that do not fit in a certificate
    _require_positive(lifetime)
    key = ec.generate_private_key(ec.SECP256R1())
    builder = draft_authority(server.job_uid, key.public_key(), now=now, lifetime=lifetime)
    return Authority(trust_domain, job_uid, builder.sign(key, hashes.SHA256()), key)


def draft_authority(
    job_uid: str, key: ec.EllipticCurvePublicKey, *, now: datetime, lifetime: timedelta
) -> x509.CertificateBuilder:
    """Return the certificate of `create_authority` unsigned, for a private key outside this process."""
    # The subject contains the UID, so that errors can tell the CAs of different jobs apart.
    name = _subject(job_uid)
    builder = _builder(name, name, key, now, now + lifetime)
    builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
    return builder.add_extension(_key_usage(certificate_sign=True), critical=True)


def issue(
    authority: Authority,
    role: Identity,
    *,
    now: datetime,
    lifetime: timedelta,
    dns_names: Sequence[str] = (),
    ip_addresses: Sequence[str] = (),
) -> Credentials:
    """Issue a new key and certificate to the server (`authority.server()`) or a site (`authority.site(name)`).

    For a process that shares this one's secrets. Any other makes its own key: see `new_request`.
    """
    key, request = new_request()
    made = sign(authority, role, request, now=now, lifetime=lifetime, dns_names=dns_names, ip_addresses=ip_addresses)
    return Credentials(key, made, authority.certificate.public_bytes(Encoding.PEM))


def new_request() -> tuple[bytes, bytes]:
    """Return a new P-256 key and a request for a certificate, in PEM. Only the request goes to the signer."""
    key = ec.generate_private_key(ec.SECP256R1())
    request = x509.CertificateSigningRequestBuilder().subject_name(x509.Name([])).sign(key, hashes.SHA256())
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()), request.public_bytes(Encoding.PEM)


def sign(
    authority: Authority,
    role: Identity,
    request: bytes,
    *,
    now: datetime,
    lifetime: timedelta,
    dns_names: Sequence[str] = (),
    ip_addresses: Sequence[str] = (),
) -> bytes:
    """Return a certificate in PEM for the key of a request. The signer says whose it is, never the request.

    lifetime: ends with that of the CA at the latest.
    dns_names, ip_addresses: addresses that clients connect to; at least one for the server, none for a site.
    Raises IdentityError for an identity of another job, addresses that do not fit the role, or a request
    without a P-256 key that has signed it.
    """
    _require_positive(lifetime)
    if (role.trust_domain, role.job_uid) != (authority.trust_domain, authority.job_uid):
        raise IdentityError(f"the CA of {authority.server()} cannot issue a certificate to {role}.")
    builder = draft(
        authority.certificate, role, request, now=now, lifetime=lifetime, dns_names=dns_names, ip_addresses=ip_addresses
    )
    return builder.sign(authority.key, hashes.SHA256()).public_bytes(Encoding.PEM)


def draft(
    issuer: x509.Certificate,
    role: Identity,
    request: bytes,
    *,
    now: datetime,
    lifetime: timedelta,
    dns_names: Sequence[str] = (),
    ip_addresses: Sequence[str] = (),
) -> x509.CertificateBuilder:
    """Return the certificate of `sign` unsigned, for a CA whose key is outside this process. Raises IdentityError."""
    if (role.site is None) != bool(dns_names or ip_addresses):
        raise IdentityError(
            f"invalid addresses for {role}: {[*dns_names, *ip_addresses]}. A server needs at least one, a site none."
        )
    key = _requested_key(request)
    not_after = min(now + lifetime, issuer.not_valid_after_utc)
    subject = _subject(role.site or "server")
    builder = _builder(subject, issuer.subject, key, now, not_after)
    san = [
        x509.UniformResourceIdentifier(spiffe(role)),
        *(x509.DNSName(name) for name in dns_names),
        *(x509.IPAddress(ipaddress.ip_address(address)) for address in ip_addresses),
    ]
    issuer_key = issuer.public_key()
    assert isinstance(issuer_key, ec.EllipticCurvePublicKey)
    authority_key_id = x509.AuthorityKeyIdentifier.from_issuer_public_key(issuer_key)
    # EKU and SAN are non-critical, as RFC 5280 requires for a non-empty subject; TLS libraries enforce both anyway.
    for extension, critical in (
        (x509.BasicConstraints(ca=False, path_length=None), True),
        (_key_usage(digital_signature=True), True),
        (x509.ExtendedKeyUsage(_ROLE_USAGE[role.role]), False),
        (x509.SubjectAlternativeName(san), False),
        (authority_key_id, False),
    ):
        builder = builder.add_extension(extension, critical=critical)
    return builder


def _requested_key(request: bytes) -> ec.EllipticCurvePublicKey:
    """Return the public key of a request, whose signature proves that its sender has the private one."""
    try:
        found = x509.load_pem_x509_csr(request)
        key = found.public_key()
        if isinstance(key, ec.EllipticCurvePublicKey) and key.curve.name == "secp256r1" and found.is_signature_valid:
            return key
    except (ValueError, UnsupportedAlgorithm) as e:
        raise IdentityError(f"invalid request for a certificate: {e}") from None
    raise IdentityError("invalid request for a certificate: expected a P-256 key that has signed it")


def requested_key_digest(request: bytes) -> str:
    """Return the `key_digest` of a request. Raises IdentityError if it is invalid."""
    return key_digest(_requested_key(request))


def key_digest(key: CertificatePublicKeyTypes) -> str:
    """Return the SHA-256 of a public key, in hex."""
    return hashlib.sha256(key.public_bytes(*_SPKI)).hexdigest()


def identity(certificate: x509.Certificate) -> str:
    """Return a certificate's URI SAN, "" unless it has exactly one."""
    try:
        san = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return ""
    uris = san.get_values_for_type(x509.UniformResourceIdentifier)
    return uris[0] if len(uris) == 1 else ""


def signature(key_pem: bytes, text: str) -> str:
    """Sign a text with a P-256 key. Return the signature in base64."""
    key = load_pem_private_key(key_pem, password=None)
    assert isinstance(key, ec.EllipticCurvePrivateKey)
    return base64.b64encode(key.sign(text.encode(), ec.ECDSA(hashes.SHA256()))).decode()


def has_signed(certificate: x509.Certificate, text: str, signed: str) -> bool:
    """Return whether a `signature` of a text is by the key of a certificate."""
    key = certificate.public_key()
    if not isinstance(key, ec.EllipticCurvePublicKey):
        return False
    try:
        key.verify(base64.b64decode(signed), text.encode(), ec.ECDSA(hashes.SHA256()))
    except InvalidSignature, ValueError:
        return False
    return True


def is_signed_by(signer: Identity, text: str, signed: str, *, cert_pem: bytes, ca_pem: bytes, now: datetime) -> bool:
    """Return whether a `signature` is by a process of a job. cert_pem: as that process presents it. ca_pem: trusted."""
    try:
        certificate, authorities = x509.load_pem_x509_certificate(cert_pem), x509.load_pem_x509_certificates(ca_pem)
        found = [*_date_problems(certificate, now), *_issuer_problems(certificate, authorities, now)]
        return not (found or any(_identity_problems(certificate, signer))) and has_signed(certificate, text, signed)
    except _UNREADABLE:
        return False


def write(credentials: Credentials, folder: Path) -> None:
    """Write tls.key, tls.crt and ca.crt to `folder`, each atomically. Modes: folder 0700, files 0600."""
    folder.mkdir(0o700, parents=True, exist_ok=True)
    folder.chmod(0o700)  # an existing folder may be less restrictive
    atomic_write(folder / KEY_FILE, credentials.key_pem, mode=0o600)
    atomic_write(folder / CERT_FILE, credentials.cert_pem, mode=0o600)
    atomic_write(folder / CA_FILE, credentials.ca_pem, mode=0o600)


def read(folder: Path) -> Credentials:
    """Read credentials from a folder or mounted Secret. Raises IdentityError, naming the file that cannot be read.

    Files of a mounted Secret always belong together: to update them, the kubelet writes a new folder and
    atomically switches the link `..data` to it.
    """
    tries = _TRIES
    while True:
        tries -= 1
        try:
            with _opened(folder) as place:
                return Credentials(*(_content(place, name) for name in _FILES))
        except OSError as exc:
            if tries:
                continue  # the folder was replaced while it was read
            where = folder / exc.filename if exc.filename in _FILES else exc.filename
            raise IdentityError(
                f"cannot read {where}: {exc.strerror}. The folder must hold {KEY_FILE}, {CERT_FILE} and {CA_FILE}."
            ) from exc


@contextlib.contextmanager
def _opened(folder: Path) -> Iterator[int]:
    """Open the folder with the current files; the descriptor keeps referring to it if the link is switched."""
    mounted = folder / _MOUNTED
    descriptor = os.open(mounted if mounted.exists() else folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def _content(place: int, name: str) -> bytes:
    with os.fdopen(os.open(name, os.O_RDONLY, dir_fd=place), "rb") as file:
        return file.read()


@lru_cache(maxsize=1024)
def not_after(certificate_pem: bytes) -> datetime:
    """Return when a certificate expires. Raises ValueError if it is invalid."""
    return x509.load_pem_x509_certificate(certificate_pem).not_valid_after_utc


def problems(credentials: Credentials, now: datetime | None, expect: Identity | None) -> list[str]:
    """Validate a process's own credentials; return the problems, each a message with its remedy.

    now: with a time zone; None skips the check of dates. expect: identity of the process; None accepts any
    server or site.
    """
    try:
        return _found(credentials, now, expect)
    except _UNREADABLE as exc:
        # The parser's message may contain bytes of the key, so report only its type.
        return [f"{KEY_FILE}, {CERT_FILE} or {CA_FILE} is not valid PEM ({type(exc).__name__}). Issue all three again."]


def _found(credentials: Credentials, now: datetime | None, expect: Identity | None) -> list[str]:
    """Return the problems; see `problems`. Extensions are parsed on access, so any access may raise _UNREADABLE."""
    certificate = x509.load_pem_x509_certificate(credentials.cert_pem)
    authorities = x509.load_pem_x509_certificates(credentials.ca_pem)
    key = load_pem_private_key(credentials.key_pem, password=None)
    at = now or certificate.not_valid_before_utc
    found = [*_date_problems(certificate, at), *_issuer_problems(certificate, authorities, at)]
    if key.public_key().public_bytes(*_SPKI) != certificate.public_key().public_bytes(*_SPKI):
        found.append(
            f"{KEY_FILE} does not match the certificate in {CERT_FILE}. Use files that were issued together; "
            "if they are being replaced, try again."
        )
    return [*found, *_identity_problems(certificate, expect)]


def misfits(credentials: Credentials, expect: Identity | None) -> list[str]:
    """Return the `problems` that do not depend on the time, which neither waiting nor correcting a clock resolves."""
    return problems(credentials, None, expect)


def admit(
    peer_spiffe: str | None, job_uid: str, roster: Collection[str], *, trust_domain: str = TRUST_DOMAIN
) -> Identity:
    """Return the identity of a site that calls this job's server.

    peer_spiffe: the URI SAN of the certificate, already verified by TLS; None unless it has exactly one.
    roster: names of the job's sites. Raises IdentityError, with the reason, if the caller is not one of them.
    """
    if peer_spiffe is None:
        raise IdentityError(
            "the caller's certificate does not have exactly one URI SAN, so it identifies no site. "
            "Use the certificate that was issued to the site for this job."
        )
    caller = parse_spiffe(peer_spiffe)
    if (caller.trust_domain, caller.job_uid) != (trust_domain, job_uid):
        raise IdentityError(
            f"the caller is {caller}, but this is the server of job {job_uid} ({trust_domain}). "
            "Use the certificate that was issued to the site for this job."
        )
    if caller.site is None:
        raise IdentityError(f"the caller is {caller}, not a site. Only sites may call the server.")
    if caller.site not in roster:
        raise IdentityError(
            f"the caller is {caller}, but the job has no such site. Its sites: {_few(roster)}. "
            "Add the site to spec.sites."
        )
    return caller


_SPKI = (Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
_UNREADABLE = (
    ValueError, TypeError, UnsupportedAlgorithm, x509.DuplicateExtension, x509.InvalidVersion, x509.UnsupportedGeneralNameType,
)  # fmt: skip


def _date_problems(certificate: x509.Certificate, now: datetime) -> Iterator[str]:
    start, end = certificate.not_valid_before_utc, certificate.not_valid_after_utc
    if now > end:
        ago = timedelta(seconds=(now - end) // timedelta(seconds=1))  # whole seconds
        yield (
            f"the certificate expired at {_utc(end)} (notAfter), {ago} ago by this machine's clock "
            f"({_utc(now)}). Renew it, or correct the clock if it is wrong."
        )
    if now < start:
        yield (
            f"the certificate is not valid before {_utc(start)} (notBefore), but this machine's clock says "
            f"{_utc(now)}. Correct the clock if it is wrong, or wait."
        )


def _issuer_problems(
    certificate: x509.Certificate, authorities: Sequence[x509.Certificate], now: datetime
) -> Iterator[str]:
    issuers = [authority for authority in authorities if _issued_by(certificate, authority)]
    if not issuers:
        subjects = "; ".join(authority.subject.rfc4514_string() for authority in authorities)
        yield (
            f"the certificate, issued by {certificate.issuer.rfc4514_string()}, is not signed by the CA in {CA_FILE} "
            f"({subjects}). Use a {CERT_FILE} and {CA_FILE} that were issued together for this job."
        )
    elif all(now > issuer.not_valid_after_utc for issuer in issuers):
        yield (
            f"the CA in {CA_FILE} expired at {_utc(issuers[0].not_valid_after_utc)}; this machine's clock "
            f"says {_utc(now)}. Restart the job with a new CA."
        )


def _issued_by(certificate: x509.Certificate, authority: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(authority)
    except (InvalidSignature, *_UNREADABLE):  # another subject, type of key, or key
        return False
    return True


def _identity_problems(certificate: x509.Certificate, expect: Identity | None) -> Iterator[str]:
    wanted = "a server or site of a job" if expect is None else spiffe(expect)
    uris = _uris(certificate)
    if len(uris) != 1:
        yield f"the certificate needs exactly one URI SAN, but has {len(uris)}: {uris}. Use one issued for {wanted}."
        return
    try:
        identity = parse_spiffe(uris[0])
    except IdentityError as exc:
        yield f"the certificate identifies no process of a job: {exc} Use one issued for {wanted}."
        return
    if expect not in (None, identity):
        yield f"the certificate was issued to {identity}, but this process is {expect}. Use one issued for {wanted}."
    role = (expect or identity).role
    if _ROLE_USAGE[role][0] not in _usages(certificate):
        kind = "server" if role == "server" else "client"
        yield (
            f"the certificate is not for a TLS {kind}: its extended key usage lacks {kind}Auth, which a {role} needs. "
            f"Use one issued for {wanted}."
        )


def _uris(certificate: x509.Certificate) -> list[str]:
    try:
        san = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except (x509.ExtensionNotFound, *_UNREADABLE):
        return []
    return san.get_values_for_type(x509.UniformResourceIdentifier)


def _usages(certificate: x509.Certificate) -> list[x509.ObjectIdentifier]:
    try:
        return list(certificate.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value)
    except (x509.ExtensionNotFound, *_UNREADABLE):
        return []


def _builder(
    subject: x509.Name, issuer: x509.Name, key: ec.EllipticCurvePublicKey, now: datetime, not_after: datetime
) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - min(CLOCK_SKEW, (not_after - now) / 10))
        .not_valid_after(not_after)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
    )


def _subject(common_name: str) -> x509.Name:
    return x509.Name(
        [
            x509.NameAttribute(NameOID.ORGANIZATION_NAME, "fedjob"),
            x509.NameAttribute(NameOID.COMMON_NAME, common_name),  # informative only; labels of 63 characters fit
        ]
    )


def _key_usage(*, digital_signature: bool = False, certificate_sign: bool = False) -> x509.KeyUsage:
    """Return a key usage: a leaf certificate signs only handshakes, a CA only certificates."""
    return x509.KeyUsage(
        digital_signature=digital_signature,
        key_cert_sign=certificate_sign,
        crl_sign=False,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )


def _require_positive(lifetime: timedelta) -> None:
    if lifetime <= timedelta(0):
        raise IdentityError(f"a certificate's lifetime is {lifetime}, expected a positive one.")


def _few(names: Collection[str], most: int = 8) -> str:
    listed = sorted(names)
    rest = f" and {len(listed) - most} more" if len(listed) > most else ""
    return (", ".join(listed[:most]) or "none") + rest


def _utc(moment: datetime) -> str:
    return moment.strftime("%Y-%m-%dT%H:%M:%SZ")
