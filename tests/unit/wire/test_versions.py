"""The check of a peer's release at first contact."""

import asyncio

import pytest

from fedjob import __version__
from fedjob.errors import JobFailed
from fedjob.server.rounds.coordinator import Coordinator
from fedjob.server.rounds.limits import Limits
from fedjob.server.rounds.site_events import SiteEvents
from fedjob.server.servicer import JobService
from fedjob.transport.wire import wire_pb2 as wire
from fedjob.transport.wire.server import Refused
from fedjob.trust.security.spiffe import TRUST_DOMAIN, Identity, spiffe


@pytest.fixture
def coordinator(tmp_path):
    return Coordinator("a", frozenset(), Limits(*[60.0] * 5), tmp_path)


def attend(coordinator, version, attempt=1):
    service = JobService(SiteEvents(coordinator), "uid", TRUST_DOMAIN, lambda _: None)

    async def events():
        yield wire.Upward(hello=wire.Hello(attempt=attempt, version=version))

    async def replies():
        return [event async for event in service.attend(spiffe(Identity(TRUST_DOMAIN, "uid", "a")), events())]

    return asyncio.run(replies())


@pytest.mark.parametrize("version", ["0.5.0", __version__, "9.0.0"])
def test_a_supported_client_is_welcomed(coordinator, version):
    assert attend(coordinator, version)[0].welcome == wire.Welcome(version=__version__, protocol=4)
    assert coordinator.warnings.shown() == ((), 0)


@pytest.mark.parametrize(("version", "found"), [("0.4.0", "fedjob 0.4.0"), ("", "an unknown version of fedjob")])
def test_an_older_client_fails_the_job(coordinator, version, found):
    with pytest.raises(Refused, match=f"has {found}, but fedjob {__version__} needs .*; rebuild the training") as error:
        attend(coordinator, version)
    with pytest.raises(JobFailed) as failure:
        coordinator.raise_site_defect()
    assert (failure.value.reason, failure.value.message) == ("UnsupportedVersion", f"a: {error.value}")
    assert str(error.value) in coordinator.dispatcher.sites.lost()["a"].message


def test_an_older_client_of_another_attempt_does_not_make_its_site_depart(coordinator):
    with pytest.raises(Refused):
        attend(coordinator, "0.4.0", attempt=2)
    assert coordinator.dispatcher.sites.lost() == {}
    coordinator.raise_site_defect()
