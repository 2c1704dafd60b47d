"""Encoding and decoding of chunks in protobuf's format, without its copies.  PURE

Chunks are nearly all of the traffic. The protobuf library copies their data into an arena, out of it, and
once more for a chunk within a Frame: at these sizes, that costs as much as the checksum. Here, encoding
prepends the fields to the data with a single copy, and decoding returns a view into the message. All other
messages are small and use the library.

Messages are decoded before they are validated, so decoding takes at most linear time, and the number of a
chunk's fields is bounded.
"""

from __future__ import annotations

from google.protobuf.message import Message

from ...api.limits import CHUNK_FIELDS, SMALL_MESSAGE_BYTES
from ...errors import TransportError
from ..objects.chunks import Chunk
from . import wire_pb2 as wire
from .decode import read_message

_PART, _OFFSET, _DIGEST, _DATA, _IS_DELTA = 0x08, 0x10, 0x1A, 0x22, 0x28  # field number << 3 | wire type, of wire.Chunk
_HAS_NEXT = 0x30
_CHUNK_IN_FRAME = 0x12
_VARINT, _FIXED64, _BYTES, _FIXED32 = 0, 1, 2, 5  # wire types


def chunk(piece: Chunk) -> bytes:
    """Encode a wire.Chunk."""
    return b"".join((_head(piece), piece.data))


def chunk_frame(piece: Chunk) -> bytes:
    """Encode a wire.Frame that contains the chunk."""
    head = _head(piece)
    return b"".join((bytes((_CHUNK_IN_FRAME,)), _varint(len(head) + len(piece.data)), head, piece.data))


def read_chunk(message: bytes) -> Chunk:
    """Decode a wire.Chunk. Raises TransportError if it is invalid."""
    return _read(memoryview(message))


def read_frame(message: bytes) -> Chunk | wire.Frame:
    """Decode a wire.Frame; return its Chunk if it contains one. Raises TransportError if it is invalid."""
    view = memoryview(message)
    if view[:1] == bytes((_CHUNK_IN_FRAME,)):
        length, at = _read_varint(view, 1)
        if at + length == len(view):  # no further fields
            return _read(view[at:])
    frame = read_small(wire.Frame, message)
    if frame.HasField("chunk"):
        c = frame.chunk
        return Chunk(c.part, c.offset, c.digest, c.data, c.is_delta)
    return frame


def read_small[M: Message](kind: type[M], message: bytes) -> M:
    """Decode a message without a chunk. Raises TransportError if it is invalid or longer than SMALL_MESSAGE_BYTES."""
    name = kind.DESCRIPTOR.name
    if len(message) > SMALL_MESSAGE_BYTES.value:
        raise TransportError(
            f"invalid {name} message: {len(message)} bytes; expected at most {SMALL_MESSAGE_BYTES.value} without a chunk"
        )
    try:
        return read_message(kind, message)
    except Exception as e:  # noqa: BLE001 - the library's own error type is not public
        raise TransportError(f"invalid {name} message: {e}") from None


def _head(piece: Chunk) -> bytes:
    """Encode all fields before the data, and the data's length. Zeros are omitted, as in the library."""
    head = b""
    if piece.part:
        head += bytes((_PART,)) + _varint(piece.part)
    if piece.offset:
        head += bytes((_OFFSET,)) + _varint(piece.offset)
    if piece.digest:
        head += bytes((_DIGEST,)) + _varint(len(piece.digest)) + piece.digest
    if piece.is_delta:
        head += bytes((_IS_DELTA, 1))
    if piece.has_next:
        head += bytes((_HAS_NEXT, 1))
    return head + (bytes((_DATA,)) + _varint(len(piece.data)) if piece.data else b"")


def _read(view: memoryview) -> Chunk:
    part = offset = at = fields = 0
    digest, data, is_delta, has_next = b"", view[:0], False, False
    while at < len(view):
        if fields == CHUNK_FIELDS.value:
            raise TransportError(f"invalid chunk: more than {CHUNK_FIELDS.value} fields; the format has 6")
        fields += 1
        tag, at = _read_varint(view, at)
        value: int | memoryview
        if tag & 7 == _VARINT:
            value, at = _read_varint(view, at)
        else:
            length, at = (8, at) if tag & 7 == _FIXED64 else (4, at) if tag & 7 == _FIXED32 else _length(view, at, tag)
            value, at = view[at : at + length], at + length
        if at > len(view):
            raise TransportError("invalid chunk: truncated")
        if tag == _PART and isinstance(value, int):
            part = value & 0xFFFF_FFFF
        elif tag == _OFFSET and isinstance(value, int):
            offset = value
        elif tag == _DIGEST and isinstance(value, memoryview):
            digest = bytes(value)
        elif tag == _DATA and isinstance(value, memoryview):
            data = value
        elif tag == _IS_DELTA and isinstance(value, int):
            is_delta = bool(value)
        elif tag == _HAS_NEXT and isinstance(value, int):
            has_next = bool(value)
    return Chunk(part, offset, digest, data, is_delta, has_next=has_next)


def _length(view: memoryview, at: int, tag: int) -> tuple[int, int]:
    if tag & 7 != _BYTES:
        raise TransportError(f"invalid chunk: unknown wire type {tag & 7}")
    return _read_varint(view, at)


def _varint(value: int) -> bytes:
    out = bytearray()
    while value > 0x7F:
        out.append(value & 0x7F | 0x80)
        value >>= 7
    out.append(value)
    return bytes(out)


def _read_varint(view: memoryview, at: int) -> tuple[int, int]:
    """Return the varint at `at` and the offset after it."""
    value = shift = 0
    while at < len(view) and shift < 64:  # ten bytes at the most
        byte = view[at]
        value |= (byte & 0x7F) << shift
        at, shift = at + 1, shift + 7
        if byte < 0x80:
            return value & 0xFFFF_FFFF_FFFF_FFFF, at
    raise TransportError("invalid message: a varint is truncated or too long")
