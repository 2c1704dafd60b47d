"""Arrival of an initial model on a server's volume: from `fedjob submit`, or from the volume of an earlier job.

`python -m fedjob.server.initial_file receive FOLDER DIGEST SIZE CONFIG_SIZE` prints how many bytes of the model it has
(8 bytes, big-endian). It then reads an adapter's configuration and the rest of the model from standard input, and
prints the new count after each block.

`python -m fedjob.server.initial_file copy FOLDER DIGEST SOURCE` copies a file.

Until it is complete and verified, the model is in DIGEST.part, so that only the same file is continued. Bytes are
written at their offsets: a process whose connection was cut may still be writing the same ones.
"""

from __future__ import annotations

import contextlib
import errno
import os
import shutil
import sys
from collections.abc import Callable
from pathlib import Path, PurePosixPath
from typing import IO

from ..api.v1alpha1.names import INITIAL_FILE
from ..base.files import atomic_write, make_folder, sync_descriptor, sync_folder, write_at
from ..transport.objects.adapter_files import CONFIG_FILE
from ..transport.objects.tensor_file import file_digest

EXIT_DAMAGED, EXIT_NO_SPACE, EXIT_CUT = 3, 4, 5
COUNT_BYTES = 8
BLOCK_BYTES = 1 << 18
_UNSYNCED_BYTES = 1 << 26  # dirty pages count against the pod's memory limit
_MODEL = PurePosixPath(INITIAL_FILE).name


class NotArrived(Exception):  # noqa: N818 - a state
    """The model is not on the volume. code: the process's exit code."""

    def __init__(self, code: int, message: str) -> None:
        super().__init__(message)
        self.code = code


def main() -> int:
    """Run the step that the command line names; return the exit code."""
    step, folder, digest, *rest = sys.argv[1:]
    try:
        if step == "copy":
            copy(Path(folder), digest, Path(rest[0]))
        else:
            receive(Path(folder), digest, int(rest[0]), int(rest[1]), sys.stdin.buffer, _tell)
    except NotArrived as e:
        sys.stderr.write(f"{e}\n")
        return e.code
    except OSError as e:
        sys.stderr.write(f"{e.filename or folder}: {e.strerror}\n")
        return EXIT_NO_SPACE if e.errno in (errno.ENOSPC, errno.EDQUOT) else 1
    return 0


def _tell(count: int) -> None:
    sys.stdout.buffer.write(count.to_bytes(COUNT_BYTES, "big"))
    sys.stdout.buffer.flush()


def receive(
    folder: Path, digest: str, size: int, config_size: int, source: IO[bytes], tell: Callable[[int], None]
) -> None:
    """Read a model from a stream. tell: takes the bytes that the volume has. Raises NotArrived and OSError."""
    tell(held := _held(folder, digest, size))
    if len(config := source.read(config_size)) < config_size:
        raise NotArrived(EXIT_CUT, f"the stream ended within {CONFIG_FILE}")
    _configure(folder, config)
    _complete(folder, digest, range(held, size), source, tell)


def copy(folder: Path, digest: str, source: Path) -> None:
    """Copy a final model, which describes its adapter itself. Raises NotArrived and OSError."""
    if not source.is_file():
        raise NotArrived(EXIT_DAMAGED, "the final model is missing from its volume")
    if (found := file_digest(source)) != digest:
        raise NotArrived(EXIT_DAMAGED, f"the final model is damaged on its volume: digest {found}, expected {digest}")
    size = source.stat().st_size
    with source.open("rb") as file:
        held = file.seek(_held(folder, digest, size))
        _configure(folder, b"")
        try:
            _complete(folder, digest, range(held, size), file, lambda _: None)
        except NotArrived as e:  # the source is intact, so the next copy may succeed
            raise NotArrived(EXIT_CUT, str(e)) from e


def _held(folder: Path, digest: str, size: int) -> int:
    """Delete what is left of other models; return how many bytes of this one the volume has."""
    make_folder(folder)
    model, part = folder / _MODEL, folder / f"{digest}.part"
    for other in set(folder.glob("*.part")) - {part}:
        other.unlink(missing_ok=True)
    if model.exists() and file_digest(model) == digest:
        part.unlink(missing_ok=True)
        return size
    model.unlink(missing_ok=True)
    held = min(part.stat().st_size, size) if part.exists() else 0
    if (free := shutil.disk_usage(folder).free) < size - held:
        raise NotArrived(EXIT_NO_SPACE, f"the server's volume has {free} bytes free, the model needs {size - held}")
    return held


def _configure(folder: Path, config: bytes) -> None:
    if config:
        atomic_write(folder / CONFIG_FILE, config)
    else:
        (folder / CONFIG_FILE).unlink(missing_ok=True)


def _complete(folder: Path, digest: str, missing: range, source: IO[bytes], tell: Callable[[int], None]) -> None:
    """Write the missing bytes, verify the file and give it its name."""
    model, part = folder / _MODEL, folder / f"{digest}.part"
    if not missing and model.exists():
        return
    with os.fdopen(os.open(part, os.O_WRONLY | os.O_CREAT, 0o666), "wb") as file:
        at = synced = missing.start
        while at < missing.stop:
            if not (block := source.read(min(BLOCK_BYTES, missing.stop - at))):
                raise NotArrived(EXIT_CUT, f"the stream ended after {at} of {missing.stop} bytes")
            write_at(file.fileno(), block, at)
            tell(at := at + len(block))
            if at - synced >= _UNSYNCED_BYTES:
                sync_descriptor(file.fileno())
                synced = at
        sync_descriptor(file.fileno())
    with contextlib.suppress(FileNotFoundError):  # another process has finished it, or begun another model
        if (found := file_digest(part)) != digest:
            part.unlink()
            raise NotArrived(EXIT_DAMAGED, f"the volume received a file with digest {found}, expected {digest}")
        part.rename(model)
        sync_folder(folder)
        return
    raise NotArrived(EXIT_CUT, "another upload has written to the volume meanwhile")


if __name__ == "__main__":
    sys.exit(main())
