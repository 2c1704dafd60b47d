"""How many connections a transfer should use, found by measuring its rate.  PURE

TCP sends one buffer per round trip, and slows down after each loss, so one connection cannot fill a high-latency link.
A climb from one connection would take longer than most transfers. The first guess is therefore what a fast link
needs; the number is then halved while that costs nothing, and doubled while that pays.
"""

from __future__ import annotations

import math

from ...api.limits import SITE_CONNECTIONS
from .chunks import CHUNK_BYTES

PARALLEL_BYTES = 16 * CHUNK_BYTES  # a smaller object arrives before further connections are up to speed
CHUNKS_PER_CONNECTION = 2  # in flight: one travels while the other is confirmed
_FAST_CHUNKS_PER_SECOND = 1e9 / 8 / CHUNK_BYTES
_GAIN = 1.15  # in rate, for which twice the connections are worth having
_CHANGE = 1.5  # in rate with the same connections, which outdates all measurements
_PERIOD_SECONDS = 3.0  # at least, of a measurement
_SILENT_SECONDS, _SILENT_ROUND_TRIPS = 2.0, 12  # without any chunk: the link is far slower than guessed
_STARVED_SECONDS = 5.0  # of a request that fails: an earlier failure is a reset
_VALID_SECONDS = 60.0  # of a measured rate


class Parallelism:
    """The number of connections for one direction of a link, a power of two. Times are in seconds."""

    def __init__(self, round_trip: float) -> None:
        self._round_trip = round_trip
        needed = max(_FAST_CHUNKS_PER_SECOND * round_trip, 1.0)
        self.connections: int = min(1 << math.ceil(math.log2(needed)), SITE_CONNECTIONS.value)
        self._rates: dict[int, tuple[float, float]] = {}  # chunks per second and when, by number of connections
        self._guessing, self._failed_at = True, -math.inf
        self.begin(0.0)

    @property
    def window(self) -> int:
        """Bytes to have in flight, in plain chunks."""
        return max(self.connections, 2) * CHUNKS_PER_CONNECTION

    def begin(self, now: float) -> None:
        """Begin a transfer. Its first period has TCP's slow start, and does not count."""
        self._since, self._chunks, self._settled = now, 0.0, False

    def overshot(self, now: float) -> bool:
        """Lower the first guess if no chunk has got through with it; return whether it was lowered."""
        patience = _SILENT_SECONDS + _SILENT_ROUND_TRIPS * self._round_trip
        if not self._guessing or self.connections == 1 or now - self._since < patience:
            return False
        self.connections = max(self.connections // 8, 1)
        self.begin(now)
        return True

    def failed(self, connection: int, began: float, now: float) -> None:
        """Halve the connections if one has failed after a long time: with too small a share, it stalls."""
        if connection < self.connections and now - max(began, self._failed_at) > _STARVED_SECONDS:
            self._rates[self.connections], self._failed_at = (0.0, now), now
            self.connections = max(self.connections // 2, 1)
            self.begin(now)

    def arrived(self, now: float, size: int = CHUNK_BYTES) -> None:
        """Count bytes on the wire, and choose again at the end of a period."""
        self._guessing = False
        self._chunks += size / CHUNK_BYTES
        # Chunks in flight together also arrive together, so a rate takes several windows.
        if now - self._since < _PERIOD_SECONDS or self._chunks < self.window * (3 if self._settled else 1):
            return
        before = self.connections
        if self._settled:
            rate = self._chunks / (now - self._since)
            if not rate / _CHANGE < self._rates.get(before, (rate,))[0] < rate * _CHANGE:
                self._rates.clear()
            self._rates[before] = (rate, now)
            valid = max(_VALID_SECONDS, 8 * (now - self._since))
            self.connections = self._best({n: rate for n, (rate, at) in self._rates.items() if now - at < valid})
        self._since, self._chunks, self._settled = now, 0.0, self.connections == before

    def _best(self, rates: dict[int, float]) -> int:
        rate, half, double = rates[self.connections], self.connections // 2, self.connections * 2
        if rates.get(double, 0.0) >= _GAIN * rate:
            return double
        if half in rates:
            if rate < _GAIN * rates[half]:
                return half
        elif half >= 2 * rate * self._round_trip:  # else each connection carries a good part of a buffer
            return half
        return double if double <= SITE_CONNECTIONS.value and double not in rates else self.connections
