"""A token bucket, which limits how often another party can make the operator do something."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Iterator


class Rate:
    """Holds `burst` tokens at most, and gains `per_second`. clock: monotonic seconds."""

    def __init__(self, per_second: float, burst: float, clock: Callable[[], float] = time.monotonic) -> None:
        self._per_second, self._burst, self._clock = per_second, burst, clock
        self._tokens, self._since = burst, clock()

    def left(self) -> float:
        """Return the number of tokens, which is negative after `spend` has overdrawn them."""
        now = self._clock()
        self._tokens, self._since = min(self._tokens + (now - self._since) * self._per_second, self._burst), now
        return self._tokens

    def spend(self, tokens: float) -> None:
        """Remove tokens for something whose cost is known only afterwards."""
        self._tokens = self.left() - tokens

    def take(self, tokens: float = 1) -> bool:
        """Remove tokens if there are enough. Return whether there were."""
        enough = self.left() >= tokens
        if enough:
            self._tokens -= tokens
        return enough

    async def wait(self, tokens: float = 1) -> None:
        """Remove tokens once there are enough. With 0, wait until the bucket is no longer overdrawn."""
        while not self.take(tokens):
            await asyncio.sleep((tokens - self._tokens) / self._per_second)

    @contextlib.contextmanager
    def timed(self) -> Iterator[None]:
        """Spend a token for each millisecond of processor time of a block, which must not await."""
        began = time.thread_time()
        try:
            yield
        finally:
            self.spend(1000 * (time.thread_time() - began))
