"""The hub tells two installations of a site from one that restarts."""

import time

import pytest

from harness.hub_link import Hub, run

pytestmark = pytest.mark.integration


def test_copies_that_displace_each_other_are_named_until_one_stops():
    async def scenario():
        hub = await Hub().start()
        site = hub.member("a")

        async def connect():
            return (await hub.sync(site, epoch=0))[1]["epoch"]

        for _ in range(4):  # restarts
            epoch = await connect()
        assert hub.sites.connected("a").reason == "Connected"

        reasons = []
        for _ in range(3):
            displaced, epoch = epoch, await connect()
            assert (await hub.sync(site, epoch=displaced))[0] == 409
            reasons.append(hub.sites.connected("a").reason)
        assert reasons == ["Connected", "Connected", "SupersededConnection"]

        hub.sites.clock = lambda: time.monotonic() + 61
        await hub.sync(site, epoch=epoch)
        assert hub.sites.connected("a").reason == "Connected"

    run(scenario())
