"""Work queue: a key is queued once and reconciled by one worker at a time; failures are retried with back-off.

Theory of operation
-------------------
A key is in one place at a time:

    add ──► waiting ──► in hand ──► gone          a key added while in hand is reconciled once more afterwards (`again`)
              ▲            │
              └── later ◄──┘                       a delay that the reconcile requested, or the back-off of a failure

`later` holds at most one time per key, the earliest. The back-off doubles from `first` to `longest`
seconds, with jitter, and is at least a second, so that one hot key cannot flood the API server. An `add`
does not cut the back-off short, because its event is often the echo of the failed write.

Not thread-safe: use it from one event loop.
"""

from __future__ import annotations

import asyncio
import contextlib
import heapq
from collections import deque
from collections.abc import Awaitable, Callable, Hashable
from dataclasses import dataclass, field
from typing import Protocol

from fedjob.api.backoff import backoff_seconds


class Gauges(Protocol):
    """Metrics of a queue, such as `metrics.QueueGauges`."""

    def added(self) -> None:
        """Count a key that was added and did not wait already."""

    def retried(self) -> None:
        """Count a key that is requeued after a failure."""

    def waited(self, seconds: float) -> None:
        """Record how long a key waited after it was due."""


@dataclass
class _Due[K: Hashable]:
    when: float
    order: int
    key: K

    def __lt__(self, other: _Due[K]) -> bool:
        return (self.when, self.order) < (other.when, other.order)


@dataclass
class WorkQueue[K: Hashable]:
    """A queue of keys. clock: monotonic seconds. jitter: returns a random factor around 1 for each back-off."""

    clock: Callable[[], float]
    jitter: Callable[[], float]
    gauges: Gauges
    first: float = 1.0
    longest: float = 300.0
    _waiting: deque[K] = field(default_factory=deque)
    _since: dict[K, float] = field(default_factory=dict)  # every waiting key, and since when it waits
    _in_hand: dict[K, float] = field(default_factory=dict)
    _again: set[K] = field(default_factory=set)
    _later: list[_Due[K]] = field(default_factory=list)
    _due: dict[K, float] = field(default_factory=dict)  # a key's only valid entry in `_later`
    _failures: dict[K, int] = field(default_factory=dict)
    _news: asyncio.Event = field(default_factory=asyncio.Event)
    _order: int = 0

    def add(self, key: K) -> None:
        """Queue a key, unless it waits already or is in back-off."""
        if key in self._failures and key in self._due:
            return
        if key in self._in_hand:
            self._again.add(key)
        elif key not in self._since:
            self._put(key)

    def add_after(self, key: K, seconds: float) -> None:
        """Queue a key in `seconds`, unless an earlier time is set."""
        when = self.clock() + seconds
        if key not in self._due or when < self._due[key]:
            self._due[key] = when
            self._order += 1
            heapq.heappush(self._later, _Due(when, self._order, key))
            self._news.set()

    def depth(self) -> int:
        """Return the number of waiting keys."""
        return len(self._waiting)

    def oldest_seconds(self) -> float:
        """Return the age of the longest running reconcile, 0 without one."""
        return max((self.clock() - since for since in self._in_hand.values()), default=0.0)

    def failures(self, key: K) -> int:
        """Return the number of consecutive failures of a key."""
        return self._failures.get(key, 0)

    async def take(self) -> K:
        """Wait for a key and return it. The caller must then call `done` or `failed`."""
        while True:
            self._wake_due()
            if self._waiting:
                key = self._waiting.popleft()
                now = self.clock()
                self.gauges.waited(now - self._since.pop(key))
                self._in_hand[key] = now
                return key  # `_news` stays set for the other workers, as more keys may wait
            self._news.clear()
            timeout = max(self._later[0].when - self.clock(), 0.0) if self._later else None
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(timeout):
                    await self._news.wait()

    def done(self, key: K, again_after: float | None = None) -> None:
        """End a successful reconcile. again_after: seconds until the next one, None to wait for an event."""
        self._failures.pop(key, None)
        self._release(key)
        if again_after is not None:
            self.add_after(key, again_after)

    def failed(self, key: K, at_least: float = 0.0, *, advanced: bool = False) -> float:
        """End a failed reconcile, and requeue the key with a back-off of `at_least` seconds or more. Return the delay.

        advanced: the reconcile made progress before it failed, which resets the back-off.
        """
        count = 0 if advanced else self._failures.get(key, 0)
        self._failures[key] = count + 1
        delay = max(backoff_seconds(count, self.first, self.longest) * self.jitter(), at_least, 1.0)
        self._again.discard(key)  # the retry sees all changes anyway
        self._due.pop(key, None)
        self.add_after(key, delay)
        self._release(key)
        self.gauges.retried()
        return delay

    def forget(self, key: K) -> None:
        """Drop the delay and the failures of a deleted object's key."""
        self._failures.pop(key, None)
        self._due.pop(key, None)

    async def work(self, one_pass: Callable[[K], Awaitable[None]]) -> None:
        """Run a worker: take each key and call `one_pass`, which must call `done` or `failed`."""
        while True:
            await one_pass(await self.take())
            await asyncio.sleep(0)  # a long queue of passes without I/O must not delay the lease

    def _release(self, key: K) -> None:
        self._in_hand.pop(key, None)
        if key in self._again:
            self._again.discard(key)
            self._put(key)

    def _put(self, key: K) -> None:
        self._waiting.append(key)
        self._since[key] = self.clock()
        self.gauges.added()
        self._news.set()

    def _wake_due(self) -> None:
        now = self.clock()
        while self._later and self._later[0].when <= now:
            due = heapq.heappop(self._later)
            if self._due.get(due.key) != due.when:
                continue  # replaced by an earlier time, or forgotten
            del self._due[due.key]
            if due.key in self._in_hand:
                self._again.add(due.key)
            elif due.key not in self._since:
                self._put(due.key)
