"""Durable, atomic writes, reuse of large files, and look-ups that tell a missing file from a failing disk.

`Path.exists`, `Path.is_file`, `Path.is_dir` and `Path.glob` take any error for absence. Use the look-ups of this module
wherever absence means starting afresh, skipping a check, deleting or overwriting.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import stat
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO

_RECYCLED_BYTES = 1 << 20  # creating a smaller file costs next to nothing
_UNSUPPORTED = (errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOTTY, errno.EINVAL)  # as by network file systems
_ABSENT = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)
_FIT = 0.02  # share by which files of the same kind may differ, in their headers


def exists(path: Path) -> bool:
    """Return whether a path leads to anything. Raises OSError if the system cannot tell."""
    return _read_mode(path) is not None


def is_file(path: Path) -> bool:
    """Return whether a path leads to a regular file. Raises OSError if the system cannot tell."""
    return stat.S_ISREG(_read_mode(path) or 0)


def is_dir(path: Path) -> bool:
    """Return whether a path leads to a folder. Raises OSError if the system cannot tell."""
    return stat.S_ISDIR(_read_mode(path) or 0)


def _read_mode(path: Path) -> int | None:
    try:
        return path.stat().st_mode
    except ValueError:  # no file has NUL in its name
        return None
    except OSError as e:
        if e.errno not in _ABSENT:
            raise
        return None


def expand_home(path: str | os.PathLike[str]) -> Path:
    """Expand `~`, which a shell leaves in `--option=~/x`. The `~name` of an unknown user stays as it is."""
    return Path(os.path.expanduser(path))  # noqa: PTH111 - Path.expanduser raises for an unknown user


def list_matches(folder: Path, pattern: str) -> list[Path]:
    """Return the paths below a folder that match a pattern, in no order. Raises OSError.

    Each name in the pattern may have one `*`, which is the only wildcard. A missing folder has no matches. Subfolders
    that this account may not read, such as `lost+found`, are left out.
    """
    first, _, rest = pattern.partition("/")
    try:
        found = [path for path in folder.iterdir() if _is_match(path.name, first)]
    except OSError as e:
        if e.errno not in _ABSENT:
            raise
        return []
    if not rest:
        return found

    below = []
    for path in found:
        with contextlib.suppress(PermissionError):
            below += list_matches(path, rest)
    return below


def _is_match(name: str, pattern: str) -> bool:
    start, star, end = pattern.partition("*")
    if not star:
        return name == pattern
    return name.startswith(start) and name.removeprefix(start).endswith(end)


def sync_descriptor(fd: int) -> None:
    """Flush an open file to disk. On macOS, `fsync` leaves the data in the drive's cache, which a power cut loses."""
    if full_sync := getattr(fcntl, "F_FULLFSYNC", None):
        try:
            fcntl.fcntl(fd, full_sync)
        except OSError as e:
            if e.errno not in _UNSUPPORTED:
                raise
        else:
            return
    os.fsync(fd)


def sync_file(path: Path) -> None:
    """Flush a file's content to disk."""
    fd = os.open(path, os.O_RDONLY)
    try:
        sync_descriptor(fd)
    finally:
        os.close(fd)


def sync_folder(folder: Path) -> None:
    """Flush a folder's entries to disk."""
    sync_file(folder)


def make_folder(folder: Path, mode: int = 0o777) -> None:
    """Create a folder and its missing parents, and flush their entries to disk."""
    if not folder.is_dir():
        make_folder(folder.parent)
        folder.mkdir(mode, exist_ok=True)
        sync_folder(folder.parent)


def write_at(fd: int, data: bytes | bytearray | memoryview, offset: int) -> None:
    """Write all of `data` at `offset`, repeating partial writes. Raises OSError."""
    written = os.pwrite(fd, data, offset)
    while written < len(data):
        written += os.pwrite(fd, memoryview(data)[written:], offset + written)


