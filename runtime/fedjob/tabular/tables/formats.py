"""Which format a file has, by its first bytes, as its name may say otherwise."""

from __future__ import annotations

import codecs
import io
from collections.abc import Sequence
from typing import IO

from .delimited import DelimitedFile
from .options import Options
from .source import Source

_XLSX, _XLS, _PARQUET = b"PK\x03\x04", b"\xd0\xcf\x11\xe0", b"PAR1\x15"

_UNSUPPORTED = {
    (b"$FL2", b"$FL3"): "an SPSS file",
    (b"<stata_dta>",): "a Stata file",
    (b"HEADER RECORD*",): "a SAS transport file",
    (b"ARROW1",): "a Feather file",
    (b"BZh9", b"\xfd7zXZ", b"\x28\xb5\x2f\xfd", b"7z\xbc\xaf"): "compressed with a program other than gzip",
    (b"<html", b"<HTML", b"<!DOCTYPE", b"<!doctype", b"<table", b"<?xml"): "an HTML or XML page",
}


def open_source(file: IO[bytes], wanted: Sequence[str], options: Options) -> Source:
    """Return the table in a file. wanted: names that its header should have. Raises ValueError."""
    if not file.seekable():
        file = _buffer(file, options)
    size = file.seek(0, io.SEEK_END)
    file.seek(0)
    start = file.read(64)
    for beginnings, what in _UNSUPPORTED.items():
        if start.removeprefix(codecs.BOM_UTF8).lstrip().startswith(beginnings):
            raise ValueError(f"the file is {what}; save it as CSV, .xlsx or Parquet")
    if start.startswith(_PARQUET):  # only the wanted columns count toward its size
        from .parquet import ParquetFile

        return ParquetFile(file, options)
    options.check_size(size, "the file")
    if start.startswith((_XLSX, _XLS)):
        from .workbook import Workbook

        return Workbook(file, wanted, options, zipped=start.startswith(_XLSX))
    return DelimitedFile(file, wanted, options)


def _buffer(pipe: IO[bytes], options: Options) -> IO[bytes]:
    content = io.BytesIO()
    while block := pipe.read(2**20):
        content.write(block)
        options.check_size(content.tell(), "the file")
    return content
