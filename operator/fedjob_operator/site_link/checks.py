"""Checks of the certificates and addresses that a hub sends, so that a mistake of the hub never replaces what works."""

from __future__ import annotations

import contextlib
import re
import ssl
from collections.abc import Iterator
from dataclasses import replace

from cryptography import x509

from fedjob.trust.security import certificates
from fedjob.trust.security.spiffe import Identity, spiffe

from .. import names
from ..kube import certificate_secret
from ..resources import link
from ..resources.trust import Trust
from .assignments import port
from .client import HubError
from .registration import Registration

_HOST = re.compile(r"([A-Za-z0-9_-]{1,63}\.){0,126}[A-Za-z0-9_-]{1,63}\.?|\[[0-9A-Fa-f:.]{2,45}\]")


def certified(known: Registration, made: link.Issued) -> Registration:
    """Return an identity with its next certificate. Raises HubError if it does not fit."""
    found = replace(known, certificate=made.certificate.encode(), key=known.next_key, next_key=b"", next_request=b"")
    found = trusting(found, made.trust)
    with _invalid("certificate"):
        if wrong := certificates.misfits(found.credentials, Identity(known.trust_domain, names.HUB_UID, known.site)):
            raise ValueError(" ".join(wrong))
    return found


def trusting(known: Registration, given: link.Trust) -> Registration:
    """Return an identity with another trust bundle. Raises HubError if the site could not verify the hub with it."""
    with _invalid("trust bundle"):
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=given.bundle)
        before, after = (x509.load_pem_x509_certificates(one.encode()) for one in (known.trust.bundle, given.bundle))
        if set(before).isdisjoint(after):
            raise ValueError("it has none of the present CAs")
        if not certificate_secret.describe(known.certificate, given.bundle.encode()).issuer:
            raise ValueError("it lacks the CA of the site's certificate")
    return replace(known, trust=Trust(given.issuer, given.bundle))


def job_certificate(made: link.Issued, request: bytes, who: Identity) -> tuple[bytes, bytes]:
    """Return the certificate of a job's client and its trust bundle. Raises HubError if it is not the requested one."""
    certificate, bundle = made.certificate.encode(), made.trust.bundle.encode()
    with _invalid("certificate"):
        present = certificate_secret.describe(certificate, bundle)
        key = certificates.key_digest(x509.load_pem_x509_certificate(certificate).public_key())
        if not present.issuer or (present.identity, key) != (spiffe(who), certificates.requested_key_digest(request)):
            raise ValueError("it has another key, identity or CA than requested")
    return certificate, bundle


def has_moved(known: Registration, address: str) -> bool:
    """Return whether an announced address is a new one, at the port to which the site has agreed."""
    valid = _HOST.fullmatch(address.rpartition(":")[0]) is not None and port(address) == port(known.address)
    return valid and address not in (known.address, known.former_address)


@contextlib.contextmanager
def _invalid(what: str) -> Iterator[None]:
    try:
        yield
    except Exception as e:  # the errors of cryptography and ssl have no common base
        raise HubError("NotAHub", f"the hub has sent an invalid {what}: {e}") from e
