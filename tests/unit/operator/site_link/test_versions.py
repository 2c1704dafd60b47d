"""Hub and site reject each other's release if it is too old."""

import pytest

from fedjob import __version__
from fedjob.trust.security import certificates, join_code
from fedjob_operator.resources import link
from harness.hub_link import CLUSTER, Hub, run, running, until


@pytest.mark.parametrize(
    ("version", "named"), [("0.4.0", "fedjob 0.4.0"), ("", "an unknown version"), ("\x1b[2J", "an unknown version")]
)
def test_an_old_site_gets_no_assignment_until_it_is_upgraded_and_its_retries_cost_no_write(version, named):
    async def scenario():
        hub = await Hub().start()
        site = hub.member("a")
        hub.assign("a", "job")
        status, said = await hub.sync(site, version=version)
        assert (status, said["reason"]) == (403, "UnsupportedVersion")
        assert f"the site has {named}" in said["message"]
        assert f"fedjob {__version__} needs 0.5 or later; upgrade the site" in said["message"]
        connection = hub.registry.site("a").connection
        assert (connection.version, connection.jobs) == (version.replace("\x1b", "\\x1b"), None)

        writes = len(hub.objects.written)
        await hub.sync(site, version=version)
        assert len(hub.objects.written) == writes

        status, said = await hub.sync(site, version="0.5.0")
        assert (status, said["version"], len(said["assign"])) == (200, __version__, 1)
        assert hub.registry.site("a").connection.version == "0.5.0"

    run(scenario())


def test_an_old_site_learns_of_its_revocation_and_can_report_its_removal():
    async def scenario():
        hub = await Hub().start()
        site = hub.member("a")
        await hub.sync(site, version="0.4.0", uninstalled=True)
        assert hub.registry.site("a").connection.uninstalled
        hub.objects.put("FederatedSite", "a", spec={"type": "Remote", "approved": False})
        assert (await hub.sync(site, version="0.4.0"))[1]["reason"] == "NotApproved"

    run(scenario())


def test_a_site_that_announces_an_old_version_does_not_use_up_its_join_code():
    async def scenario():
        hub = await Hub().start()
        secret = "s" * 32
        invitation = {"secretDigest": join_code.secret_digest(secret), "expiresAt": "2999-01-01T00:00:00Z"}
        hub.objects.put("FederatedSite", "a", spec={"type": "Remote", "remote": {"invitation": invitation}})

        async def enrol(**fields):
            request = certificates.new_request()[1].decode()
            asked = {"site": "a", "secret": secret, "request": request, "cluster": CLUSTER, **fields}
            return (await hub.send(None, link.ENROL, asked))[1]["reason"]

        assert await enrol(version="0.4.0", secret="x" * 32) == "InvalidCode", "strangers learn no version"
        assert await enrol(version="0.4.0") == "UnsupportedVersion"
        assert await enrol() == "NeedsApproval"

    run(scenario())


@pytest.mark.parametrize(
    ("fields", "is_supported"),
    [
        ({}, False),
        ({"catalog_digest": ""}, True),
        ({"catalog_digest": "", "version": "0.4.0"}, False),
        ({"version": "7.0.0"}, True),
    ],
)
def test_a_hub_without_a_version_is_supported_if_it_takes_catalogs(fields, is_supported):
    assert (link.explain_unsupported_hub(link.Synced(epoch=1, **fields)) is None) == is_supported


def test_a_site_takes_nothing_from_an_old_hub(monkeypatch):
    async def scenario():
        monkeypatch.setattr("fedjob_operator.hub_api.sites.__version__", "0.4.0")
        hub = await Hub().start()
        hub.assign("a", "job")
        async with running(await hub.site("a")) as site:
            await until(lambda: site.state.reason == "UnsupportedVersion")
            assert f"the hub has fedjob 0.4.0, but fedjob {__version__} needs 0.5 or later" in site.state.message
            assert not site.cluster.jobs()

    run(scenario())
