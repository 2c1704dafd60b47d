"""The text of a table's file: compression and character encoding. It is read in blocks, never as a whole."""

from __future__ import annotations

import codecs
import gzip
import zlib
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import IO, cast

import pyarrow as pa

from .options import Options

BLOCK_BYTES = 2**19
_GZIP = b"\x1f\x8b"

# Only for the error's line number: this handler marks undecodable bytes with a zero, which no text contains.
_MARK_WITH_ZERO = "fedjob.mark_with_zero"
codecs.register_error(_MARK_WITH_ZERO, lambda error: ("\0", cast("UnicodeDecodeError", error).end))


class Text:
    """A text file that can be read repeatedly. Raises ValueError if it is too large, damaged or not text.

    The file is in UTF-8 unless the options name another encoding. Nothing is guessed, because a wrong guess changes
    IDs and categories without an error.
    """

    def __init__(self, file: IO[bytes], options: Options) -> None:
        self._options = options
        self._encoding = options.encoding or "UTF-8"
        file.seek(0)
        compressed = file.read(len(_GZIP)) == _GZIP
        file.seek(0)
        self._file = cast("IO[bytes]", gzip.GzipFile(fileobj=file, mode="rb")) if compressed else file

    def read_blocks(self) -> Iterator[bytes]:
        """Yield the text from its start, in blocks of whole lines. They are valid UTF-8, which Arrow parses."""
        blocks = self._convert_to_utf8(errors="strict") if self._options.encoding else self._validate_utf8()
        try:
            for block in blocks:
                if b"\0" in block:  # UTF-16 and binary files can be valid UTF-8
                    raise self._explain_not_text()
                # Files that were joined have a byte order mark each. The search for one byte is far quicker.
                has_mark = codecs.BOM_UTF8[:1] in block
                yield block.replace(codecs.BOM_UTF8, b"") if has_mark else block
        except UnicodeError, pa.ArrowInvalid:
            raise self._explain_not_text() from None  # the cause would quote the file

    def _validate_utf8(self) -> Iterator[bytes]:
        for block in _align_to_lines(self._read_bytes()):
            pa.array([block], pa.binary()).cast(pa.string())  # as strict as `bytes.decode`, and three times as fast
            yield block

    def _convert_to_utf8(self, errors: str) -> Iterator[bytes]:
        pieces = codecs.iterdecode(self._read_bytes(), self._encoding, errors)
        return _align_to_lines(piece.encode() for piece in pieces)

    def _read_bytes(self) -> Iterator[bytes]:
        size = 0
        try:
            self._file.seek(0)
            while piece := self._file.read(BLOCK_BYTES):
                size += len(piece)
                self._options.check_size(size, "the unpacked file")
                yield piece
        except gzip.BadGzipFile, EOFError, zlib.error:
            raise ValueError("the gzip file is truncated or damaged; copy it again") from None

    def _explain_not_text(self) -> ValueError:
        return ValueError(
            f"line {self._find_invalid_line()} is not text in {self._encoding}; save the file as CSV in UTF-8, or name "
            "its encoding, such as cp1250 or utf-16-le, with encoding="
        )

    def _find_invalid_line(self) -> int:
        """Return the number of the first line that is not text. It reads the file again, so valid ones pay nothing."""
        line = 1
        with suppress(UnicodeError):  # "utf-16" rejects a file without a byte order mark, whatever the handler
            for block in self._convert_to_utf8(errors=_MARK_WITH_ZERO):
                valid, zero, _ = block.partition(b"\0")
                line += valid.count(b"\n") + valid.count(b"\r") - valid.count(b"\r\n")
                if zero:
                    break
        return line


def _align_to_lines(pieces: Iterable[bytes]) -> Iterator[bytes]:
    unfinished: list[bytes | memoryview] = []
    for piece in pieces:
        end = piece.rfind(b"\n") + 1 or piece.rfind(b"\r", 0, -1) + 1  # a final CR may be the first half of CRLF
        if end:
            yield b"".join([*unfinished, memoryview(piece)[:end]])
            unfinished = []
        unfinished.append(piece[end:])
    if last := b"".join(unfinished).removesuffix(b"\x1a"):  # DOS programs end a file with Ctrl-Z
        yield last
