"""Which format a file has, by its first bytes, as its name may say otherwise."""

from __future__ import annotations

import io
from collections.abc import Sequence
from typing import IO

from .delimited import DelimitedFile
from .options import Options
from .source import Source

_XLSX, _XLS, _PARQUET = b"PK\x03\x04", b"\xd0\xcf\x11\xe0", b"PAR1\x15"


def open_source(file: IO[bytes], wanted: Sequence[str], options: Options) -> Source:
    """Return the table in a file. wanted: names that its header should have. Raises ValueError."""
    if not file.seekable():
        file = _buffer(file, options)
    size = file.seek(0, io.SEEK_END)
    file.seek(0)
    start = file.read(8)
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
