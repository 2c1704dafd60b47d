"""Lossless deltas: a chunk coded against a base, which is a file that sender and receiver both have.  PURE

Theory of operation
-------------------
Training changes a weight little, so its bits, read as an integer, are close to those of the same weight in the base.
Adding 0x80 to each byte of the difference makes its high bytes the same for both signs. Bytes of the same significance
form a *plane*, and each plane is compressed by itself. All of this is integer arithmetic, so every bit pattern
survives, including NaN.

A chunk consists of *runs*: bytes whose numbers have one width, and whose counterparts are contiguous in the base::

    u8 count | count × (u32 length, u8 width, i64 offset in the base, or -1) | for each plane: u32 size, data

A plane whose size is its length is not compressed. Only the sender matches tensors by name. The receiver follows the
runs, so it needs no header and takes chunks in any order. It then verifies the digest of the plain bytes, which is
what detects a wrong base.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterator, Sequence
from typing import Any, NamedTuple

import numpy as np
import zstandard

from ...api.limits import DELTA_RUNS
from ...errors import CodecError
from ...tensors.dtypes import ITEM_BYTES, Bytes
from ...tensors.safetensors import Layout
from .chunks import CHUNK_BYTES

NO_BASE = -1
_COUNT = struct.Struct("<B")
_RUN = struct.Struct("<IBq")
_PLANE_SIZE = struct.Struct("<I")
_WIDTHS = (1, 2, 4, 8)
# Planes have few repetitions, so a table this small saves the search for them and leaves Huffman coding.
_HUFFMAN = zstandard.ZstdCompressionParameters.from_level(1, hash_log=6, min_match=7, window_log=20)

ReadBase = Callable[[int, int], bytes]
"""Returns the bytes of the base at an offset and of a size; fewer at its end."""


class Run(NamedTuple):
    """A part of a chunk. length: in bytes. width: of its numbers, in bytes."""

    length: int
    width: int
    base_offset: int = NO_BASE

    def continues(self, earlier: Run) -> bool:
        """Return whether this run and the one before it can be coded as one."""
        expected = NO_BASE if earlier.base_offset == NO_BASE else earlier.base_offset + earlier.length
        return self.width == earlier.width and self.base_offset == expected


def match_runs(layout: Layout, base: Layout | None, start: int, stop: int) -> list[Run]:
    """Return the runs for bytes [start, stop) of a file. Tensors match by name, dtype and shape."""
    if base is not None and base.header == layout.header:
        layout = base = layout.coalesced  # all tensors match
    runs: list[Run] = []
    for run in _list_tensor_runs(layout, base, start, stop):
        if runs and run.continues(runs[-1]):
            runs[-1] = runs[-1]._replace(length=runs[-1].length + run.length)
        else:
            runs.append(run)
    return runs


def _list_tensor_runs(layout: Layout, base: Layout | None, start: int, stop: int) -> Iterator[Run]:
    if start < layout.data_start:
        yield Run(min(stop, layout.data_start) - start, 1)
    for spec, first, last in layout.overlapping(start, stop):
        if first >= last:
            continue
        width = ITEM_BYTES[spec.dtype]
        if width not in _WIDTHS or (last - first) % width:
            width = 1
        earlier = base.by_name.get(spec.name) if base else None
        if base and earlier and (earlier.dtype, earlier.shape) == (spec.dtype, spec.shape):
            yield Run(last - first, width, base.data_start + earlier.start + first)
        else:
            yield Run(last - first, width)


def encode(data: Bytes, runs: Sequence[Run], read_base: ReadBase) -> bytes:
    """Return a chunk as a delta. Raises CodecError if the runs do not fit the chunk or the base."""
    _check_runs(runs, len(data))
    compressor = zstandard.ZstdCompressor(compression_params=_HUFFMAN)
    coded: list[Any] = [_COUNT.pack(len(runs)), *(_RUN.pack(*run) for run in runs)]
    start = 0
    for run in runs:
        numbers = _subtract_base(memoryview(data)[start : start + run.length], run, read_base)
        for plane in _split_planes(numbers):
            smallest = min(plane.data, compressor.compress(plane.data), key=len)
            coded += [_PLANE_SIZE.pack(len(smallest)), smallest]
        start += run.length
    return b"".join(coded)


def decode(coded: Bytes, length: int, read_base: ReadBase) -> Bytes:
    """Return the `length` bytes that a delta stands for. Raises CodecError for anything else.

    Whatever the input claims, time and memory are proportional to `length`.
    """
    reader = _Reader(coded)
    (count,) = reader.unpack(_COUNT)
    runs = [Run(*reader.unpack(_RUN)) for _ in range(count)]
    _check_runs(runs, length)
    decompressor = zstandard.ZstdDecompressor(max_window_size=CHUNK_BYTES)
    plain = []
    for run in runs:
        planes = [_read_plane(reader, run.length // run.width, decompressor) for _ in range(run.width)]
        numbers = _join_planes(planes)
        if run.base_offset != NO_BASE:
            numbers -= _make_bias(run.width)
            numbers += _read_numbers(run, read_base)
        plain.append(numbers.view(np.uint8).data)
    if not reader.is_at_end:
        raise CodecError("invalid delta: data after the last plane")
    return plain[0] if len(plain) == 1 else b"".join(plain)


def _check_runs(runs: Sequence[Run], length: int) -> None:
    if len(runs) > DELTA_RUNS.value:
        raise CodecError(f"invalid delta: {len(runs)} runs; expected at most {DELTA_RUNS.value}")
    for run in runs:
        is_in_a_file = NO_BASE <= run.base_offset < 2**62
        if run.width not in _WIDTHS or not run.length or run.length % run.width or not is_in_a_file:
            raise CodecError(f"invalid delta: {run}")
    if (total := sum(run.length for run in runs)) != length:
        raise CodecError(f"invalid delta: its runs have {total} bytes; expected {length}")


def _read_numbers(run: Run, read_base: ReadBase) -> Any:
    data = read_base(run.base_offset, run.length)
    if len(data) != run.length:
        raise CodecError(f"the base of a delta has no {run.length} bytes at offset {run.base_offset}")
    return np.frombuffer(data, f"<u{run.width}")


def _make_bias(width: int) -> Any:
    """Return 0x80 in each byte. It does what zigzag coding would, in one pass over the numbers instead of three."""
    return np.frombuffer(b"\x80" * width, f"<u{width}")[0]


def _subtract_base(data: Bytes, run: Run, read_base: ReadBase) -> Any:
    """Return the numbers of a run as they are coded, and one more as padding for `_split_planes`."""
    numbers = np.frombuffer(data, f"<u{run.width}")
    padded = np.empty(len(numbers) + 1, numbers.dtype)
    if run.base_offset == NO_BASE:
        padded[:-1] = numbers
    else:
        np.subtract(numbers, _read_numbers(run, read_base), out=padded[:-1])
        padded += _make_bias(run.width)
    return padded


def _split_planes(padded: Any) -> Iterator[Any]:
    """Yield the planes, lowest first. Truncating the numbers that begin at each byte is faster than a strided copy."""
    for byte in range(padded.itemsize):
        yield np.ndarray(len(padded) - 1, padded.dtype, padded, byte).astype(np.uint8)


def _join_planes(planes: Sequence[Any]) -> Any:
    width = len(planes)
    if width == 2:  # faster than a strided copy
        pairs = planes[1].astype("<u2")
        pairs *= 256
        pairs += planes[0]
        return pairs
    numbers = planes[0].astype(f"<u{width}")
    for byte in range(1, width):
        numbers.view(np.uint8)[byte::width] = planes[byte]
    return numbers


def _read_plane(reader: _Reader, length: int, decompressor: zstandard.ZstdDecompressor) -> Any:
    (size,) = reader.unpack(_PLANE_SIZE)
    if size > length:
        raise CodecError(f"invalid delta: {size} bytes for a plane of {length}")
    data = reader.take(size)
    if size == length:
        return np.frombuffer(data, np.uint8)
    try:
        # The library allocates what the frame declares, even above its `max_output_size`.
        if (declared := zstandard.frame_content_size(data)) != length:
            raise CodecError(f"invalid delta: a plane declares {declared} bytes; expected {length}")
        return np.frombuffer(decompressor.decompress(data, allow_extra_data=False), np.uint8)
    except zstandard.ZstdError as e:
        raise CodecError(f"invalid delta: {e}") from None


class _Reader:
    """Reads a delta from its start. Raises CodecError beyond its end."""

    def __init__(self, coded: Bytes) -> None:
        self._rest = memoryview(coded)

    @property
    def is_at_end(self) -> bool:
        return not self._rest

    def take(self, size: int) -> memoryview:
        if size > len(self._rest):
            raise CodecError("invalid delta: truncated")
        taken, self._rest = self._rest[:size], self._rest[size:]
        return taken

    def unpack(self, fields: struct.Struct) -> tuple[int, ...]:
        return fields.unpack(self.take(fields.size))
