"""Recognition of pickles by their content. Nothing is unpickled or unpacked."""

from __future__ import annotations

import os
import pickletools
import re
import tarfile
import zipfile
from collections.abc import Iterator
from typing import BinaryIO, Final

_HEAD_BYTES: Final = 4096
_ZIP: Final = b"PK\x03\x04"
_PROTOCOL: Final = re.compile(rb"\x80[\x02-\x05][^.]")  # a pickle has a value before its STOP
# The magic number of the format that `torch.save` wrote before zip files, in binary and in text.
_LEGACY_TORCH: Final = re.compile(rb"\x8a\x0al\xfc\x9cF\xf9 j\xa8P\x19|L119547037146038801333356L")
# The header length of valid safetensors may read as an import, whose module then begins with the length's zeros.
_NO_MODULE: Final = re.compile(rb".?\x00", re.DOTALL)
# What joblib and pandas decompress before they unpickle: gzip, bzip2, xz, LZMA, LZ4, Zstandard and joblib's own.
_COMPRESSED: Final = re.compile(
    rb"\x1f\x8b\x08|BZh[1-9]1AY&SY|\xfd7zXZ|\x5d\x00\x00|\x04\x22\x4d\x18|\x28\xb5\x2f\xfd|ZF0x[0-9a-f]+ "
)
_ZLIB: Final = re.compile(rb"x[\x01\x5e\x9c\xda]")
_NUMPY: Final = b"\x93NUMPY"
_PLAIN_ARRAY: Final = re.compile(
    rb"\x93NUMPY\x01\x00..\{'descr': '[<>|][biufc]\d+', 'fortran_order': \w+, 'shape': \([\d, ]*\), \} *\n", re.DOTALL
)

_OPCODES: Final = {opcode.code.encode("latin-1"): opcode for opcode in pickletools.opcodes}
_LENGTH_BYTES: Final = {
    pickletools.TAKEN_FROM_ARGUMENT1: 1,
    pickletools.TAKEN_FROM_ARGUMENT4: 4,
    pickletools.TAKEN_FROM_ARGUMENT4U: 4,
    pickletools.TAKEN_FROM_ARGUMENT8U: 8,
}
_IMPORTS: Final = frozenset({"GLOBAL", "STACK_GLOBAL", "INST"})
_CONTAINERS: Final = frozenset({"MARK", "EMPTY_TUPLE", "EMPTY_LIST", "EMPTY_DICT", "TUPLE1", "TUPLE2", "TUPLE3"})
_CALLS: Final = frozenset({"REDUCE", "INST", "OBJ", "NEWOBJ", "NEWOBJ_EX", "BUILD"})


def is_pickle(file: BinaryIO) -> bool:
    """Return whether an unpickler would call a function in a file, or would read it as data.

    Most letters are opcodes, so many a vocabulary begins like a pickle. A few valid opcodes therefore prove nothing.
    """
    size = file.seek(0, os.SEEK_END)
    has_protocol = bool(_PROTOCOL.match(_read_at(file, 0, 3)))
    has_import = False
    has_container = False
    for name in _read_opcodes(file, 0, size):
        has_import = has_import or name in _IMPORTS
        has_container = has_container or name in _CONTAINERS
        if name in _CALLS and has_import and has_container:
            return True
        if name == "STOP" and (has_protocol or (has_container and file.tell() == size)):
            return True
    return False


def is_archive(file: BinaryIO) -> bool:
    """Return whether a file has a format in which loaders look for pickles, such as that of `torch.save`."""
    head = _read_at(file, 0, _HEAD_BYTES)
    if head.startswith(_NUMPY):
        return not _PLAIN_ARRAY.match(head)
    if head.startswith(_ZIP) or _COMPRESSED.match(head):
        return True
    if _ZLIB.match(head) and not _is_text(head):
        return True
    return _is_tar(head) or zipfile.is_zipfile(file)


def is_embedded(file: BinaryIO, start: int, stop: int) -> bool:
    """Return whether a range of a file is exactly one binary pickle, a zip file, or the output of `torch.save`.

    This is stricter than `is_pickle`, because the bytes of quantized weights are as good as random.
    """
    head = _read_at(file, start, min(stop - start, 64))
    if head.startswith(_ZIP) or _LEGACY_TORCH.search(head):
        return True
    if not _PROTOCOL.match(head):
        return False
    return any(name == "STOP" and file.tell() == stop for name in _read_opcodes(file, start, stop))


def _read_opcodes(file: BinaryIO, start: int, stop: int) -> Iterator[str]:
    """Yield the names of the opcodes up to the first invalid one, also beyond a STOP.

    Arguments are skipped. `pickletools.genops` parses them, and gives up at some that unpicklers accept.
    """
    file.seek(start)
    while file.tell() < stop and (opcode := _OPCODES.get(file.read(1))):
        length = opcode.arg.n if opcode.arg else 0
        if length == pickletools.UP_TO_NEWLINE and opcode.name in _IMPORTS:
            module = _skip_line(file)
            if _NO_MODULE.match(module):
                return
            _skip_line(file)
        elif length == pickletools.UP_TO_NEWLINE:
            _skip_line(file)
        elif length:
            if length in _LENGTH_BYTES:
                length = int.from_bytes(file.read(_LENGTH_BYTES[length]), "little")
            file.seek(min(file.tell() + length, stop))
        yield opcode.name


def _skip_line(file: BinaryIO) -> bytes:
    """Move to the next line, and return the beginning of this one."""
    head = file.readline(_HEAD_BYTES)
    piece = head
    while piece and not piece.endswith(b"\n"):
        piece = file.readline(_HEAD_BYTES)
    return head


def _read_at(file: BinaryIO, offset: int, size: int) -> bytes:
    file.seek(offset)
    return file.read(size)


def _is_text(head: bytes) -> bool:
    """Return whether bytes are UTF-8, of which the last character may be cut off."""
    return "\ufffd" not in head.decode(errors="replace")[:-1]


def _is_tar(head: bytes) -> bool:
    try:
        tarfile.TarInfo.frombuf(head[: tarfile.BLOCKSIZE], "utf-8", "replace")  # verifies the header's checksum
    except tarfile.HeaderError:
        return False
    return True
