"""The remote end of `fedjob hub backup` and `restore`: `python -c THIS pack FOLDER`, or `unpack FOLDER SIZE`.

A server may be training meanwhile. `pack` therefore makes a hard link to every file while one checkpoint is the newest,
and sends those: a server reuses no file that has a second link. The archive is what a killed server would have left.
It is sent as text, as the image may be of an earlier release.
"""

import contextlib
import io
import os
import shutil
import sys
import tarfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from stat import S_ISDIR, S_ISREG

EXIT_CHANGED = 3

_CHECKPOINT = "state/checkpoint"
_MANIFESTS = ("checkpoint.json", "durable.json")
_HELD = ".download-"  # a server removes such files when it starts, and when its disk is full
_SKIPPED = ("recycled", "lost+found")
_TRIES = 50
_BLOCK_BYTES = 1 << 20


class ChangedError(Exception):
    """The files have changed faster than they could be held."""


@dataclass(frozen=True)
class _File:
    """A file to send. source: its link, or the file itself on a volume that takes no links."""

    name: str
    source: Path
    stat: os.stat_result
    is_linked: bool


def pack(root: Path) -> None:
    """Write the files of a volume to standard output, as a tar archive. Raises ChangedError."""
    try:
        with tarfile.open(fileobj=sys.stdout.buffer, mode="w|", bufsize=_BLOCK_BYTES) as archive:
            sent: dict[int, str] = {}
            for file in _hold_all(root):
                _send(archive, file, sent.setdefault(file.stat.st_ino, file.name))
    finally:
        _release(root)


def _hold_all(root: Path) -> list[_File]:
    for _ in range(_TRIES):
        before = _read_manifests(root)
        files: list[_File] = []
        for path in _walk(root):
            with contextlib.suppress(FileNotFoundError):  # a temporary file, or one of a round that has just closed
                files.append(_hold(root, path, len(files)))
        if _read_manifests(root) == before:
            return files
        _release(root)
    raise ChangedError


def _read_manifests(root: Path) -> list[bytes]:
    found = []
    for name in _MANIFESTS:
        with contextlib.suppress(FileNotFoundError):
            found.append((root / _CHECKPOINT / name).read_bytes())
    return found


def _walk(folder: Path) -> Iterator[Path]:
    """Yield the regular files below a folder."""
    try:
        paths = sorted(folder.iterdir())
    except FileNotFoundError:
        return
    for path in paths:
        if path.name in _SKIPPED or path.name.startswith(_HELD):
            continue
        try:
            mode = path.lstat().st_mode  # `is_file` would leave out a file on any error
        except FileNotFoundError:
            continue
        if S_ISDIR(mode):
            yield from _walk(path)
        elif S_ISREG(mode):
            yield path


def _hold(root: Path, path: Path, number: int) -> _File:
    name = str(path.relative_to(root))
    link = root / _CHECKPOINT / f"{_HELD}backup-{os.getpid()}-{number}"
    try:
        link.hardlink_to(path)
    except OSError:  # read-only, so that no server runs; or a file system without links
        return _File(name, path, path.stat(), is_linked=False)
    return _File(name, link, link.stat(), is_linked=True)


def _release(root: Path) -> None:
    for link in (root / _CHECKPOINT).glob(f"{_HELD}backup-{os.getpid()}-*"):
        link.unlink(missing_ok=True)


def _send(archive: tarfile.TarFile, file: _File, first_name: str) -> None:
    """Add a file with the size that it had when it was held. first_name: under which its content is sent."""
    entry = tarfile.TarInfo(file.name)
    entry.mode = file.stat.st_mode & 0o777
    entry.mtime = int(file.stat.st_mtime)
    if first_name != file.name:
        entry.type = tarfile.LNKTYPE
        entry.linkname = first_name
        archive.addfile(entry)
        return
    entry.size = file.stat.st_size
    try:
        with file.source.open("rb") as content:
            archive.addfile(entry, content)
        now = file.source.stat()
    except FileNotFoundError:
        raise ChangedError from None
    if not file.is_linked and (now.st_ino, now.st_mtime_ns) != (file.stat.st_ino, file.stat.st_mtime_ns):
        raise ChangedError


class _Input(io.RawIOBase):
    """The first bytes of standard input, whose end the protocol of `exec` cannot signal."""

    def __init__(self, size_bytes: int) -> None:
        self._left = size_bytes

    def read(self, size: int = -1) -> bytes:
        data = sys.stdin.buffer.read(self._left if size < 0 else min(size, self._left))
        self._left -= len(data)
        return data


def unpack(root: Path, size_bytes: int) -> None:
    """Fill a volume from the archive on standard input, in place of what an interrupted call has left."""
    source = _Input(size_bytes)
    try:
        for name in ("run", "state", "initial"):
            shutil.rmtree(root / name, ignore_errors=True)
        with tarfile.open(fileobj=source, mode="r|", bufsize=_BLOCK_BYTES) as archive:
            for entry in archive:
                _extract(archive, entry, root)
    finally:
        # Unread input would reset the connection, and the exit code and its message would be lost.
        while source.read(_BLOCK_BYTES):
            pass
    _sync(root)


def _extract(archive: tarfile.TarFile, entry: tarfile.TarInfo, root: Path) -> None:
    """Write a file or a hard link. The filters of `extractall` need Python 3.11.4, which images of 0.5 may lack."""
    target = _resolve(root, entry.name)
    target.parent.mkdir(parents=True, exist_ok=True)
    target.unlink(missing_ok=True)
    if entry.islnk():
        target.hardlink_to(_resolve(root, entry.linkname))
        return
    content = archive.extractfile(entry) if entry.isfile() else None
    if content is None:
        raise tarfile.TarError(f"{entry.name!r} is not a regular file")
    with target.open("wb") as file:
        shutil.copyfileobj(content, file, _BLOCK_BYTES)


def _resolve(root: Path, name: str) -> Path:
    path = (root / name).resolve()
    if not path.is_relative_to(root.resolve()):
        raise tarfile.TarError(f"{name!r} is outside the volume")
    return path


def _sync(root: Path) -> None:
    files = list(_walk(root))
    for path in {*files, *(folder for file in files for folder in file.parents if folder.is_relative_to(root))}:
        descriptor = os.open(path, os.O_RDONLY)
        os.fsync(descriptor)
        os.close(descriptor)


def main() -> int:
    """Do what the command line asks for; return the exit code."""
    try:
        if sys.argv[1] == "pack":
            pack(Path(sys.argv[2]))
        else:
            unpack(Path(sys.argv[2]), int(sys.argv[3]))
    except ChangedError:
        return EXIT_CHANGED
    except (OSError, tarfile.TarError) as e:
        sys.stderr.write(f"{e}\n")
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