def read_at(fd: int, size: int, offset: int) -> bytes:
    """Read `size` bytes at `offset`; fewer only at the end of the file. Raises OSError.

    The system may return what it has read before an error, which then comes with the next call.
    """
    data = os.pread(fd, size, offset)
    while len(data) < size and (more := os.pread(fd, size - len(data), offset + len(data))):
        data += more
    return data


def recycle(paths: Iterable[Path], recycled: Path) -> None:
    """Dispose of files: move large ones to the folder `recycled` for reuse, delete the others.

    Writing a new file costs several times as much as overwriting one, because the system must first
    allocate and clear pages and blocks. A file with another hard link, such as a published model, is never
    reused.
    """
    recycled.mkdir(exist_ok=True)
    for path in paths:
        found = path.stat()
        if found.st_size >= _RECYCLED_BYTES and found.st_nlink == 1:
            path.rename(recycled / f"{path.stat().st_ino}")
        else:
            path.unlink()


def take_recycled(recycled: Path | None, path: Path, size: int = 0) -> None:
    """Move a recycled file of about `size` bytes, or else the nearest, to `path`, unless that exists or will be small."""
    if recycled is None or 0 < size < _RECYCLED_BYTES or path.exists():
        return
    for old in _by_fit(recycled, size):
        with contextlib.suppress(FileNotFoundError):  # another upload was faster
            Path(old).rename(path)
            return


def _by_fit(recycled: Path, size: int) -> Iterator[str]:
    """Yield the files that fit as they are found, so that no upload looks at those of all sites; then the others."""
    others = []
    with contextlib.suppress(FileNotFoundError), os.scandir(recycled) as entries:
        for entry in entries:
            with contextlib.suppress(FileNotFoundError):
                if (misfit := abs(entry.stat().st_size - size)) <= _FIT * size:
                    yield entry.path
                else:
                    others.append((misfit, entry.path))
    yield from (path for _, path in sorted(others))


def reclaim(paths: Iterable[Path]) -> None:
    """Delete files, and free their space even if they are still open. A file with another hard link stays whole."""
    for path in paths:
        # The file may be gone, and a network file system may refuse the descriptor of a deleted one.
        with contextlib.suppress(OSError), path.open("r+b") as file:
            path.unlink()  # first: an upload may take a recycled file at any time
            if not os.fstat(file.fileno()).st_nlink:
                file.truncate(0)


@contextmanager
def atomic_writer(
    path: Path, *, durable: bool = True, recycled: Path | None = None, size: int = 0, mode: int = 0o666
) -> Iterator[IO[bytes]]:
    """Open a temporary file that is renamed to `path` on success and deleted on an exception.

    durable: flush content and name to disk, so that the file survives a power failure.
    recycled: folder from which to reuse a file of about `size` bytes, see `recycle`. Its old content is still
    there, so overwrite or truncate it. mode: of a new file, from its first byte on.
    """
    temporary = path.with_name(f".{path.name}.{os.urandom(8).hex()}")
    take_recycled(recycled, temporary, size)
    fd = os.open(temporary, os.O_WRONLY | os.O_CREAT, mode)  # the umask restricts it
    try:
        with os.fdopen(fd, "wb") as f:
            yield f
            f.flush()
            if durable:
                sync_descriptor(f.fileno())
        temporary.rename(path)
    except BaseException:
        temporary.unlink(missing_ok=True)
        raise
    if durable:
        sync_folder(path.parent)


def atomic_write(path: Path, data: bytes, *, durable: bool = True, mode: int = 0o666) -> None:
    """Write a small file atomically. durable, mode: see `atomic_writer`."""
    with atomic_writer(path, durable=durable, mode=mode) as f:
        f.write(data)


def remove_temporary(path: Path) -> None:
    """Remove temporary files that killed processes left behind while writing `path`."""
    for temporary in path.parent.glob(f".{path.name}.*"):
        temporary.unlink(missing_ok=True)
