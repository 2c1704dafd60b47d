"""Log records for failed TLS handshakes, extracted from gRPC's output.

gRPC rejects a certificate before any Python code sees the connection, and the client's error is only
"Socket closed". The reason appears solely in a line that gRPC's C core writes to file descriptor 2. This
module therefore replaces descriptor 2 by a pipe. A thread turns the lines about rejected connections into
log records and forwards all others::

    C core, other C code -> fd 2 -> pipe -> thread -> log.warning("connection from %s refused: …")
                                              `-----> original descriptor 2 <- sys.stderr, logging,
                                              faulthandler

If the process's environment has GRPC_TRACE=handshaker, another line with the peer's address follows;
otherwise the address is unknown. GRPC_VERBOSITY=ERROR or NONE would suppress both lines.
"""

from __future__ import annotations

import atexit
import faulthandler
import logging
import os
import re
import sys
import threading
from typing import BinaryIO

_REASON = re.compile(rb"ssl_transport_security.*OPENSSL_internal:(\w+)(?:: )?(.*)")
# The tracer writes a record of several lines at once, so a reason and the next address belong together.
_TRACED_REASON = re.compile(rb"CallNextHandshakerLocked: error=.*OPENSSL_internal:(\w+)(?:: )?(.*): OK")
_PEER = re.compile(rb"endpoint_peer_address=(?:ipv[46]:)?([^,}]+)")
_TRACE = re.compile(
    rb"[A-Z]\d{4} .* (handshaker\.cc|channel_trace\.h|trace\.cc|ssl_transport_security\.cc):\d+\] "
    rb"|=== Source Location|src/core/| shutdown=|$"
)

_SENTENCES = {
    "certificate has expired": "its certificate has expired; renew it",
    "certificate is not yet valid": "its certificate is not valid yet; compare the clocks of both machines",
    "unsupported certificate purpose": "its certificate is not a client certificate",
    "unable to get local issuer certificate": "its certificate is not signed by this job's CA",
    "self signed certificate": "its certificate is not signed by this job's CA",
    "BAD_SIGNATURE": "its certificate is not signed by this job's CA",  # by a CA of the same name with another key
    "PEER_DID_NOT_RETURN_A_CERTIFICATE": "it sent no certificate",
    "NO_SHARED_CIPHER": "it does not support TLS 1.3",
    "HTTP_REQUEST": "it does not use TLS",
    "WRONG_VERSION_NUMBER": "it does not use TLS",
}


def log_refusals(log: logging.Logger) -> None:
    """Redirect file descriptor 2 for the rest of the process's life. Call once, before logging is configured."""
    terminal = os.dup(2)
    reader, writer = os.pipe()
    # When the pipe is full, lines are dropped. A blocking write would deadlock if its thread held the GIL, which the
    # reader below needs.
    os.set_blocking(writer, False)
    os.dup2(writer, 2)
    os.close(writer)
    sys.stderr = os.fdopen(terminal, "w", buffering=1, errors="backslashreplace", closefd=False, encoding="utf-8")
    faulthandler.enable(sys.stderr)  # crash output must not depend on the thread
    arguments = (os.fdopen(reader, "rb"), terminal, log)
    pump = threading.Thread(target=_pump, args=arguments, name="refusals", daemon=True)
    pump.start()

    def drain() -> None:
        os.dup2(terminal, 2)  # closes the pipe's last writer, unless a child process inherited one
        pump.join(timeout=1)

    atexit.register(drain)


def _pump(lines: BinaryIO, terminal: int, log: logging.Logger) -> None:
    traced = "handshaker" in os.environ.get("GRPC_TRACE", "")
    pattern = _TRACED_REASON if traced else _REASON
    sentence, peer = "", "unknown"
    for line in lines:
        if reason := pattern.search(line):
            sentence = explain(reason[1].decode(), reason[2].decode(errors="replace"))
        elif not (traced and _TRACE.match(line)):
            os.write(terminal, line)
        if address := traced and _PEER.search(line):
            peer = address[1].decode()
        if sentence and (address or not traced):
            log.warning("connection from %s refused: %s", peer, sentence, extra={"reason": sentence, "peer": peer})
            sentence = ""


def explain(name: str, detail: str) -> str:
    """Translate BoringSSL's error for a failed handshake; unknown errors are returned as they are."""
    return _SENTENCES.get(detail) or _SENTENCES.get(name) or f"{name}: {detail}".removesuffix(": ")
