"""No failure, mistake or reply of a hub strands or stalls a site."""

import asyncio
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest
from aiohttp import web

from fedjob.trust.security import certificates
from fedjob_operator import names
from fedjob_operator.ca import pki
from fedjob_operator.hub_api import answers, sites
from fedjob_operator.kube.cache import Store
from fedjob_operator.kube.cluster import ApiError
from fedjob_operator.resources import link
from fedjob_operator.resources.plan import Issue, NotSigned
from fedjob_operator.site_link import checks, connection, registration
from fedjob_operator.site_link.client import HubError
from harness.hub_link import DIGEST, DOMAIN, WEEK, Hub, lower, run, running, until

pytestmark = [pytest.mark.security, pytest.mark.integration]


@pytest.fixture(autouse=True)
def _short_pauses(monkeypatch):
    monkeypatch.setattr(connection, "_PAUSES", (0.02,))
    monkeypatch.setattr(connection, "_FINAL_SECONDS", 0.05)


def stored(site):
    return registration.from_secret(site.cluster.all["Secret", names.SITE_SECRET])


@pytest.mark.parametrize("age", [WEEK + timedelta(days=2), -timedelta(days=2)], ids=["expired", "from the future"])
def test_a_site_with_an_invalid_certificate_returns_after_failed_renewals(age):
    async def scenario():
        hub = await Hub().start()
        hub.closed = {"api", "enrolment"}
        async with running(await hub.site("a", age)) as site:
            await until(lambda: site.state.reason == "HubUnreachable")
            hub.closed = set()
            await until(lambda: site.state.reason == "Connected")

    run(scenario())


def test_a_failed_renewal_is_retried_long_before_the_certificate_expires(monkeypatch):
    monkeypatch.setattr(connection, "_RENEWAL_RETRY_SECONDS", 0.01)

    async def scenario():
        hub = await Hub().start()
        hub.closed = {"enrolment"}
        async with running(await hub.site("a", timedelta(days=6))) as site:
            before = stored(site).certificate
            await until(lambda: site.state.reason == "Connected")
            hub.closed = set()
            hub.assign("a", "wakes-the-site")
            await until(lambda: stored(site).certificate != before)

    run(scenario())


def test_a_site_that_was_away_too_long_keeps_saying_so(caplog):
    async def scenario():
        hub = await Hub().start()
        async with running(await hub.site("a", WEEK + timedelta(days=31))) as site:
            await until(lambda: site.state.reason != "Connecting")
            await asyncio.sleep(0.5)

    run(scenario())
    assert caplog.messages == ["connection to the hub: CertificateExpired"]


def test_a_site_returns_from_an_address_where_another_server_answers():
    async def scenario():
        hub, other = await Hub().start(), await Hub().start()
        site = await hub.site("a")
        moved = replace(stored(site), address=other.address, former_address=hub.address)
        await site.cluster.apply(registration.to_secret(moved, "fedjob"))
        await site.load()
        async with running(site):
            await until(lambda: site.state.reason == "Connected")

    run(scenario())


@pytest.mark.parametrize(
    ("address", "moved"),
    [("new.example:443", True), ("[::1]:443", True), ("new.example:80", False), (":443", False), ("a@b/c:443", False)],
)
def test_only_a_host_at_the_agreed_port_is_a_new_address(address, moved):
    assert checks.has_moved(registration.Registration("a", "hub:443", DOMAIN, "", None), address) is moved


def test_a_wrong_trust_bundle_is_ignored_and_assignments_still_arrive(monkeypatch):
    foreign = pki.create(DOMAIN, datetime.now(UTC), WEEK)

    async def scenario():
        hub = await Hub().start()
        async with running(await hub.site("a")) as site:
            for number, bundle in enumerate(("", "no PEM", foreign.trust.bundle, f"é\n{hub.authority.trust.bundle}")):
                monkeypatch.setattr(sites, "trust", lambda _, bundle=bundle: link.Trust(issuer="x", bundle=bundle))
                hub.assign("a", f"job-{number}")
                await until(lambda number=number: f"job-{number}" in site.cluster.jobs())
                assert (stored(site).trust, site.state.reason) == (hub.authority.trust, "Connected")

    run(scenario())


