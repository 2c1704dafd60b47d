"""The base models that a site keeps for later jobs, in a folder that no script mounts.

lock            held while entries are counted, added or deleted
DIGEST/lock     exclusive during a download, shared during a verification or a rehearsal
DIGEST/used     time of the latest census of a job with this model
DIGEST/size     bytes that its download has reserved
DIGEST/partial  the files while they arrive, beside their table
DIGEST/files    the complete model, which scripts get read-only

No trusted process stays beside a script to hold a lock. A model is instead in use if the operator's census lists it, or
if a job with a later census has marked it. Nothing is flushed, because a model is verified before each use.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import logging
import os
import shutil
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from ..api.base_orders import FILES_FOLDER, Census, Orders
from ..api.limits import BASE_FILES
from ..base.files import exists, write_at
from ..base.text.formatting import bytes_text
from ..errors import ConfigError
from .bundle import Bundle, Digests, OtherDigestError, find_pinned, list_files
from .eviction import Entry, choose_evictions

log = logging.getLogger("fedjob")

_ENTRY_PATTERN: Final = "[0-9a-f]" * 64
_CENSUS_LAG_SECONDS: Final = 10.0  # a census may lack a job that the operator starts at the same moment
_MOST_SPARE_INODES: Final = 2 * BASE_FILES.value  # for a model and the state of scripts; a tenth of a smaller volume's
_NUMBER_BYTES: Final = 20

Download = Callable[[Path, Path], object]
"""Fills a folder and verifies it. The second argument is the file by which it resumes."""


@dataclass(frozen=True)
class Cache:
    """The cache in a folder. Its methods raise OSError."""

    folder: Path

    def provide(self, orders: Orders, census: Census, download: Download) -> None:
        """Make sure that the cache has a model intact. Raises what `download` and `choose_evictions` do."""
        while True:
            try:
                return self._provide(orders, census, download)
            except OSError as e:
                # Even a reservation needs blocks and inodes, and others may fill the volume during a download.
                if e.errno not in (errno.ENOSPC, errno.EDQUOT) or not self._evict_oldest(orders, census):
                    raise

    def _provide(self, orders: Orders, census: Census, download: Download) -> None:
        entry = self._mark_used(orders.digest, census.time)
        with _lock(entry, fcntl.LOCK_SH):
            if _is_intact(entry):
                return
        with _lock(entry, fcntl.LOCK_EX):
            if _is_intact(entry):  # another process was faster
                return
            # Never repaired in place: a running script would see the server's bytes before they are verified.
            with contextlib.suppress(FileNotFoundError):
                shutil.rmtree(entry / FILES_FOLDER)
            self._reserve(orders, census)
            while _lacks_inodes(self.folder) and self._evict_oldest(orders, census):
                pass
            download(entry / "partial", entry / "table")
            (entry / "partial").rename(entry / FILES_FOLDER)
            (entry / "table").unlink(missing_ok=True)

    @contextlib.contextmanager
    def borrow(self, digest: str) -> Iterator[Path | None]:
        """Keep a model for a process that no census lists. Yields its unverified folder, None if it is missing."""
        files = self.folder / digest / FILES_FOLDER
        if not files.is_dir():
            yield None
            return
        with _lock(self._mark_used(digest, time.time()), fcntl.LOCK_SH):
            yield files

    def _mark_used(self, digest: str, now: float) -> Path:
        entry = self.folder / digest
        with _lock(self.folder, fcntl.LOCK_EX):
            entry.mkdir(exist_ok=True)
            _write_number(entry / "used", max(int(now), _read_number(entry / "used")))
        return entry

    def _reserve(self, orders: Orders, census: Census) -> None:
        with _lock(self.folder, fcntl.LOCK_EX):
            disk = shutil.disk_usage(self.folder)
            for entry in choose_evictions(orders, self._list_entries(census), disk.total, disk.free):
                self._evict(entry)
            _write_number(self.folder / orders.digest / "size", orders.size_bytes)

    def _evict_oldest(self, orders: Orders, census: Census) -> bool:
        """Delete the least recently used model that no job needs, without writing; return whether there was one."""
        with _lock(self.folder, fcntl.LOCK_EX):
            others = [entry for entry in self._list_entries(census) if entry.digest != orders.digest]
            unused = [entry for entry in others if not entry.is_in_use]
            if unused:
                self._evict(min(unused, key=lambda entry: entry.used))
        return bool(unused)

    def _list_entries(self, census: Census) -> list[Entry]:
        return [_read_entry(path, census) for path in self.folder.glob(_ENTRY_PATTERN)]

    def _evict(self, entry: Entry) -> None:
        log.info("deleting the unused base model %s of %s", entry.digest, bytes_text(entry.size_bytes))
        shutil.rmtree(self.folder / entry.digest)


def verify(folder: Path, digest: str) -> tuple[Bundle, Digests]:
    """Return a model that a script finds in a folder that it mounts, among other files. Raises ConfigError and OSError."""
    bundle, digests = find_pinned(folder, list_files(folder), digest)
    _reject_links(bundle)
    return bundle, digests


def _reject_links(bundle: Bundle) -> None:
    for name in bundle.names:
        if (bundle.folder / name).resolve() != bundle.folder.resolve() / name:
            raise ConfigError(f"{name} is a link, which may lead nowhere in a container; copy the model with `cp -rL`")


def _is_intact(entry: Path) -> bool:
    """Return whether an entry has the files of its model, and no others."""
    files = entry / FILES_FOLDER
    if not exists(files):
        return False
    try:
        bundle = Bundle.of_files(files, list_files(files))
        _reject_links(bundle)
        if (found := bundle.compute_digests().base) != entry.name:
            raise OtherDigestError(found, entry.name)
    except (ConfigError, FileNotFoundError) as e:
        log.warning("the kept base model is damaged: %s", e)
        return False
    log.info("verified the kept base model; nothing to download")
    return True


def _lacks_inodes(folder: Path) -> bool:
    volume = os.statvfs(folder)  # some file systems report no inodes at all
    return volume.f_favail < min(volume.f_files // 10, _MOST_SPARE_INODES)


def _read_entry(path: Path, census: Census) -> Entry:
    stats = []
    with contextlib.suppress(FileNotFoundError):  # its download has just ended
        stats = [file.lstat() for file in path.glob("*/**/*") if file.is_file()]
    used = _read_number(path / "used")
    has_job = path.name in census.digests or used >= census.time - _CENSUS_LAG_SECONDS
    return Entry(
        digest=path.name,
        size_bytes=max(_read_number(path / "size"), sum(each.st_size for each in stats)),
        disk_bytes=sum(512 * each.st_blocks for each in stats),
        used=used,
        is_in_use=has_job or _is_locked(path),
        is_complete=(path / FILES_FOLDER).exists(),
    )


@contextlib.contextmanager
def _lock(folder: Path, mode: int) -> Iterator[None]:
    with (folder / "lock").open("a+b") as file:  # NFS needs read access for one mode, and write access for the other
        try:
            fcntl.flock(file, mode | fcntl.LOCK_NB)
        except BlockingIOError:
            log.info("waiting for another process that fetches a base model")
            fcntl.flock(file, mode)
        yield


def _is_locked(folder: Path) -> bool:
    if not exists(folder / "lock"):  # a full volume could not create it
        return False
    with (folder / "lock").open("a+b") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
    return False


def _read_number(path: Path) -> int:
    """Return the number in a file, 0 if a kill or a power cut has lost it."""
    try:
        return int(path.read_bytes())
    except FileNotFoundError, ValueError:
        return 0


def _write_number(path: Path, number: int) -> None:
    """Overwrite the number in a file, which needs no free block. The caller holds the cache's lock."""
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT, 0o666)
    try:
        write_at(descriptor, str(number).encode().ljust(_NUMBER_BYTES), 0)
    finally:
        os.close(descriptor)
