"""The error at the end of a process's log."""

from __future__ import annotations

from pathlib import Path
from typing import BinaryIO

from ..base.text.last_error import last_error, last_traceback

_TAIL_BYTES = 16_384
_TRACEBACK_BYTES = 1 << 18  # several ranks may each print a long chain
_LINE_BYTES = 2048  # more of a line is in no message
_BLOCK_BYTES = 1 << 16
_MOST_READ_BYTES = 1 << 26


def last_error_of(log: Path, since: int = 0) -> str:
    """Return `last_error` of a log from the offset `since` on; "" if there is no log."""
    return last_error(_read_tail(log, since, _TAIL_BYTES))


def last_traceback_of(log: Path, since: int, error: str) -> str:
    """Return `last_traceback` of a log from the offset `since` on."""
    return last_traceback(_read_tail(log, since, _TRACEBACK_BYTES), error)


def _read_tail(log: Path, since: int, most_bytes: int) -> str:
    try:
        with log.open("rb") as file:
            return _tail(file, since, file.seek(0, 2), most_bytes).decode("utf-8", errors="replace")
    except OSError:
        return ""


def _tail(file: BinaryIO, since: int, end: int, most_bytes: int) -> bytes:
    """Return the end of a log. Of a long line it keeps the start, which has the exception's name."""
    first, lines, held, at = b"", list[bytes](), 0, end
    while at > since and held < most_bytes and end - at < _MOST_READ_BYTES:
        size = min(at - since, _BLOCK_BYTES)
        at -= size
        file.seek(at)
        block = file.read(size).replace(b"\r\n", b"\n").replace(b"\r", b"\n").split(b"\n")
        block[-1] += first
        first, *whole = (line[:_LINE_BYTES] for line in block)
        lines, held = [*whole, *lines], held + sum(map(len, whole)) + len(whole)
    return b"\n".join([first, *lines])[-most_bytes:]
