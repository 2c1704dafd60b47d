"""Messages that two scripts send each other in turn, as packets that may be lost.  PURE

Theory of operation
-------------------
A sender keeps its last message, and sends the first window of it unasked. The receiver asks for each further window,
and again after a silence, with a packet that has no data. The reply to a message is its acknowledgement. So a site
holds one message in each direction, and of a site that it does not wait for, one window.

On a slow link, a silence may be only the time that one packet takes, and each request puts a whole window more on that
link. A receiver that gets a packet twice therefore waits longer from then on.
"""

from __future__ import annotations

from ...api.limits import BATCH_BYTES, PACKET_BYTES, WINDOW_PACKETS
from ...errors import CodecError
from ...transport.wire.wire_pb2 import Packet
from ...trust.security.sealing import sealed_size

_WINDOW_BYTES = WINDOW_PACKETS.value * PACKET_BYTES.value
_FIRST_PATIENCE_SECONDS = 2.0
_MOST_PATIENCE_SECONDS = 16.0  # a packet at 0.13 Mbit/s


class Dialogue:
    """One end of the messages of a term. site: the other end. Methods return the packets to send.

    patience_seconds: the silence after which a packet may have been lost.
    """

    def __init__(self, site: str, round: int, term: int) -> None:  # noqa: A002
        self._site, self._term = site, (round, term)
        self.patience_seconds = _FIRST_PATIENCE_SECONDS
        self.sent, self._last = 0, b""  # number of messages, and the last of them
        self.received, self._arrived, self._size, self._granted = 0, bytearray(), 0, _WINDOW_BYTES

    def say(self, message: bytes) -> list[Packet]:
        """Begin to send the next message, which is not empty."""
        self.sent, self._last = self.sent + 1, message
        return self._window(0)

    def take(self, packet: Packet) -> list[Packet]:
        """Handle a packet; ignore one that is repeated or out of order. Raises CodecError for too large a message."""
        if (packet.round, packet.term) != self._term:
            return []
        if not packet.data:
            return self._window(packet.offset) if packet.number == self.sent - 1 else []
        if (packet.number, packet.offset) == (self.received, len(self._arrived)) and not self.paused:
            check_size(packet.size, sealed_size(BATCH_BYTES.value))
            self._size = packet.size
            self._arrived += packet.data
        elif (packet.number, packet.offset) < (self.received, len(self._arrived)):
            self.patience_seconds = min(2 * self.patience_seconds, _MOST_PATIENCE_SECONDS)
        return []

    def message(self) -> bytearray | None:
        """Take the next message, if it is complete."""
        if not self._arrived or len(self._arrived) < self._size:
            return None
        found, self._arrived = self._arrived, bytearray()
        self.received, self._granted = self.received + 1, _WINDOW_BYTES
        return found

    @property
    def paused(self) -> bool:
        """Whether the sender waits for `want`."""
        return len(self._arrived) >= self._granted

    def want(self) -> list[Packet]:
        """Ask for the next window of the awaited message."""
        self._granted = len(self._arrived) + _WINDOW_BYTES
        return [self._packet(self.received, len(self._arrived))]

    def _window(self, start: int) -> list[Packet]:
        size, step = len(self._last), PACKET_BYTES.value
        offsets = range(start, min(start + _WINDOW_BYTES, size), step)
        return [self._packet(self.sent - 1, at, size, self._last[at : at + step]) for at in offsets]

    def _packet(self, number: int, offset: int, size: int = 0, data: bytes = b"") -> Packet:
        t, term = self._term
        return Packet(site=self._site, round=t, term=term, number=number, offset=offset, size=size, data=data)


def check_size(size: int, most: int = 0) -> None:
    """Raise CodecError for too large a batch. most: its limit with the bytes that encryption adds."""
    if size > (most or BATCH_BYTES.value):
        raise CodecError(f"a batch has {size} bytes, expected at most {BATCH_BYTES.value}; use smaller batches")
