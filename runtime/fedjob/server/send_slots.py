"""The bound on chunks of downloads that wait in memory for their sites to read them."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass, field

from ..api.limits import EVICTION_SECONDS, LATE_SECONDS

_CHECK_SECONDS = 0.25  # while a site waits
_EVICTED = "the site does not read its chunks, and other sites wait"


@dataclass(eq=False)
class _Claim:
    """A call's claim to a slot. end_call: takes the reason. since: when it got the slot, on the event loop's clock."""

    site: str
    end_call: Callable[[str], None]
    granted: asyncio.Event = field(default_factory=asyncio.Event)
    since: float = 0.0
    is_evicted: bool = False


class SendSlots:
    """A semaphore that sites cannot exhaust by not reading.

    - A site gets a slot only while it holds fewer than are free, so it leaves half of what it found to the others.
    - A site is *stalled* while most of its slots are late. It gets no more, and its slots count against a second budget
      of the same size. This does no harm to a site that is only slow.
    - If another site still has to wait, a site that has been stalled for long loses all its calls but one.
    """

    def __init__(self, count: int) -> None:
        self._count = count
        self._held: dict[str, list[_Claim]] = {}  # by site, oldest first
        self._waiting: dict[_Claim, None] = {}  # oldest first
        self._check: asyncio.TimerHandle | None = None

    @contextlib.asynccontextmanager
    async def slot(self, site: str, end_call: Callable[[str], None]) -> AsyncIterator[None]:
        """Wait for a slot, and hold it during the block. end_call: ends the call that holds it, for a reason."""
        claim = _Claim(site, end_call)
        self._waiting[claim] = None
        self._grant()
        try:
            await claim.granted.wait()
            yield
        finally:
            if claim.granted.is_set():
                self._held[site].remove(claim)
                if not self._held[site]:
                    del self._held[site]
                self._grant()
            else:
                del self._waiting[claim]

    def _grant(self) -> None:
        if not self._waiting:
            return
        loop = asyncio.get_running_loop()
        now = loop.time()
        stalled = self._find_stalled(now - LATE_SECONDS.value)
        set_aside = min(sum(len(self._held[site]) for site in stalled), self._count)
        free = self._count + set_aside - sum(map(len, self._held.values()))

        granted = []
        is_kept_waiting = False
        for claim in self._waiting:
            if claim.site in stalled:
                continue
            if len(self._held.get(claim.site, ())) < free:
                self._held.setdefault(claim.site, []).append(claim)
                granted.append(claim)
                free -= 1
                continue
            is_kept_waiting = True
            if free <= 0:
                break
        for claim in granted:
            del self._waiting[claim]
            claim.since = now
            claim.granted.set()

        if is_kept_waiting:
            self._evict(self._find_stalled(now - EVICTION_SECONDS.value))
        if self._waiting and self._check is None:  # slots become late without any event
            self._check = loop.call_later(_CHECK_SECONDS, self._check_again)

    def _check_again(self) -> None:
        self._check = None
        self._grant()

    def _find_stalled(self, since: float) -> set[str]:
        """Return the sites that have held most of their slots since this time."""
        return {site for site, claims in self._held.items() if claims[len(claims) // 2].since <= since}

    def _evict(self, sites: set[str]) -> None:
        for site in sites:
            for claim in self._held[site][1:]:  # with its oldest call, a slow site still makes progress
                if not claim.is_evicted:
                    claim.is_evicted = True
                    claim.end_call(_EVICTED)
