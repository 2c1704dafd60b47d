"""Sites that do not read hold a bounded number of slots, and never keep the others waiting for long."""

import asyncio
from collections import Counter

import pytest

from fedjob.api.limits import EVICTION_SECONDS, LATE_SECONDS
from fedjob.server.send_slots import SendSlots

pytestmark = pytest.mark.security
COUNT = 128


class _Sites:
    """Calls that hold their slots until they are ended, on a clock that the test moves."""

    def __init__(self):
        self.slots, self.held, self.ended, self._now, self._calls = SendSlots(COUNT), Counter(), Counter(), 0.0, []
        asyncio.get_running_loop().time = lambda: self._now

    async def _hold(self, site):
        call = asyncio.current_task()

        def end(_why):
            self.ended[site] += 1
            call.cancel()

        async with self.slots.slot(site, end):
            self.held[site] += 1
            try:
                await asyncio.Event().wait()
            finally:
                self.held[site] -= 1

    async def ask(self, site, calls):
        self._calls += [asyncio.create_task(self._hold(site)) for _ in range(calls)]
        await self.let_pass(0)

    async def let_pass(self, seconds):
        self._now += seconds
        for _ in range(10):
            await asyncio.sleep(0)
        assert self.held.total() <= 2 * COUNT


def test_stalled_sites_leave_the_whole_budget_and_lose_no_call():
    async def play():
        sites = _Sites()
        for site in "bcdefghi":
            await sites.ask(site, 128)
        assert sites.held.total() == COUNT
        await sites.let_pass(LATE_SECONDS.value)
        await sites.ask("a", 64)
        await sites.let_pass(0)
        assert sites.held["a"] == 64
        assert not sites.ended

    asyncio.run(play())


def test_sites_that_stall_one_after_the_other_lose_all_calls_but_one_when_another_waits():
    async def play():
        sites = _Sites()
        for site in "bcdefghi":
            await sites.ask(site, 128)
            await sites.let_pass(LATE_SECONDS.value)
        await sites.let_pass(EVICTION_SECONDS.value)
        await sites.ask("a", 64)
        assert sites.held["a"] == 64
        assert sites.ended
        assert all(sites.held[site] >= 1 for site in "bcdefghi")

    asyncio.run(play())


def test_a_slow_site_keeps_its_calls_while_no_other_waits():
    async def play():
        sites = _Sites()
        await sites.ask("slow", 100)
        await sites.let_pass(10 * EVICTION_SECONDS.value)
        await sites.ask("a", 8)
        assert (sites.held, sites.ended) == ({"slow": 64, "a": 8}, {})

    asyncio.run(play())
