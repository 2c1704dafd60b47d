"""What a site has learned about the way to its server, and how it therefore sets up a transfer."""

from __future__ import annotations

import contextlib
import math
import threading
import time
from collections.abc import Iterator

import grpc

from ..objects.link_speed import LinkSpeed
from ..objects.parallelism import PARALLEL_BYTES, Parallelism
from ..objects.windows import MOST_CHUNKS
from . import wire_pb2 as wire
from .lease import Lease
from .status import error_of
from .transfer import Connections, Spread, Transfer

_NEAR_SECONDS = 0.02  # of a round trip, below which Linux's default buffers fill 1 Gbit/s
_PROBES = 8  # at most, to tell a busy machine from a long link
_PROBE_SECONDS, _PROBE_FAR_SECONDS = 0.5, 0.15


class Link:
    """The link of one process. Its dictionaries are keyed by whether a transfer is an upload."""

    def __init__(self) -> None:
        self.far: bool | None = None  # whether the first answer took long; None before it
        self._round_trip = math.inf  # seconds, the least seen
        self._speeds = {False: LinkSpeed(), True: LinkSpeed()}
        self._parallelism: dict[bool, Parallelism] = {}
        self._last: wire.Grant | None = None
        self._turns = {False: threading.Lock(), True: threading.Lock()}  # a site has one grant for each direction

    def is_slow_for(self, size: int, *, upload: bool) -> bool:
        """See `LinkSpeed.is_slow_for`. A direction that has carried nothing is taken to be like the other."""
        speed = self._speeds[upload] if self._speeds[upload].is_known else self._speeds[not upload]
        return speed.is_slow_for(size)

    @contextlib.contextmanager
    def transfer(self, connections: Connections, size: int, *, upload: bool) -> Iterator[Transfer]:
        """Yield a transfer of `size` bytes. Raises TransportError."""
        is_large = size >= PARALLEL_BYTES
        if self._round_trip == math.inf and (is_large or not upload):
            # A small download would mistake the handshake of its connection for a slow link.
            channel = connections.channel if is_large else connections.numbered(0, far=bool(self.far))
            self._probe(channel, MOST_CHUNKS if is_large and not upload else 0, upload=upload)
        is_parallel = is_large and self._round_trip >= _NEAR_SECONDS
        with self._spread(connections, upload=upload) if is_parallel else contextlib.nullcontext() as spread:
            transfer = Transfer(connections, self._speeds[upload], spread, is_far=bool(self.far))
            try:
                yield transfer
            finally:
                transfer.close()

    @contextlib.contextmanager
    def _spread(self, connections: Connections, *, upload: bool) -> Iterator[Spread]:
        with self._turns[upload], contextlib.closing(Lease(connections.channel, upload, self._measured)) as lease:
            parallelism = self._parallelism.setdefault(upload, Parallelism(self._round_trip))
            lease.renew(parallelism.window)
            # This saves a download a round trip, and the server's memory is safe: it sends only so much at once.
            lease.granted = None if upload else self._last
            yield Spread(lease, parallelism, self._turns[not upload], upload)
            self._last = lease.granted

    def _probe(self, channel: grpc.Channel, window: int, *, upload: bool) -> None:
        """Measure the round trip. window: to reserve, so that a far download can start at once."""
        lease = Lease(channel, upload, self._measured)
        until = time.monotonic() + (_PROBE_FAR_SECONDS if self.far else _PROBE_SECONDS)
        for _ in range(_PROBES):
            began = time.monotonic()
            answer = lease.ask(window)
            if error := answer.exception():
                raise error_of(error)
            self._measured(time.monotonic() - began)
            if self._round_trip < _NEAR_SECONDS or time.monotonic() > until:
                break
        if window and self._round_trip >= _NEAR_SECONDS:
            self._last = answer.result()
        elif window:
            lease.close()

    def _measured(self, seconds: float) -> None:
        self._round_trip = min(self._round_trip, seconds)
