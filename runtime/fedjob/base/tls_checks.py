"""The checks of a server's certificate in TLS contexts that the standard library or another library makes."""

from __future__ import annotations

import ssl
from pathlib import Path


def set_checks(context: ssl.SSLContext) -> None:
    """Make a default context require a chain to a trusted root, and accept CAs that deviate from RFC 5280 in form.

    The CAs of many proxies and older clusters omit the Authority Key Identifier, or do not mark Basic Constraints as
    critical. Signatures, dates, host names and the right to issue certificates are still verified.
    """
    context.verify_flags &= ~(ssl.VERIFY_X509_STRICT | ssl.VERIFY_X509_PARTIAL_CHAIN)


def create_context(*, cafile: str | Path | None = None, cadata: str | None = None) -> ssl.SSLContext:
    """Return a client context with `set_checks` that trusts the given CAs, or else the system's. Raises OSError."""
    context = ssl.create_default_context(cafile=cafile, cadata=cadata)
    set_checks(context)
    return context
