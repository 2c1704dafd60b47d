"""Replies with which a server asks for a pause: HTTP 429, and 503 with `Retry-After`."""

from __future__ import annotations

import functools
import http.client
import math
import threading
from dataclasses import dataclass
from datetime import datetime

from ...api.limits import TRACKER_WAIT_SECONDS
from ...base.text.retry_after import retry_after_seconds

_LONGEST_BACK_OFF_SECONDS = 30
_latest = threading.local()


class Throttled(Exception):  # noqa: N818 - what was found
    """A server asks for a longer pause than the limit allows. seconds: of that pause."""

    def __init__(self, message: str, seconds: int) -> None:
        super().__init__(message)
        self.seconds = seconds


@dataclass(frozen=True)
class Refusal:
    """A reply that asks for a pause. retry_after: its header, "" without one."""

    status: int
    retry_after: str

    def pause_seconds(self, waited_seconds: int, now: datetime) -> int:
        """Return the pause before a request is repeated that has already waited so long. Raises Throttled."""
        seconds = math.ceil(retry_after_seconds(self.retry_after, now))
        if not seconds:
            seconds = min(max(waited_seconds, 1), _LONGEST_BACK_OFF_SECONDS)
        if waited_seconds + seconds > TRACKER_WAIT_SECONDS.value:
            raise Throttled(
                f"the server is busy (HTTP {self.status}) and needs a pause of {waited_seconds + seconds} s; "
                f"fedjob waits at most {TRACKER_WAIT_SECONDS.value} s for a request",
                seconds,
            )
        return seconds


@functools.cache
def watch_replies() -> None:
    """Record each thread's latest refusal from now on. MLflow's errors have no headers, and its client has no hook."""
    get_response = http.client.HTTPConnection.getresponse

    def get_and_record(connection: http.client.HTTPConnection) -> http.client.HTTPResponse:
        _latest.refusal = None
        reply = get_response(connection)
        retry_after = reply.getheader("Retry-After", "")
        if reply.status == 429 or (reply.status == 503 and retry_after):
            _latest.refusal = Refusal(reply.status, retry_after)
        return reply

    http.client.HTTPConnection.getresponse = get_and_record  # type: ignore[method-assign, assignment]


def take_refusal() -> Refusal | None:
    """Return this thread's latest reply if it asked for a pause, and forget it."""
    refusal: Refusal | None = getattr(_latest, "refusal", None)
    _latest.refusal = None
    return refusal
