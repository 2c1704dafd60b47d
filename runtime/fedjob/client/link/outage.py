"""Whether and when an interrupted transfer is retried."""

from __future__ import annotations

import logging
import time

from ...errors import TransportError
from ...transport.objects.chunks import FRUITLESS_ATTEMPTS, NO_WHOLE_CHUNK
from ...transport.wire.status import Gone, PermissionDenied
from .changes import Changes
from .control_stream import MAX_BACKOFF_SECONDS, ControlStream, with_jitter

log = logging.getLogger("fedjob")
_FIRST_BACKOFF_SECONDS = 0.05


class JobOver(Exception):  # noqa: N818
    """The job ended during a transfer."""


class Outage:
    """The back-off of one transfer. It retries for as long as the control stream does."""

    def __init__(self, stream: ControlStream, changes: Changes) -> None:
        self._stream = stream
        self._changes = changes
        self._connections = stream.connections
        self.end()

    def end(self) -> None:
        """Start over, as the transfer has made progress."""
        self._progress_at = time.monotonic()
        self._retries = 0  # while the server was reachable
        self._backoff_seconds = _FIRST_BACKOFF_SECONDS

    def back_off(self, error: TransportError) -> None:
        """Wait before a retry.

        Raises JobOver, ServerLost, the failure of the control stream, or `error` if a retry cannot help.
        """
        if isinstance(error, PermissionDenied | Gone):
            raise error
        stream = self._stream
        with self._changes:
            if stream.end is not None:
                raise JobOver from error
            if stream.is_closing:
                raise error
            if stream.failure is not None:
                stream.note_raised(stream.failure)
                raise stream.failure from error
            if stream.is_server_lost(failing_seconds=time.monotonic() - self._progress_at):
                raise stream.explain_lost_server(error) from error
            log.info("transfer interrupted (%s); resuming", error)
            self._changes.wait_for(lambda: stream.end or stream.failure, with_jitter(self._backoff_seconds))
            self._count_retry(error)
        self._backoff_seconds = min(self._backoff_seconds * 2, MAX_BACKOFF_SECONDS)

    def _count_retry(self, error: TransportError) -> None:
        """Count a retry if the server has answered since the last one. A cut may have ended the control stream too."""
        has_reconnected = self._stream.connections != self._connections
        self._connections = self._stream.connections
        if not (self._stream.is_connected or has_reconnected):
            return
        self._retries += 1
        if self._retries == FRUITLESS_ATTEMPTS:
            log.warning("a transfer is stuck (%s): %s", error, NO_WHOLE_CHUNK)


def drop_frames(error: TransportError) -> None:
    """Break the cycle between an error and its transfer's frames, which holds a model until a garbage collection."""
    error.__traceback__ = None
