"""The files of a job at a site, written to a local folder. A script has chosen their names and their content."""

from __future__ import annotations

import contextlib
import json
import os
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, BinaryIO

from ...api.limits import OUTPUT_FILES
from ...base.text.sanitize import one_line
from ...telemetry.site_record import MODEL_FILE
from ..errors import ClusterError
from .read_outputs import MOST_DEPTH, NOT_REGULAR

_LINE_BYTES = 65_536  # enough for the deepest path, in JSON
_SHOWN_BYTES = 200
SOURCE_FILE = ".fedjob-download"  # names the folder of which its own is a copy


def entry_of(line: bytes) -> dict[str, Any]:
    """Parse a line of `read_outputs tree`. Raises ClusterError."""
    with contextlib.suppress(ValueError, RecursionError):
        found = json.loads(line)
        if found == {}:
            return {}
        if isinstance(found, dict) and isinstance(path := found.get("path"), list):
            size = found.get("size", 0)
            if (
                0 < len(path) <= MOST_DEPTH + 1
                and all(type(n) is str for n in path)
                and type(size) is int
                and size >= 0
            ):
                return found
    raise ClusterError("the pod that reads the claim has sent an invalid list of files")


def is_plain(name: str) -> bool:
    """Return whether a name means one entry of its folder on every system, and is safe to print."""
    return name.strip(". ") != "" and name.isprintable() and not {"/", "\\"} & set(name)


def _stem(name: str) -> str:
    """Return a name without what some file systems ignore."""
    return name.partition(":")[0].rstrip(". ").casefold()


def _is_reserved(names: list[str]) -> bool:
    """Return whether a path is the command's own, or Git's, which runs what its configuration says."""
    return _stem(names[0]) in (MODEL_FILE, SOURCE_FILE) or any(_stem(name) in (".git", "git~1") for name in names)


def reserve(top: Path, source: str) -> None:
    """Make `top` the copy of a job's folder. Raises ClusterError if it has anything else, and OSError."""
    top.mkdir(parents=True, exist_ok=True)
    note, text = top / SOURCE_FILE, json.dumps(source).encode()
    if note.is_file() and note.read_bytes() == text:
        return
    if any(path != note for path in top.iterdir()):
        why = "a script has named the files, and they could replace yours; name a new or empty folder with --output"
        raise ClusterError(f"{top} is neither empty nor an earlier download of this job's folder: {why}")
    note.unlink(missing_ok=True)
    note.write_bytes(text)


@dataclass
class Unpacker:
    """Writes the output of `read_outputs tree` below `top`, through no link. room_bytes: that files may still take.

    skipped: why entries were left out. incomplete: whether any of them was a regular file.
    """

    top: Path
    room_bytes: int
    files: int = 0
    skipped: dict[str, str] = field(default_factory=dict)
    incomplete: bool = False
    ended: bool = False
    _entries: int = 0
    _buffer: bytearray = field(default_factory=bytearray)
    _left: int = 0  # bytes of the current file
    _file: BinaryIO | None = None  # None while its bytes are dropped

    def take(self, data: bytes) -> None:
        """Handle the next bytes. Raises ClusterError and OSError."""
        self._buffer += data
        while self._buffer and not self.ended:
            if self._left:
                piece = self._buffer[: self._left]
                del self._buffer[: len(piece)]
                self._left -= len(piece)
                if self._file is not None:
                    self._file.write(piece)
            elif (end := self._buffer.find(b"\n", 0, _LINE_BYTES)) >= 0 or len(self._buffer) >= _LINE_BYTES:
                line = bytes(self._buffer[: max(end, 0)])
                del self._buffer[: end + 1]
                self._begin(entry_of(line))
            else:
                return

    def close(self) -> None:
        """Close the current file, and delete it if it is incomplete."""
        file, self._file = self._file, None
        if file is not None:
            file.close()
            if self._left:
                Path(file.name).unlink()

    def _begin(self, entry: dict[str, Any]) -> None:
        self.close()
        if not entry:
            self.ended = True
            return
        self._entries, self._left = self._entries + 1, entry.get("size", 0)
        self.room_bytes -= self._left
        if self.room_bytes < 0 or self._entries > OUTPUT_FILES.value + 1:
            raise ClusterError("the pod that reads the claim has sent more than it was asked for")
        why = str(entry.get("skipped") or entry.get("beyond") or "") or self._create(entry["path"], "size" in entry)
        if why:
            self.skipped[one_line("/".join(entry["path"]), _SHOWN_BYTES)] = one_line(why, _SHOWN_BYTES)
            self.incomplete |= why != NOT_REGULAR

    def _create(self, names: list[str], is_file: bool) -> str:
        """Create a file or folder; return why not."""
        if not all(map(is_plain, names)) or _is_reserved(names):
            return "its name is not allowed"
        path = self.top.joinpath(*names)
        try:
            if any(self.top.joinpath(*names[:depth]).is_symlink() for depth in range(1, len(names) + 1)):
                return f"its path in {self.top} leads elsewhere"
            if not is_file:
                path.mkdir(exist_ok=True)
                return ""
            path.unlink(missing_ok=True)  # it may have another name outside
            self._file = path.open("xb")
        except OSError as e:  # a name that this file system does not take
            return os.strerror(e.errno or 0)
        self.files += 1
        return ""
