"""TLS diagnosis: why a server rejects a connection, where gRPC does not tell.

In TLS 1.3, a client completes its handshake before the server verifies the client's certificate. A gRPC
server that rejects it sends no alert but closes the connection, and the client's error is "Socket closed"
whatever the cause (measured with grpcio 1.85). `diagnose` therefore performs a handshake of its own and
observes what the server does *next*:

    first HTTP/2 frame arrives   certificate accepted
    alert arrives                certificate rejected; the alert has the reason (servers other than gRPC)
    connection closes            certificate rejected; checking the local copy usually reveals the reason
"""

from __future__ import annotations

import socket
import ssl
import tempfile
import threading
from collections.abc import Callable
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

from cryptography import x509

from ...base.environment import SERVER_ENVIRONMENT as SERVER_ENVIRONMENT
from ...base.environment import UNIX_SCHEME
from .certificates import CA_FILE, CERT_FILE, KEY_FILE, Credentials, problems, write

_ALERTS = {
    "CERTIFICATE_EXPIRED": "certificate expired",
    "UNKNOWN_CA": "unknown certificate authority",
    "CERTIFICATE_REVOKED": "certificate revoked",
    "CERTIFICATE_REQUIRED": "a client certificate is required",
    "UNSUPPORTED_CERTIFICATE": "unsupported certificate, for instance not a client certificate",
    "BAD_CERTIFICATE": "bad certificate",
    "CERTIFICATE_UNKNOWN": "certificate not acceptable",
    "DECRYPT_ERROR": "invalid signature, for instance by another CA of the same name",
}

_SLOW_SECONDS = 2.0

# OpenSSL's X509_V_ERR_* codes, which the ssl module does not define.
_EXPIRED, _NOT_YET_VALID, _HOSTNAME_MISMATCH, _IP_MISMATCH = 10, 9, 62, 64
DATE_ERRORS = frozenset({_EXPIRED, _NOT_YET_VALID})
NAME_ERRORS = frozenset({_HOSTNAME_MISMATCH, _IP_MISMATCH})


def diagnose(address: str, credentials: Credentials, server_name: str, *, timeout_seconds: float = 3.0) -> str:
    """Attempt a TLS 1.3 handshake with the server and return why it fails, as a sentence; "" if it succeeds.

    address: "host:port", with IPv6 as "[::1]:port", or "unix:PATH"; contacted directly, not through a proxy.
    server_name: DNS name or IP address that the server's certificate must have; also sent as SNI.
    timeout_seconds: for each of connecting, the handshake and the server's first frame. Name resolution has
    its own timeout.
    """
    host, _, port = address.rpartition(":")
    if not (address.startswith(UNIX_SCHEME) or (host and port.isdecimal())):
        return f"invalid server address {address!r}: expected host:port."
    try:
        context = client_context(credentials)
        context.set_alpn_protocols(["h2"])
    except ssl.SSLError, ValueError:  # ValueError: ca.crt is empty
        return (
            _own_problem(credentials) or f"OpenSSL cannot load {KEY_FILE}, {CERT_FILE} and {CA_FILE}. Issue them again."
        )
    try:
        connection = _connect(address, timeout_seconds)
    except socket.gaierror as exc:
        return _unresolved(host, exc)
    except (OSError, OverflowError) as exc:
        return f"cannot reach the server at {address}: {_reason(exc)}. Check the address, the network and the server."
    with connection:
        try:
            tls = context.wrap_socket(connection, server_hostname=server_name)
        except OSError as exc:
            dates = partial(_dates, context, address, server_name, timeout_seconds)
            found = _handshake_failure(exc, address, server_name, dates)
            own = _own_problem(credentials)
            return f"{found} Also, this site's certificate has a problem: {own}" if own else found
        with tls:
            return _verdict(tls, address, credentials)


def _connect(address: str, timeout_seconds: float) -> socket.socket:
    if not address.startswith(UNIX_SCHEME):
        host, _, port = address.rpartition(":")
        return socket.create_connection((host.strip("[]"), int(port)), timeout_seconds)
    connection = socket.socket(socket.AF_UNIX)
    try:
        connection.settimeout(timeout_seconds)
        connection.connect(address.removeprefix(UNIX_SCHEME))
    except OSError:
        connection.close()
        raise
    return connection


def look_up(address: str, slow: Callable[[str], None]) -> str:
    """Resolve the host of "host:port" and return why that fails, as a sentence; "" if it succeeds.

    slow: called from another thread, with a message, if the lookup takes more than 2 s. The system's
    resolver has its own timeout, 5 s per query and attempt. So has gRPC's, but it reports nothing until it
    gives up.
    """
    if address.startswith(UNIX_SCHEME):
        return ""
    host = address.rpartition(":")[0]
    told = threading.Timer(
        _SLOW_SECONDS, slow, [f"still resolving the server's host name {host}: the name servers are slow"]
    )
    told.daemon = True
    told.start()
    try:
        socket.getaddrinfo(host.strip("[]"), None, type=socket.SOCK_STREAM)
    except OSError as exc:
        return _unresolved(host, exc)
    finally:
        told.cancel()
    return ""


