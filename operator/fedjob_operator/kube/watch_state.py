"""The state of the leader's watches: which are established, and for how long the others have been down.  PURE

A watch is established while the API server has accepted its request and the stream is open. After a failure, the next
stream must also stay open for a while, as the API server reports some errors only within a stream.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from fedjob.base.text.formatting import names_text
from fedjob.base.text.sanitize import one_line

from ..names import Kind

_STEADY_SECONDS = 5.0  # the API server waits 3 s for its cache before it sends an error
_RECONNECT_SECONDS = 30.0
_HOPELESS_SECONDS = 120.0
_ERROR_BYTES = 400

Watch = tuple[Kind, str]  # with its namespace, "" for all


@dataclass
class _Stream:
    """The streams of one watch.

    down_since: when it last worked, or was first expected. has_grace: a short outage does not count.
    opened_at: of the open stream. error: of the last failure since it last worked.
    """

    down_since: float
    has_grace: bool
    opened_at: float | None = None
    error: str = ""

    def is_steady(self, now: float) -> bool:
        return self.opened_at is not None and now - self.opened_at >= _STEADY_SECONDS

    def is_established(self, now: float) -> bool:
        return self.is_steady(now) or (self.opened_at is not None and not self.error)

    def end(self, now: float, *, worked: bool) -> None:
        self.opened_at = None
        if worked:
            self.down_since = now
            self.has_grace = True
            self.error = ""


@dataclass
class WatchState:
    """The watches that the leader needs. clock: monotonic seconds."""

    clock: Callable[[], float]
    _streams: dict[Watch, _Stream] = field(default_factory=dict)

    def expect(self, watches: Iterable[Watch]) -> None:
        """Set the watches that are about to start. Those of a namespace that joins later get time to connect."""
        known, now = self._streams, self.clock()
        self._streams = {watch: known.get(watch) or _Stream(now, has_grace=bool(known)) for watch in watches}

    def opened(self, watch: Watch) -> None:
        """Note that the API server has accepted the request for a stream."""
        self._streams[watch].opened_at = self.clock()

    def closed(self, watch: Watch) -> None:
        """Note the end of a stream. The API server ends each one after some minutes."""
        stream, now = self._streams[watch], self.clock()
        worked = stream.is_steady(now)
        stream.end(now, worked=worked)
        if not worked:
            stream.error = "the stream ends right after it opens"

    def failed(self, watch: Watch, error: str) -> None:
        """Note a failed request for a stream, or for the list that precedes it."""
        self._streams[watch].error = error

    def stopped(self, error: str) -> None:
        """Note the end of all streams. error: "" if the operator has ended them itself."""
        now = self.clock()
        for stream in self._streams.values():
            stream.end(now, worked=stream.is_established(now))
            stream.error = stream.error or error

    def why_not_ready(self) -> str:
        """Return which watches have never been established or fail to reconnect, and why; "" if none."""
        if not self._streams:
            return "the watches have not started"
        return self._describe(lambda stream, seconds: not stream.has_grace or seconds >= _RECONNECT_SECONDS)

    def why_hopeless(self) -> str:
        """Return which watches have been down for so long that another replica should lead, and why; "" if none."""
        return self._describe(lambda _, seconds: seconds >= _HOPELESS_SECONDS)

    def _describe(self, counts: Callable[[_Stream, float], bool]) -> str:
        """Describe the watches that are down and count. Names no namespace, as every user can read the Lease."""
        now = self.clock()
        down = [
            (kind, stream)
            for (kind, _), stream in self._streams.items()
            if not stream.is_established(now) and counts(stream, now - stream.down_since)
        ]
        if not down:
            return ""
        kinds = names_text(sorted({kind.plural for kind, _ in down}), most=6)
        failing = [stream for _, stream in down if stream.error]
        if not failing:
            return f"waiting for the watches of {kinds}"
        longest = min(failing, key=lambda stream: stream.down_since)
        return f"cannot watch {kinds}: {one_line(longest.error, _ERROR_BYTES)}"
