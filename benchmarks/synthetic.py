"""Both ends of a transfer that exceeds disk and memory: a source of generated data and a sink that digests it.

Everything in between is fedjob's own code: the server's service, and a site's connection. Each
end is a process, `synthetic.py serve|send|receive FOLDER SIZE HOST:PORT [NAME]`. It prints a line of JSON when it is
done; the server also prints its port. NAME: the server's name in its certificate, for the site's end.
`synthetic.py prepare FOLDER SIZE NAME` writes what both ends need.
"""

from __future__ import annotations

import asyncio
import json
import logging
import sys
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from functools import cached_property
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import numpy as np

from fedjob.api import config
from fedjob.client.connection import ServerConnection
from fedjob.model.receipt import Receipt
from fedjob.server.rounds.site_events import SiteEvents
from fedjob.server.servicer import JobService
from fedjob.tensors.safetensors import Encoder
from fedjob.transport.objects import chunks
from fedjob.transport.objects.chunks import CHUNK_BYTES, Chunk, ChunkTable, Range
from fedjob.transport.wire import server as wire_server
from fedjob.transport.wire import wire_pb2 as wire
from fedjob.trust.security import certificates, spiffe

UID, SITE, SERVER, LOCAL = "benchmark", "site-1", "server", "localhost"
TABLE_FILE = "table"
_NOISE_BYTES = 8 << 20
_PATIENCE_SECONDS = 120.0


@dataclass(frozen=True)
class Extent:
    """The size of an object in bytes."""

    size: int


@dataclass
class Source:
    """An object of random chunks that start with their index. Read as an `Encoder` and a `TensorFile`.

    again: number of chunks read again after each connection reset.
    """

    size: int
    table: bytes = b""
    furthest: int = -1
    again: list[int] = field(default_factory=list)

    @property
    def layout(self) -> Extent:
        """See `Encoder.layout`."""
        return Extent(self.size)

    @cached_property
    def digest(self) -> str:
        """See `TensorFile.digest`."""
        return ChunkTable(self.size, self.table).object_digest()

    def read(self, start: int, stop: int) -> bytes:
        """Return a chunk."""
        index = start // CHUNK_BYTES
        if index > self.furthest:
            if index > self.furthest + 1 or not self.again or self.again[-1]:
                self.again.append(0)
            self.furthest = index
        else:
            self.again[-1] += 1
        return self.chunk(index)[: stop - start]

    def bytes_at(self, offset: int, size: int) -> bytes:
        """See `TensorFile.bytes_at`."""
        return self.read(offset, offset + size)

    def read_cached(self, _buffer: memoryview, _offset: int) -> bool:
        """See `TensorFile.read_cached`. No cache holds an object of this size."""
        return False

    def digest_at(self, index: int) -> bytes:
        """See `TensorFile.digest_at`."""
        return self.table[index * chunks.DIGEST_BYTES : (index + 1) * chunks.DIGEST_BYTES]

    def chunk(self, index: int) -> bytes:
        """Return a full chunk. The last chunk of an object is a prefix of it."""
        at = index * 4097 % _NOISE_BYTES
        return b"".join((index.to_bytes(8, "little"), self._noise[at : at + CHUNK_BYTES - 8]))

    def digests(self) -> ChunkTable:
        """Return the digests of all chunks."""
        whole = ChunkTable(self.size)
        for i in range(whole.count):
            whole.put(i, chunks.digest(self.chunk(i)[: self.size - i * CHUNK_BYTES]))
        return whole

    @cached_property
    def _noise(self) -> memoryview:
        return memoryview(np.random.default_rng(1).bytes(_NOISE_BYTES + CHUNK_BYTES))


@dataclass(eq=False)
class Sink:
    """Replaces a `PartialUpload`. Keeps only the digest of each chunk."""

    sizes: Sequence[int]
    again: int = 0
    damaged: int = 0

    def __post_init__(self) -> None:
        self.tables = [ChunkTable(size) for size in self.sizes]

    def resume(self) -> None:
        """See `PartialUpload.resume`. There is no file to open."""

    def missing(self) -> list[Range]:
        """See `PartialUpload.missing`."""
        return chunks.missing_ranges(self.tables)

    def write(self, piece: Chunk) -> bool:
        """See `PartialUpload.write`."""
        table = self.tables[piece.part]
        index = chunks.accept(table, piece.offset, piece.data, piece.digest)
        if index is None:
            self.again += 1
        else:
            table.put(index, piece.digest)
        return index is not None


@dataclass(frozen=True)
class Arrival:
    """Replaces an `Upload`."""

    site: str
    announce: wire.Announce
    partial: Sink


