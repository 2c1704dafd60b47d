"""The noise of private steps, drawn in threads while the script computes its gradients."""

from __future__ import annotations

from collections import deque
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

import numpy as np
from numpy.typing import NDArray

from ...base import cgroups
from ...privacy.differential_privacy import noise

_BLOCK_ELEMENTS = 1 << 16  # the temporary arrays of a block stay in the cache
_MOST_AHEAD = 1 << 26  # elements: 512 MiB. A larger model draws the rest during its step.
_MOST_THREADS = 8


class NoiseSupply:
    """Hands out standard normal numbers, each of them once."""

    def __init__(self) -> None:
        self._threads: ThreadPoolExecutor | None = None
        self._blocks: deque[Future[NDArray[np.float64]]] = deque()
        self._rest = np.empty(0)  # of the block in use
        self._unordered = 0  # elements that the step needs beyond the blocks

    def prepare(self, count: int) -> None:
        """Start to draw the numbers for a step. A few are not worth a thread, and are drawn when they are needed."""
        if count < _BLOCK_ELEMENTS:
            return
        self._unordered = count - len(self._rest) - len(self._blocks) * _BLOCK_ELEMENTS
        self._order_blocks()

    def add_to(self, values: NDArray[Any], sigma: float, divisor: float) -> None:
        """Replace each element of a flat array by its noised value, divided by the divisor."""
        start = 0
        while start < len(values):
            normal = self._take(len(values) - start)
            block = values[start : start + len(normal)]
            block[:] = noise.add_noise(block, sigma, normal) / divisor
            start += len(normal)

    def close(self) -> None:
        """End the threads, and discard the numbers that are left."""
        if self._threads is not None:
            self._threads.shutdown(cancel_futures=True)
        self._threads = None
        self._blocks.clear()
        self._rest = np.empty(0)
        self._unordered = 0

    def _take(self, most: int) -> NDArray[np.float64]:
        """Return at least one number, and at most so many."""
        if not len(self._rest):
            self._rest = self._blocks.popleft().result() if self._blocks else noise.gaussian(min(most, _BLOCK_ELEMENTS))
            self._order_blocks()
        taken, self._rest = self._rest[:most], self._rest[most:]
        return taken

    def _order_blocks(self) -> None:
        while self._unordered > 0 and len(self._blocks) * _BLOCK_ELEMENTS < _MOST_AHEAD:
            if self._threads is None:
                self._threads = ThreadPoolExecutor(min(cgroups.cores(), _MOST_THREADS), "fedjob-noise")
            self._blocks.append(self._threads.submit(noise.gaussian, _BLOCK_ELEMENTS))
            self._unordered -= _BLOCK_ELEMENTS
