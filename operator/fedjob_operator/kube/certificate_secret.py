"""Secrets that hold a certificate: its key is made here, and only a request for the certificate leaves this process."""

from __future__ import annotations

import base64
from collections.abc import Mapping

from cryptography import x509
from cryptography.hazmat.primitives import hashes

from fedjob.trust.security.certificates import Credentials

from .. import names
from ..resources.observed import Certificate, Raw
from ..resources.plan import Issue, Manifest

KEY, CERT, CA = "tls.key", "tls.crt", "ca.crt"
FORMAT = "1"  # of the Secrets of the CA and of a site, which unlike those of jobs cannot be made again


class UnknownFormatError(Exception):
    """A Secret that a later version has written."""


def check_format(raw: Raw) -> None:
    """Raise UnknownFormatError unless this version can read the Secret of the CA or of a site."""
    metadata = raw["metadata"]
    if (found := (metadata.get("annotations") or {}).get(names.FORMAT_ANNOTATION, FORMAT)) != FORMAT:
        raise UnknownFormatError(
            f"Secret {metadata['name']} has the format {found} ({names.FORMAT_ANNOTATION}), expected {FORMAT}; "
            "run the version of the operator that wrote it, or restore the Secret from a backup"
        )


def filled(issue: Issue, made: Credentials) -> tuple[Manifest, Certificate]:
    """Return the Secret of a planned certificate, and the certificate's description."""
    present = describe(made.cert_pem, made.ca_pem)
    metadata = issue.manifest["metadata"]
    notes = {**metadata.get("annotations", {}), names.NOT_AFTER_ANNOTATION: f"{present.not_after:%Y-%m-%dT%H:%M:%SZ}"}
    data = encoded({KEY: made.key_pem, CERT: made.cert_pem, CA: made.ca_pem})
    return {**issue.manifest, "metadata": {**metadata, "annotations": notes}, "data": data}, present


def read(raw: Raw) -> Certificate | None:
    """Describe the certificate in a Secret. Return None if it holds none."""
    data: Mapping[str, str] = raw.get("data") or {}
    try:
        return describe(base64.b64decode(data[CERT]), base64.b64decode(data[CA]))
    except KeyError, ValueError:
        return None


def describe(certificate_pem: bytes, bundle_pem: bytes) -> Certificate:
    """Return the facts that decide whether a certificate must be renewed. Raises ValueError."""
    certificate = x509.load_pem_x509_certificate(certificate_pem)
    trusted = x509.load_pem_x509_certificates(bundle_pem)
    issuer = next((a for a in trusted if _key_id(a) == _authority_key_id(certificate)), None)
    san = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    uris = san.get_values_for_type(x509.UniformResourceIdentifier)
    return Certificate(
        not_before=certificate.not_valid_before_utc,
        not_after=certificate.not_valid_after_utc,
        names=tuple(san.get_values_for_type(x509.DNSName)),
        identity=uris[0] if len(uris) == 1 else "",
        issuer=fingerprint(issuer) if issuer is not None else "",
        bundle=names.digest(bundle_pem.decode(), 16),
    )


def fingerprint(certificate: x509.Certificate) -> str:
    """Return the first half of a certificate's SHA-256 digest, in hex."""
    return certificate.fingerprint(hashes.SHA256()).hex()[:32]


def encoded(data: Mapping[str, bytes]) -> dict[str, str]:
    """Return a Secret's data in base64."""
    return {key: base64.b64encode(value).decode() for key, value in data.items()}


def _key_id(certificate: x509.Certificate) -> bytes:
    return certificate.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value.digest


def _authority_key_id(certificate: x509.Certificate) -> bytes | None:
    return certificate.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier).value.key_identifier
