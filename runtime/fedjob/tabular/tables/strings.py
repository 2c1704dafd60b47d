"""Searches in Arrow's arrays of strings.

Most searches find nothing. A look at the bytes of all cells together proves that many times faster than a test of
each cell.
"""

from __future__ import annotations

from collections.abc import Collection
from functools import lru_cache

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from .source import Mask


def to_mask(flags: pa.Array | pa.ChunkedArray) -> Mask:
    """Return Arrow's booleans as a writable array, with False for null."""
    if flags.null_count:
        flags = flags.fill_null(False)
    return np.array(flags.to_numpy(zero_copy_only=False), dtype=np.bool_)


def get_bytes(cells: pa.Array) -> NDArray[np.uint8]:
    """Return the UTF-8 of all cells in one piece, perhaps with that of cells that were hidden or sliced off."""
    return np.frombuffer(cells.buffers()[2] or b"", np.uint8)


def may_contain(cells: pa.Array, character: str) -> bool:
    """Return False if no cell contains an ASCII character."""
    return bool((get_bytes(cells) == ord(character)).any())


def may_match(cells: pa.Array, pattern: str) -> bool:
    """Return False if no cell contains a match of a regular expression, which must have no anchors."""
    joined = pa.array([get_bytes(cells).tobytes()], pa.binary()).view(pa.string())
    return bool(pc.match_substring_regex(joined, pattern)[0].as_py())


def find(cells: pa.Array | pa.ChunkedArray, words: Collection[str]) -> Mask:
    """Return which cells equal one of these words."""
    if isinstance(cells, pa.ChunkedArray):
        return np.concatenate([np.zeros(0, np.bool_), *(find(chunk, words) for chunk in cells.chunks)])
    content = get_bytes(cells)
    lowest, highest = int(content.min(initial=255)), int(content.max(initial=0))
    shortest = pc.min(pc.binary_length(cells)).as_py() or 0
    possible = _list_possible(frozenset(words), shortest, lowest, highest)
    if not possible:
        return np.zeros(len(cells), np.bool_)
    return to_mask(pc.is_in(cells, pa.array(possible, cells.type)))


@lru_cache(maxsize=256)
def _list_possible(words: frozenset[str], shortest: int, lowest: int, highest: int) -> list[bytes]:
    """Return the words that are long enough, and have only bytes in this range."""
    encoded = map(str.encode, words)
    return [word for word in encoded if len(word) >= shortest and all(lowest <= byte <= highest for byte in word)]


def hide(cells: pa.ChunkedArray, hidden: Mask) -> pa.ChunkedArray:
    """Return the cells, with null for the hidden ones. They share their text with the original."""
    if not hidden.any():
        return cells
    chunks, start = [], 0
    for chunk in cells.chunks:
        shown = ~hidden[start : start + len(chunk)] & to_mask(chunk.is_valid())
        validity = pa.py_buffer(np.packbits(np.pad(shown, (chunk.offset, 0)), bitorder="little"))
        chunks.append(
            pa.Array.from_buffers(chunk.type, len(chunk), [validity, *chunk.buffers()[1:]], offset=chunk.offset)
        )
        start += len(chunk)
    return pa.chunked_array(chunks, cells.type)
