"""The text of a table's file: compression and character encoding."""

from __future__ import annotations

import codecs
import gzip
import zlib

_OTHER_FORMATS = {
    b"PK\x03\x04": "an Excel workbook or a zip archive; save the sheet as CSV, or unpack the archive",
    b"\xd0\xcf\x11\xe0": "an Excel workbook; save the sheet as CSV",
    b"PAR1\x15": "a Parquet file; read it with pandas.read_parquet",
}
# UTF-32 comes first, because its little-endian mark begins with that of UTF-16.
_MARKS = {
    codecs.BOM_UTF32_LE: "utf-32",
    codecs.BOM_UTF32_BE: "utf-32",
    codecs.BOM_UTF16_LE: "utf-16",
    codecs.BOM_UTF16_BE: "utf-16",
    codecs.BOM_UTF8: "utf-8",
}


def text_of(content: bytes, encoding: str | None) -> str:
    """Return the text of a file. Raises ValueError if it is not text."""
    if content.startswith(b"\x1f\x8b"):
        try:
            content = gzip.decompress(content)
        except (OSError, EOFError, zlib.error):
            raise ValueError("the gzip file is truncated or damaged; copy it again") from None
    for start, what in _OTHER_FORMATS.items():
        if content.startswith(start):
            raise ValueError(f"the file is {what}")
    for candidate in [encoding] if encoding else _likely_encodings(content):
        try:
            text = content.decode(candidate)
        except UnicodeError:
            continue
        if "\0" not in text:
            # Files that were joined have a mark each. DOS programs end a file with Ctrl-Z.
            return text.replace("\ufeff", "").removesuffix("\x1a")
    tried = encoding or "UTF-8, UTF-16 or Windows-1252"
    raise ValueError(f"the file is not text in {tried}; save it as CSV in UTF-8, or pass its encoding=")


def _likely_encodings(content: bytes) -> list[str]:
    for mark, encoding in _MARKS.items():
        if content.startswith(mark):
            return [encoding]
    even, odd = content[0:200:2].count(0), content[1:200:2].count(0)
    if abs(even - odd) > len(content[:200]) // 8:  # UTF-16 without a mark: ASCII characters have a zero byte
        return ["utf-16-le" if odd > even else "utf-16-be"]
    return ["utf-8", "cp1252"]
