"""The remote end of `fedjob site download`: `python -c SOURCE TOP ACTION …` in a pod that has the site's outputs.claim.

It needs only the standard library, so that any image serves. Scripts write below TOP, perhaps meanwhile, so it follows
no link and opens only regular files.

    folders FOLDER       the names in it, as a line of JSON
    written FOLDER       when its record last changed, else the folder, and whether it has a model, as a line of JSON
    file PATH OFFSET     a file's size in 8 bytes, then its content from the offset on
    tree FOLDER N BYTES  for each entry a line of JSON, and after that of a file its content; last, an empty object
"""

from __future__ import annotations

import contextlib
import json
import os
import stat
import sys
from collections.abc import Iterator
from itertools import islice
from typing import Any, BinaryIO

EXIT_NO_FILE = 3
MOST_DEPTH = 32
NOT_REGULAR = "a link or a special file"
_MODEL, _INCOMING = "model.safetensors", ("incoming.", ".")
_RECORD = "record.json"
_BLOCK = 1 << 20
_FLAGS = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK


def _open(top: str, path: str) -> int:
    fd = os.open(top, os.O_RDONLY)
    for name in filter(None, path.split("/")):
        parent, fd = fd, os.open(name, _FLAGS, dir_fd=fd)
        os.close(parent)
    return fd


def _line(out: BinaryIO, value: Any) -> None:
    out.write(json.dumps(value).encode() + b"\n")


def _content(out: BinaryIO, fd: int, start: int, size: int) -> None:
    """Write exactly the announced bytes, or fail."""
    while start < size:
        if not (block := os.pread(fd, min(_BLOCK, size - start), start)):
            sys.exit("a file has shrunk while it was read; try again when its script has ended")
        out.write(block)
        start += len(block)


def _files(folder: int, above: list[str], most: int) -> Iterator[tuple[list[str], int, str]]:
    """Yield the path of each entry with its open file, or with -1 and why it is left out; "" for a folder."""
    with os.scandir(folder) as entries:
        names = sorted(entry.name for entry in islice(entries, most + 1))
    for name in names:
        path = [*above, name]
        if not above and (name == _MODEL or name.startswith(_INCOMING)):
            continue
        try:
            mode = os.lstat(name, dir_fd=folder).st_mode
            if not (stat.S_ISREG(mode) or stat.S_ISDIR(mode)):
                raise OSError(0, NOT_REGULAR)
            if len(path) > MOST_DEPTH:
                raise OSError(0, f"more than {MOST_DEPTH} folders deep")
            fd = os.open(name, _FLAGS, dir_fd=folder)
        except OSError as e:
            yield path, -1, str(e.strerror)
            continue
        if stat.S_ISDIR(os.fstat(fd).st_mode):
            yield path, -1, ""
            yield from _files(fd, path, most)
        else:
            yield path, fd, ""
        os.close(fd)


def _tree(out: BinaryIO, folder: int, most: int, room: int) -> None:
    for number, (path, fd, why) in enumerate(_files(folder, [], most)):
        if number == most:
            _line(out, {"path": path, "beyond": f"it and the rest exceed {most} entries"})
            break
        if fd < 0:
            _line(out, {"path": path, "skipped": why} if why else {"path": path})
        elif (size := os.fstat(fd).st_size) > room:
            _line(out, {"path": path, "beyond": f"its {size} bytes exceed what is left of --max-gib"})
        else:
            room -= size
            _line(out, {"path": path, "size": size})
            _content(out, fd, 0, size)
    _line(out, {})


def _written(folder: int) -> tuple[int, bool]:
    found = {}
    for name in (".", _RECORD, _MODEL):
        with contextlib.suppress(OSError):
            found[name] = os.lstat(name, dir_fd=folder)
    return int(found.get(_RECORD, found["."]).st_mtime), _MODEL in found and stat.S_ISREG(found[_MODEL].st_mode)


def main(top: str, action: str, path: str, *numbers: str) -> int:
    """Carry out an action; return the exit code."""
    out = sys.stdout.buffer
    try:
        fd = _open(top, path)
    except OSError as e:
        sys.stderr.write(f"{path}: {e.strerror}\n")
        return EXIT_NO_FILE if isinstance(e, FileNotFoundError) else 1
    if action == "folders":
        _line(out, sorted(os.listdir(fd)))  # noqa: PTH208 - by descriptor
    elif action == "written":
        _line(out, _written(fd))
    elif action == "tree":
        _tree(out, fd, *map(int, numbers))
    elif stat.S_ISREG((found := os.fstat(fd)).st_mode):
        out.write(found.st_size.to_bytes(8, "big"))
        _content(out, fd, int(numbers[0]), found.st_size)
    else:
        sys.exit(f"{path}: not a regular file")
    out.flush()
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
