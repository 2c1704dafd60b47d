"""The connections of each peer of a server, of which it may have only so many. Only the event loop uses them."""

from __future__ import annotations

from collections.abc import Iterable

from . import sockets
from .sockets import Address


class PeerConnections:
    """Closes the connections of a peer beyond `most`. A connection counts from its first call."""

    def __init__(self, most: int) -> None:
        self.most = most
        self._used: dict[str | None, dict[Address, None]] = {}  # by peer, least recently used first

    def admit(self, peer: str | None, name: str, busy: Iterable[str], *, is_spare: bool) -> bool:
        """Count the connection of a new call; return False if that is one too many, and has been closed.

        An idle connection is closed in its place if there is one, as it may be left from an earlier process.
        name: gRPC's, of the connection. busy: those with open calls of the peer.
        is_spare: the peer can do without this connection.
        """
        address = sockets.parse_peer(name)
        if address is None:
            return True
        used = self._used.setdefault(peer, {})
        is_new = address not in used
        # Behind a gateway, the port of a closed connection returns as that of another peer.
        for addresses in self._used.values() if is_new else [used]:
            addresses.pop(address, None)
        used[address] = None
        if not is_new or len(used) <= self.most:
            return True

        for closed in used.keys() - sockets.list_connected():
            del used[closed]
        in_use = {address, *map(sockets.parse_peer, busy)}
        idle = [each for each in used if each not in in_use]
        candidates = [*idle, address] if is_spare else idle
        surplus = candidates[: max(len(used) - self.most, 0)]
        for each in surplus:
            used.pop(each, None)
            sockets.disconnect(each)
        return address not in surplus
