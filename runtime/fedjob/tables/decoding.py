"""The text of a table's file: compression and character encoding. It is read in blocks, never as a whole."""

from __future__ import annotations

import codecs
import gzip
import zlib
from collections.abc import Iterator
from typing import IO, cast

from .options import Options

BLOCK_BYTES = 2**19
REPLACEMENT = "\ufffd"
_GZIP = b"\x1f\x8b"
# UTF-32 comes first, because its little-endian mark begins with that of UTF-16.
_BYTE_ORDER_MARKS = {
    codecs.BOM_UTF32_LE: "utf-32",
    codecs.BOM_UTF32_BE: "utf-32",
    codecs.BOM_UTF16_LE: "utf-16",
    codecs.BOM_UTF16_BE: "utf-16",
    codecs.BOM_UTF8: "utf-8",
}


class Text:
    """A text file that can be read repeatedly. Raises ValueError if it is too large, damaged or not text.

    garbled: some bytes do not fit the detected encoding. They become U+FFFD, which matters only in a wanted column.
    """

    def __init__(self, file: IO[bytes], options: Options) -> None:
        self._options = options
        file.seek(0)
        compressed = file.read(len(_GZIP)) == _GZIP
        file.seek(0)
        self._file = cast("IO[bytes]", gzip.GzipFile(fileobj=file, mode="rb")) if compressed else file
        self._encoding = options.encoding or self._detect_encoding()
        self.garbled = False

    def read_blocks(self) -> Iterator[str]:
        """Yield the text from its start, in blocks of whole lines."""
        unfinished: list[str] = []
        for piece in self._decode():
            # A final CR may be the first half of CRLF.
            end = piece.rfind("\n") + 1 or piece.rfind("\r", 0, -1) + 1
            if end:
                yield "".join([*unfinished, piece[:end]])
                unfinished = []
            unfinished.append(piece[end:])
        if last := "".join(unfinished).removesuffix("\x1a"):  # DOS programs end a file with Ctrl-Z
            yield last

    def _decode(self) -> Iterator[str]:
        decoder = codecs.getincrementaldecoder(self._encoding)()
        may_garble = not self._options.encoding and self._encoding in ("utf-8", "cp1252")
        for block in self._read_bytes():
            try:
                piece = decoder.decode(block, final=not block)
            except UnicodeError:
                if not may_garble:
                    raise self._explain_not_text() from None
                self.garbled, decoder.errors = True, "replace"
                piece = decoder.decode(block, final=not block)
            if "\0" in piece:
                raise self._explain_not_text()
            yield piece.replace("\ufeff", "")  # files that were joined have a byte order mark each

    def _read_bytes(self) -> Iterator[bytes]:
        """Yield the file's content in blocks, the last of which is empty."""
        size = 0
        try:
            self._file.seek(0)
            while block := self._file.read(BLOCK_BYTES):
                size += len(block)
                self._options.check_size(size, "the unpacked file")
                yield block
        except (gzip.BadGzipFile, EOFError, zlib.error):
            raise ValueError("the gzip file is truncated or damaged; copy it again") from None
        yield b""

    def _detect_encoding(self) -> str:
        start = next(self._read_bytes())[:200]
        for mark, encoding in _BYTE_ORDER_MARKS.items():
            if start.startswith(mark):
                return encoding
        even, odd = start[0::2].count(0), start[1::2].count(0)
        if abs(even - odd) > len(start) // 8:  # UTF-16 without a mark: ASCII characters have a zero byte
            return "utf-16-le" if odd > even else "utf-16-be"
        if even or odd:
            raise self._explain_not_text()
        return "utf-8" if self._is_mostly_utf8() else "cp1252"

    def _is_mostly_utf8(self) -> bool:
        """Return whether UTF-8 explains most non-ASCII characters. A few stray bytes must not garble all others."""
        decoder = codecs.getincrementaldecoder("utf-8")("surrogateescape")
        valid = invalid = 0
        for block in self._read_bytes():
            if block.isascii() and not decoder.getstate()[0]:  # nor the rest of a character to complete
                continue
            piece = decoder.decode(block, final=not block)
            non_ascii = len(piece) - len(piece.encode("ascii", "ignore"))
            stray = len(piece.encode("utf-8", "replace")) - len(piece.encode("utf-8", "ignore"))
            valid += non_ascii - stray
            invalid += stray
        return valid >= invalid

    def _explain_not_text(self) -> ValueError:
        tried = self._options.encoding or "UTF-8, UTF-16 or Windows-1252"
        return ValueError(f"the file is not text in {tried}; save it as CSV in UTF-8, or pass its encoding=")