def test_a_certificate_of_another_ca_does_not_replace_the_sites():
    own, foreign = (pki.create(DOMAIN, datetime.now(UTC), WEEK) for _ in range(2))
    key, request = certificates.new_request()
    known = registration.Registration("a", "hub:443", DOMAIN, "", own.trust, next_key=key, next_request=request)
    made = foreign.sign(request, pki.HUB_UID, "a", (), datetime.now(UTC), WEEK).decode()
    with pytest.raises(HubError, match="none of the present CAs"):
        checks.certified(known, link.Issued(certificate=made, trust=link.Trust(issuer="", bundle=foreign.trust.bundle)))


@pytest.mark.parametrize(
    ("status", "body", "why"),
    [
        (200, b'{"epoch": 1, "remove": [' + b"0," * 300_000 + b"0]}", "more than 262144 JSON values"),
        (200, b'{"epoch": 1, "remove": [' + b"0," * 200_000 + b"0]}", "remove.0: Input should be a valid string"),
        (200, b" " * (2**24 + 1), "more than 16777216 bytes"),
        (403, b" " * 70_000, "more than 65536 bytes"),
        (403, b'{"reason": "NotApproved", "message": "a\\u001b[2J\\nb"}', "a\\x1b[2J b"),
    ],
    ids=["values", "errors", "bytes", "refusal", "text"],
)
def test_a_hostile_reply_becomes_one_printable_line(monkeypatch, status, body, why):
    lower(monkeypatch, PORT_BYTES=2**30)  # this hub ignores its own limit
    monkeypatch.setattr(answers, "_response", lambda *_: web.Response(status=status, body=body))

    async def scenario():
        async with running(await (await Hub().start()).site("a")) as site:
            await until(lambda: site.state.reason != "Connecting")
            assert site.state.message.endswith(why)

    run(scenario())


def test_a_hub_that_signs_slowly_or_wrongly_does_not_hold_the_sites_workers(monkeypatch):
    lower(monkeypatch, SIGNING_WAIT=0.001)
    monkeypatch.setattr(connection, "_SIGNING_BURST_SECONDS", 0.1)
    calls = []

    async def sign(self, _request):
        calls.append(await asyncio.sleep(0.2))
        return link.Issued(certificate="no PEM", trust=sites.trust(self.registry.authority()))

    monkeypatch.setattr(sites.SiteApi, "sign", sign)

    async def scenario():
        async with running(await (await Hub().start()).site("a")) as site:
            await until(lambda: site.state.reason == "Connected")
            for why in ("invalid certificate", "takes too long"):
                with pytest.raises(NotSigned) as refused:
                    await site.sign(Issue({}, "job", "a", (), WEEK), certificates.new_request()[1])
                assert why in refused.value.message
            assert len(calls) == 1

    run(scenario())


def test_assignments_that_the_api_server_fails_on_do_not_hold_up_others():
    def judge(manifest):
        if manifest["kind"] == "SiteJob" and manifest["spec"]["job"]["uid"] != "good":
            raise ApiError(500, "InternalError", "a webhook is down", "PATCH sitejobs")

    async def scenario():
        hub = await Hub().start()
        site = await hub.site("a")
        site.cluster.judge = judge
        for uid in (*(f"bad-{number}" for number in range(16)), "good"):
            hub.assign("a", uid)
        async with running(site):
            await until(lambda: "good" in site.cluster.jobs())
            site.cluster.judge = lambda _: None
            await until(lambda: len(site.cluster.jobs()) == 17)
        assert not any("status" in raw for raw in hub.objects.jobs().values()), "a passing failure is no refusal"

    run(scenario())


def test_a_site_parses_its_site_jobs_once_however_many_assignments_arrive(monkeypatch):
    parsed, parse = [], Store._parse
    monkeypatch.setattr(Store, "_parse", lambda store, place: parsed.append(place) or parse(store, place))

    async def scenario():
        hub = await Hub().start()
        site = await hub.site("a")
        for first in range(0, 40, 8):
            specs = [hub.spec("a", f"job-{number}") for number in range(first, first + 8)]
            assign = tuple(link.Assignment(name="job", digest=DIGEST, spec=spec) for spec in specs)
            await site.jobs.follow(link.Synced(epoch=1, assign=assign), stored(site))
            assert len(site.jobs.report().held) == first + 8
        assert len([place for place in parsed if place[0] == "SiteJob"]) == 40

    run(scenario())
