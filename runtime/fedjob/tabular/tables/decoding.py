"""The text of a table's file: compression and character encoding. It is read in blocks, never as a whole."""

from __future__ import annotations

import codecs
import gzip
import zlib
from collections.abc import Iterable, Iterator
from typing import IO, cast

from .options import Options

BLOCK_BYTES = 2**19
REPLACEMENT = "\ufffd"
_GZIP = b"\x1f\x8b"
_TELLING_CHARACTERS = 1000  # so many non-ASCII characters settle the encoding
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

    Its blocks stay bytes, so that only the wanted cells need decoding. encoding: that of the blocks, which is UTF-8
    or Windows-1252; files in any other are converted to UTF-8.
    garbled: `decode` has met bytes that do not fit, and replaced them with U+FFFD.
    """

    def __init__(self, file: IO[bytes], options: Options) -> None:
        self._options = options
        file.seek(0)
        compressed = file.read(len(_GZIP)) == _GZIP
        file.seek(0)
        self._file = cast("IO[bytes]", gzip.GzipFile(fileobj=file, mode="rb")) if compressed else file
        self._file_encoding = options.encoding or self._detect_encoding()
        self._is_converted = bool(options.encoding) or self._file_encoding not in ("utf-8", "cp1252")
        self.encoding = "utf-8" if self._is_converted else self._file_encoding
        self.garbled = False

    def read_blocks(self) -> Iterator[bytes]:
        """Yield the text from its start, in blocks of whole lines."""
        pieces = self._convert_to_utf8() if self._is_converted else self._read_bytes()
        for block in _align_to_lines(pieces):
            if b"\0" in block:
                raise ValueError("the file is not text, as it has zero bytes; export it again, or pass its encoding=")
            # Files that were joined have a byte order mark each. The search for one byte is far quicker.
            has_mark = self.encoding == "utf-8" and codecs.BOM_UTF8[:1] in block
            yield block.replace(codecs.BOM_UTF8, b"") if has_mark else block

    def decode(self, content: bytes) -> str:
        """Return a part of a block as a string."""
        try:
            return content.decode(self.encoding)
        except UnicodeError:
            self.garbled = True
            return content.decode(self.encoding, "replace")

    def _convert_to_utf8(self) -> Iterator[bytes]:
        try:
            for piece in codecs.iterdecode(self._read_bytes(), self._file_encoding):
                yield piece.encode()
        except UnicodeError:
            raise self._explain_not_text() from None

    def _read_bytes(self) -> Iterator[bytes]:
        size = 0
        try:
            self._file.seek(0)
            while piece := self._file.read(BLOCK_BYTES):
                size += len(piece)
                self._options.check_size(size, "the unpacked file")
                yield piece
        except (gzip.BadGzipFile, EOFError, zlib.error):
            raise ValueError("the gzip file is truncated or damaged; copy it again") from None

    def _detect_encoding(self) -> str:
        start = next(self._read_bytes(), b"")[:200]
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
        total = invalid = 0
        for piece in self._read_bytes():
            if piece.isascii() and not decoder.getstate()[0]:  # nor the rest of a character to complete
                continue
            text = decoder.decode(piece)
            total += len(text) - len(text.encode("ascii", "ignore"))
            invalid += len(text.encode("utf-8", "replace")) - len(text.encode("utf-8", "ignore"))
            if total >= _TELLING_CHARACTERS:
                return 2 * invalid <= total
        unfinished = len(decoder.getstate()[0])
        return 2 * (invalid + unfinished) <= total + unfinished

    def _explain_not_text(self) -> ValueError:
        tried = self._options.encoding or "UTF-8, UTF-16 or Windows-1252"
        return ValueError(f"the file is not text in {tried}; save it as CSV in UTF-8, or pass its encoding=")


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
