"""The check of a peer's release, which a client and its server make at first contact.  PURE"""

from __future__ import annotations

from typing import Final

from ...base.releases import explain_unsupported
from . import wire_pb2 as wire

PROTOCOL: Final = 4
"""Sent in Hello and Welcome, where fedjob 0.5 requires it. It is not read, as several releases share one number."""

UNSUPPORTED_VERSION: Final = "UnsupportedVersion"
"""The reason for which a site departs if its client or the server is too old."""


def explain_unsupported_client(hello: wire.Hello) -> str | None:
    """Return why a server rejects the client that has sent this; None if its release is supported."""
    remedy = "rebuild the training image, or upgrade fedjob in the script's environment"
    return explain_unsupported("the training script", hello.version, remedy)


def explain_unsupported_server(welcome: wire.Welcome) -> str | None:
    """Return why a client rejects the server that has sent this; None if its release is supported."""
    return explain_unsupported("the job's server", welcome.version, "upgrade the server, and resume the job")
