"""A site's download of a base model or an input from the job's server, straight into its files."""

from __future__ import annotations

import contextlib
import logging
import os
import time
from pathlib import Path

from ..api.config import SiteConfig, proxy_url
from ..base.text.formatting import bytes_text
from ..errors import ConfigError, NotAdmitted, ServerLost, TransportError
from ..transport.objects import chunks
from ..transport.objects.chunks import CHUNK_BYTES, DIGEST_BYTES, Chunk, ChunkTable, Range
from ..transport.wire.channel import Channel
from ..transport.wire.status import Gone, PermissionDenied
from ..trust.security import certificates
from .bundle import Bundle, hash_chunk

log = logging.getLogger("fedjob")

_RETRY_SECONDS = 1.0
_REPORT_SECONDS = 10.0
_HASH_BYTES = 32


def download(
    config: SiteConfig, digest: str, size: int, folder: Path, table_file: Path, kind: type[Bundle] = Bundle
) -> int:
    """Fill a folder with exactly the files of a bundle; return the bytes that have traveled.

    table_file: outside the folder; lists the chunks that have arrived, so that a later call resumes.
    Raises ConfigError if the server lacks these files, ServerLost, NotAdmitted and OSError.
    """
    folder.mkdir(parents=True, exist_ok=True)
    repair = kind.repair.format(job=config.job)
    try:
        with contextlib.closing(_Download(kind, digest, size, folder, table_file)) as arrival:
            _fetch_despite_outages(config, arrival)
            arrival.verify()
    except Gone as e:
        raise ConfigError(f"the {kind.noun} is missing from the server's volume; {repair}") from e
    except PermissionDenied as e:
        raise NotAdmitted(f"the server refuses this site: {e}") from e
    except ConfigError as e:
        table_file.unlink(missing_ok=True)
        raise ConfigError(f"the server's {kind.noun}: {e}; {repair}") from e
    log.info("downloaded the %s: %s of %s transferred", kind.noun, bytes_text(arrival.traveled), bytes_text(size))
    return arrival.traveled


def _fetch_despite_outages(config: SiteConfig, arrival: _Download) -> None:
    reported_at = None
    while True:
        credentials = certificates.read(config.tls)  # they may have been renewed
        try:
            with contextlib.closing(Channel(config.address, config.server_name, credentials, proxy_url())) as channel:
                return arrival.fetch(channel)
        except Gone, PermissionDenied:
            raise
        except TransportError as e:
            if time.monotonic() - arrival.progressed_at > config.server_lost_seconds:
                limit = f"{config.server_lost_seconds:.0f} s (failurePolicy.serverLostSeconds)"
                raise ServerLost(f"server {config.address} unreachable for {limit}: {e}") from e
            if reported_at != arrival.progressed_at:
                reported_at = arrival.progressed_at
                log.warning("cannot download the %s from %s: %s; retrying", arrival.kind.noun, config.address, e)
        time.sleep(_RETRY_SECONDS)


class _Download:
    """A bundle on its way into a folder. traveled: in bytes. progressed_at: by the monotonic clock."""

    def __init__(self, kind: type[Bundle], digest: str, size: int, folder: Path, table_file: Path) -> None:
        self.kind = kind
        self.traveled = 0
        self.progressed_at = self._reported_at = time.monotonic()
        self._digest = digest
        self._folder = folder
        self._table = ChunkTable(size)
        self._hashes = bytearray(self._table.count * _HASH_BYTES)
        self._table_fd = os.open(table_file, os.O_RDWR | os.O_CREAT, 0o666)
        self._bundle: Bundle | None = None

    def fetch(self, channel: Channel) -> None:
        """Download what is missing. Raises TransportError."""
        if self._bundle is None:  # the first chunk lists the files
            self._receive(channel, [Range(0, 0, min(CHUNK_BYTES, self._table.size))])
        self._receive(channel, [Range(0, start, stop) for start, stop in self._table.missing()])
        if not self._table.complete:
            raise TransportError(f"the server ended the download after {self._table.held} bytes")

    def verify(self) -> None:
        """Raise ConfigError unless the complete files are the expected ones."""
        assert self._bundle is not None
        found = chunks.object_digest(self._table.size, self._hashes)
        if found != self._digest:
            raise ConfigError(f"has digest {found}, expected {self._digest}")
        self._bundle.check_files()

    def close(self) -> None:
        """Close the table."""
        os.close(self._table_fd)

    def _receive(self, channel: Channel, ranges: list[Range]) -> None:
        for piece in channel.fetch(self._digest, *ranges):
            self.traveled += len(piece.data)
            index = chunks.accept(self._table, piece.offset, piece.data, piece.digest)
            if index is None:
                raise TransportError(f"chunk at {piece.offset} arrived damaged")
            self._bundle = self._bundle or self._open(piece)
            self._bundle.write(piece.offset, piece.data)
            os.pwrite(self._table_fd, piece.digest, index * DIGEST_BYTES)
            self._count(piece)

    def _open(self, first: Chunk) -> Bundle:
        bundle = self.kind.of_header(self._folder, bytes(first.data))
        if first.offset or bundle.size != self._table.size:
            raise ConfigError(f"has {bundle.size} bytes, expected {self._table.size}")
        _create_files(bundle)
        self._read_back(bundle)
        return bundle

    def _read_back(self, bundle: Bundle) -> None:
        """Keep the intact chunks of an earlier process. As nothing is flushed, the table may be ahead of the files."""
        claimed = ChunkTable(bundle.size, os.pread(self._table_fd, self._table.count * DIGEST_BYTES, 0))
        for index in filter(claimed.at, range(1, claimed.count)):
            data = bundle.read(index * CHUNK_BYTES, CHUNK_BYTES)
            if chunks.digest(data) == claimed.at(index):
                self._count(Chunk(0, index * CHUNK_BYTES, claimed.at(index), data))
        if self._table.held:
            log.info("resuming the download of the %s at %s", self.kind.noun, self._describe_progress())

    def _count(self, piece: Chunk) -> None:
        index = piece.offset // CHUNK_BYTES
        self._hashes[index * _HASH_BYTES : (index + 1) * _HASH_BYTES] = hash_chunk(piece.data)
        self._table.put(index, piece.digest)
        self.progressed_at = time.monotonic()
        if self.progressed_at - self._reported_at >= _REPORT_SECONDS:
            self._reported_at = self.progressed_at
            log.info("downloading the %s: %s", self.kind.noun, self._describe_progress())

    def _describe_progress(self) -> str:
        return f"{bytes_text(self._table.held)} of {bytes_text(self._table.size)}"


def _create_files(bundle: Bundle) -> None:
    """Give each file its size. Delete all others: the server may have listed them to an earlier process."""
    sizes = {bundle.folder / spec.name: spec.count for spec in bundle.layout.specs}
    for path in sorted(bundle.folder.rglob("*"), reverse=True):
        if path.is_dir() and not any(path.iterdir()):
            path.rmdir()
        elif not path.is_dir() and path not in sizes:
            path.unlink()
    for path, size in sizes.items():
        path.parent.mkdir(parents=True, exist_ok=True)
        with path.open("ab") as file:
            file.truncate(size)