def _unresolved(host: str, exc: OSError) -> str:
    return f"cannot resolve the server's host name {host}: {_reason(exc)}. Check the address and the name servers."


def client_context(credentials: Credentials) -> ssl.SSLContext:
    """Return a TLS 1.3 client context with a certificate, which verifies the server. Raises SSLError, ValueError."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    _load(context, credentials)
    return context


def server_context(credentials: Credentials) -> ssl.SSLContext:
    """Return a TLS 1.3 server context that requires client certificates of the CA. Raises SSLError, ValueError."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.verify_mode = ssl.CERT_REQUIRED
    _load(context, credentials)
    return context


def _load(context: ssl.SSLContext, credentials: Credentials) -> None:
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.load_verify_locations(cadata=credentials.ca_pem.decode("ascii", "replace"))
    with tempfile.TemporaryDirectory() as folder:  # the ssl module loads keys only from files
        write(credentials, Path(folder))
        context.load_cert_chain(Path(folder, CERT_FILE), Path(folder, KEY_FILE))


def _verdict(tls: ssl.SSLSocket, address: str, credentials: Credentials) -> str:
    """Wait for the first frame: a gRPC server sends its HTTP/2 settings immediately after the handshake."""
    try:
        if tls.recv(1):
            return ""
    except TimeoutError:
        return f"the server at {address} completed the handshake but sent no HTTP/2 settings. Is it a gRPC server?"
    except ssl.SSLError as exc:
        return _refused(_alert(exc), credentials)
    except ConnectionError:
        pass  # a reset means the same as a close
    return _refused("", credentials)


def _refused(said: str, credentials: Credentials) -> str:
    """Combine the server's alert with the result of a local check."""
    own = _own_problem(credentials)
    if said or own:
        return "the server rejected this site's certificate: " + "; ".join(filter(None, (said, own)))
    return (
        "the server rejected this site's certificate: it closed the connection without a reason, and a local check "
        "found no problem. Compare the clocks of both machines, and check the server's log."
    )


def _own_problem(credentials: Credentials) -> str:
    return " ".join(problems(credentials, datetime.now(UTC), None))


def _handshake_failure(exc: OSError, address: str, server_name: str, dates: Callable[[], str]) -> str:
    if isinstance(exc, ssl.SSLCertVerificationError):
        if exc.verify_code in DATE_ERRORS:
            return (
                f"the server's certificate is not currently valid: {exc.verify_message}{dates()}. "
                "Renew it, or correct this machine's clock."
            )
        if exc.verify_code in NAME_ERRORS:
            return (
                f"the server's certificate is not issued for {server_name!r}: {exc.verify_message}. "
                "Check the address: it may belong to another server."
            )
        return (
            f"the server's certificate is not signed by this job's CA: {exc.verify_message}. "
            "Check the address: it may belong to another job's server, or to a proxy that terminates TLS."
        )
    if isinstance(exc, TimeoutError):
        return (
            f"the server at {address} accepts connections but does not respond to the TLS handshake. Check its health."
        )
    if isinstance(exc, ssl.SSLEOFError | ssl.SSLZeroReturnError | ConnectionError):  # by the version of Python
        if address.startswith(UNIX_SCHEME):
            return "the site's relay cannot reach the hub, or the hub's gateway has no route to this job's server yet."
        return (
            f"{address} closed the connection during the TLS handshake. "
            "It is probably not this job's server but a proxy or gateway without a route to it."
        )
    if isinstance(exc, ssl.SSLError):
        return f"the TLS handshake with {address} failed: {_alert(exc)}. Check that this is the job's server."
    return f"the connection to {address} failed: {_reason(exc)}."


def _dates(context: ssl.SSLContext, address: str, server_name: str, timeout_seconds: float) -> str:
    """Return the validity period of a rejected server certificate, for the message; "" if it cannot be read.

    Connects without verification. Nothing is sent over this connection, and only the dates are used.
    """
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    try:
        with (
            _connect(address, timeout_seconds) as connection,
            context.wrap_socket(connection, server_hostname=server_name) as tls,
        ):
            shown = x509.load_der_x509_certificate(tls.getpeercert(binary_form=True) or b"")
    except OSError, ValueError:
        return ""
    begin, end = shown.not_valid_before_utc, shown.not_valid_after_utc
    return f" (valid from {begin:%Y-%m-%dT%H:%M:%SZ} to {end:%Y-%m-%dT%H:%M:%SZ})"


def _alert(exc: ssl.SSLError) -> str:
    """Describe a TLS alert. OpenSSL names it SSLV3_ALERT_X, TLSV1_ALERT_X or TLSV13_ALERT_X."""
    name = (exc.reason or "").partition("_ALERT_")[2]
    return _ALERTS.get(name) or (name or exc.reason or str(exc)).lower().replace("_", " ")


def _reason(exc: Exception) -> str:
    if isinstance(exc, TimeoutError):
        return "connection timed out"
    return (getattr(exc, "strerror", None) or str(exc)).lower()
