"""A result as messages of the control stream."""

from __future__ import annotations

from collections.abc import Sequence

from ...api.limits import INLINE_BYTES, SMALL_MESSAGE_BYTES
from ...tensors.safetensors import Encoder
from ...transport.objects.chunks import whole_digest
from ...transport.objects.enclosed import digest_of
from ...transport.wire import wire_pb2 as wire

_FRAMING_BYTES = 1 << 10  # digests, tags and lengths
_PIECE_BYTES = SMALL_MESSAGE_BYTES.value - (16 << 10)  # leaves room for the announcement of a sum


def fits_one_message(announce: wire.Announce, parts: Sequence[Encoder]) -> bool:
    """Return whether an announcement may contain its parts."""
    return sum(part.layout.size for part in parts) <= min(INLINE_BYTES.value, _room(announce))


def with_data(announce: wire.Announce, parts: Sequence[Encoder]) -> wire.Announce:
    """Return an announcement that contains its parts."""
    result = wire.Announce()
    result.CopyFrom(announce)
    for part, encoder in zip(result.parts, parts, strict=True):
        part.data = bytes(encoder.read(0, encoder.layout.size))
        part.digest = whole_digest(part.data)
    return result


def in_pieces(announce: wire.Announce, parts: Sequence[Encoder], granted: int) -> list[wire.Upward]:
    """Return the messages of a larger result; none if it must be uploaded. granted: `Task.inline_bytes`."""
    if not 0 < sum(part.layout.size for part in parts) <= granted or _room(announce) < _PIECE_BYTES:
        return []
    last = wire.Upward(result=announce)
    pieces = []
    for part, encoder in zip(last.result.parts, parts, strict=True):
        size = encoder.layout.size
        own = [bytes(encoder.read(at, min(at + _PIECE_BYTES, size))) for at in range(0, size, _PIECE_BYTES)]
        part.digest = digest_of(own)
        pieces += own
    last.result.parts[-1].data = pieces.pop()
    return [*(wire.Upward(piece=piece) for piece in pieces), last]


def _room(announce: wire.Announce) -> int:
    """Return the bytes of data that a message holds beside an announcement."""
    return SMALL_MESSAGE_BYTES.value - announce.ByteSize() - _FRAMING_BYTES
