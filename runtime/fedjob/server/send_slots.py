"""The bound on chunks of parallel downloads that wait in memory for their sites to read them."""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter
from collections.abc import AsyncIterator


class SendSlots:
    """A semaphore of which a site gets a slot only while it holds fewer than are free.

    A site that stops reading thus leaves half of what it found to the others.
    """

    def __init__(self, count: int) -> None:
        self._free = count
        self._held: Counter[str] = Counter()
        self._waiting: dict[asyncio.Event, str] = {}  # oldest first

    @contextlib.asynccontextmanager
    async def slot(self, site: str) -> AsyncIterator[None]:
        """Wait for a slot, and hold it during the block."""
        granted = asyncio.Event()
        self._waiting[granted] = site
        self._grant()
        try:
            await granted.wait()
            yield
        finally:
            if granted.is_set():
                self._held[site] -= 1
                self._free += 1
                self._grant()
            else:
                del self._waiting[granted]

    def _grant(self) -> None:
        for granted, site in list(self._waiting.items()):
            if self._held[site] < self._free:
                del self._waiting[granted]
                self._held[site] += 1
                self._free -= 1
                granted.set()