class Hub:
    """Replaces `SiteEvents`. Exchanges one object in each direction with one site, across reconnects."""

    # No site is of its attempt, so none is offered a final model.
    job = SimpleNamespace(
        attempt=None, limits=SimpleNamespace(oldest_client=None), dispatcher=SimpleNamespace(largest_sum=0)
    )

    def __init__(self, source: Source) -> None:
        self.clients, self.kinds = (SITE,), ("Train",)
        self.source = source
        self.arrival: Arrival | None = None
        self.sealed = ""
        self.done = asyncio.Event()

    def is_revoked(self, _: str) -> bool:
        """Return False: there is no hub."""
        return False

    def connect(self, *_: Any, **__: Any) -> None:
        """Ignore a new control stream."""

    def disconnect(self, *_: Any, **__: Any) -> None:
        """Ignore the end of a control stream."""

    def sent(self, *_: Any) -> None:
        """Ignore sent bytes."""

    def received(self, *_: Any) -> None:
        """Ignore received bytes."""

    def admit(self, *_: Any) -> None:
        """Admit every upload."""

    def release(self, *_: Any) -> None:
        """Ignore the end of an upload's stream."""

    def farewell(self, *_: Any) -> None:
        """End the transfer."""
        self.done.set()

    def object(self, *_: Any) -> Source:
        """Return the object that the site downloads."""
        return self.source

    def begin(self, site: str, announce: wire.Announce) -> Arrival:
        """See `SiteEvents.begin`. Returns the same sink after a reconnect."""
        self.arrival = self.arrival or Arrival(site, announce, Sink([p.size for p in announce.parts]))
        return self.arrival

    def accept(self, arrival: Arrival, digests: Sequence[str]) -> Receipt:
        """See `SiteEvents.accept`."""
        self.sealed = arrival.partial.tables[0].object_digest()
        return Receipt([self.sealed] == list(digests))


async def serve(folder: Path, size: int, address: str) -> None:
    """Run the server until the site leaves."""
    hub = Hub(Source(size, (folder / TABLE_FILE).read_bytes()))
    service = JobService(cast(SiteEvents, hub), UID, spiffe.TRUST_DOMAIN, lambda _: None)
    server, listens = await wire_server.serve(service, address, certificates.read(folder / SERVER))
    _tell(port=listens)
    await hub.done.wait()
    _tell(digest=hub.sealed, again=hub.source.again, peak=_peak_bytes())
    await server.stop(grace=1.0)


def send(folder: Path, size: int, address: str, name: str) -> None:
    """Run the site's end of an upload."""
    source, connection = Source(size), _connection(folder, address, name)
    announce = wire.Announce(key=wire.Key(kind="Train"), parts=[wire.Part(name="params", size=size)], header="{}")
    verdict = connection.submit(announce, [cast(Encoder, source)])
    connection.close(wire.Farewell(reason="Done"))
    _tell(accepted=verdict.accepted, again=source.again, peak=_peak_bytes())


def receive(folder: Path, size: int, address: str, name: str) -> None:
    """Run the site's end of a download."""
    connection = _connection(folder, address, name)
    expected = chunks.object_digest(size, (folder / TABLE_FILE).read_bytes())
    seen = ChunkTable(size)

    def take(offset: int, data: Any) -> None:
        seen.put(seen.place(offset, len(data)), chunks.digest(data))

    connection.fetch(wire.Part(name="params", size=size, digest=expected), take)
    connection.close(wire.Farewell(reason="Done"))
    _tell(digest=seen.object_digest(), peak=_peak_bytes())


def prepare(folder: Path, size: int, name: str = LOCAL) -> str:
    """Write the certificates of both ends and the digests of the chunks. Return the digest of the object."""
    now, lifetime = datetime.now(UTC), timedelta(days=1)
    authority = certificates.create_authority(UID, now=now, lifetime=lifetime)
    server = certificates.issue(authority, authority.server(), now=now, lifetime=lifetime, dns_names=[name])
    certificates.write(server, folder / SERVER)
    certificates.write(certificates.issue(authority, authority.site(SITE), now=now, lifetime=lifetime), folder / SITE)
    table = Source(size).digests()
    (folder / TABLE_FILE).write_bytes(table.to_bytes())
    return table.object_digest()


def _connection(folder: Path, address: str, name: str) -> ServerConnection:
    keys = certificates.read(folder / SITE)
    return ServerConnection(address, name, keys, 1, _PATIENCE_SECONDS, proxy=config.proxy_url())


def _peak_bytes() -> int:
    """Return the peak resident memory of this program. getrusage would include the time before exec."""
    with Path("/proc/self/status").open(encoding="utf-8") as f:
        return next(int(line.split()[1]) << 10 for line in f if line.startswith("VmHWM:"))


def _tell(**what: Any) -> None:
    print(json.dumps(what), flush=True)


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO, stream=sys.stderr)
    config.tune_malloc()
    side, where, total, at = sys.argv[1], Path(sys.argv[2]), int(sys.argv[3]), sys.argv[4]
    if side == "prepare":
        prepare(where, total, at)
    elif side == "serve":
        asyncio.run(serve(where, total, at))
    else:
        {"send": send, "receive": receive}[side](where, total, at, *(sys.argv[5:] or [LOCAL]))
