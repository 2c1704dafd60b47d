"""Returns freed memory to the system, which `config.tune_malloc` tells glibc to keep. Does nothing without glibc."""

from __future__ import annotations

import ctypes
import mmap
from collections.abc import Sequence

_LEAST_BYTES = 1 << 20  # of new memory; less is not worth taking back the pages that a script reuses in each round

_libc = ctypes.CDLL(None)
_IS_GLIBC = hasattr(_libc, "malloc_trim")
if _IS_GLIBC:
    _libc.malloc.argtypes, _libc.malloc.restype = [ctypes.c_size_t], ctypes.c_void_p
    _libc.free.argtypes, _libc.free.restype = [ctypes.c_void_p], None
    _libc.mincore.argtypes = [ctypes.c_void_p, ctypes.c_size_t, ctypes.c_char_p]


def release_free() -> None:
    """Return all free memory. Using it again costs up to a second per GiB."""
    if _IS_GLIBC:
        _libc.malloc_trim(0)


def make_room(sizes: Sequence[int]) -> None:
    """If blocks of these sizes are about to need new memory, return the free memory that they cannot use.

    An aligned block needs more than its size, so a tensor of torch does not fit the gap that its predecessor has left.
    Without this, such gaps add up to half a model. Blocks below the size of a page are not counted.
    """
    if not _IS_GLIBC or sum(sizes) < _LEAST_BYTES:
        return
    blocks = [(address, size) for size in sizes if size >= mmap.PAGESIZE and (address := _libc.malloc(size))]
    try:
        if sum(_count_absent_bytes(address, size) for address, size in blocks) >= _LEAST_BYTES:
            release_free()
    finally:
        for address, _ in blocks:
            _libc.free(address)


def _count_absent_bytes(address: int, size: int) -> int:
    """Return how much of a block is not in physical memory."""
    offset = address % mmap.PAGESIZE
    pages = ctypes.create_string_buffer(-(-(offset + size) // mmap.PAGESIZE))
    _libc.mincore(address - offset, offset + size, pages)
    return pages.raw.count(0) * mmap.PAGESIZE
