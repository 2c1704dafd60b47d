"""The status of a failed call as an error."""

from __future__ import annotations

from typing import Any

import grpc

from ...errors import TransportError


class PermissionDenied(TransportError):  # noqa: N818
    """The server rejects this site or its message; a retry does not help."""


class Gone(TransportError):  # noqa: N818
    """The server no longer has the requested object; a retry does not help."""


def error_of(call: Any) -> TransportError:
    """Return the error for a call that has failed."""
    if call.code() in (grpc.StatusCode.PERMISSION_DENIED, grpc.StatusCode.INVALID_ARGUMENT):
        return PermissionDenied(call.details())
    if call.code() == grpc.StatusCode.NOT_FOUND:
        return Gone(call.details())
    return TransportError(f"{call.code().name}: {call.details()}")
