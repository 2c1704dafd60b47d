"""The check of a peer's release, which a client and its server make at first contact.  PURE"""

from __future__ import annotations

from typing import Final

from ...base.releases import OLDEST_SUPPORTED, explain_unsupported
from . import wire_pb2 as wire

PROTOCOL: Final = 4
"""Sent in Hello and Welcome, where fedjob 0.5 requires it. It is not read, as several releases share one number."""

UNSUPPORTED_VERSION: Final = "UnsupportedVersion"
"""The reason for which a job fails if a client is too old, and a site departs if the server is."""


def explain_unsupported_client(hello: wire.Hello, oldest: tuple[int, int] | None = None) -> str | None:
    """Return why a server rejects the client that has sent this; None if its release is supported.

    oldest: the release that the job requires, if not the oldest supported one.
    """
    remedy = "rebuild the training image, or upgrade fedjob in the script's environment, and resume the job"
    return explain_unsupported("the training script", hello.version, remedy, oldest or OLDEST_SUPPORTED)


def explain_unsupported_server(welcome: wire.Welcome, oldest: tuple[int, int]) -> str | None:
    """Return why a client rejects the server that has sent this; None if its release is supported.

    oldest: the release that the job requires.
    """
    remedy = "upgrade the server, and resume the job"
    if oldest > OLDEST_SUPPORTED:
        remedy = "upgrade the server, and start a new job"  # its stored state is that of the older release
    return explain_unsupported("the job's server", welcome.version, remedy, oldest)
