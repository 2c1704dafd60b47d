"""Series about sites: connections at both ends, waiting approvals, and the expiry of a site's certificates."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest

from fedjob_operator import names
from fedjob_operator.hub_api.registry import Registry
from fedjob_operator.hub_api.series import site_series
from fedjob_operator.hub_api.sites import SiteApi
from fedjob_operator.resources.observed import stamp
from fedjob_operator.settings import Settings
from fedjob_operator.telemetry.sites import LeaderCollector, hub_connection
from harness.hub_link import NAMESPACE, WEEK, Hub, Objects, run

NOW = datetime(2026, 3, 1, tzinfo=UTC)
CONNECTED, LAST = "fedjob_site_connected", "fedjob_site_last_contact_timestamp_seconds"
WAITING, AGE = "fedjob_site_waiting_approvals", "fedjob_site_approval_wait_seconds"
REMOTE = {"type": "Remote", "approved": True}


def values(families, name):
    return {" ".join(s.labels.values()).strip(): s.value for f in families if f.name == name for s in f.samples}


def told(api, name):
    return values(site_series(api.registry.store, api, NOW), name)


def api_of(objects):
    registry = Registry(objects, objects.store, Settings(NAMESPACE, "runtime", "hub"), lambda: None, lambda: True)
    return SiteApi(registry, lambda: 0.0, lambda _: None)


def condition(kind, status, reason, ago):
    return {"type": kind, "status": status, "reason": reason, "lastTransitionTime": stamp(NOW - timedelta(seconds=ago))}


def assign(objects, site, name, ago, reason="NeedsApproval", **labels):
    job = {"namespace": NAMESPACE, "name": name, "uid": name, "attempt": 1}
    status = {"observedGeneration": 1, "conditions": [condition("Accepted", "Unknown", reason, ago)]}
    metadata = {"labels": {names.SITE_LABEL: site, **labels}}
    objects.put("SiteJob", f"{site}-{name}", metadata, spec={"job": job, "site": site}, status=status)


def end(objects, name):
    status = {"conditions": [condition("Complete", "True", "Completed", 0)]}
    objects.put("FederatedJob", name, spec={"sites": []}, status=status)


def test_the_hub_follows_a_site_from_its_invitation_to_its_deletion():
    async def scenario():
        hub = await Hub().start()
        api, objects = hub.sites, hub.objects
        api.clock = lambda: 1000.0
        credentials = hub.member("north")
        objects.put("FederatedSite", "near", spec={"approved": True})
        assert (told(api, CONNECTED), told(api, LAST)) == ({"north": 0}, {})
        await hub.sync(credentials, wait=20)
        assert (told(api, CONNECTED), told(api, LAST)) == ({"north": 1}, {"north": NOW.timestamp()})
        api.clock = lambda: 1060.0
        assert (told(api, CONNECTED), told(api, LAST)) == ({"north": 0}, {"north": NOW.timestamp() - 60})
        await hub.sync(credentials)
        assert told(api, CONNECTED) == {"north": 1}
        objects.put("FederatedSite", "north", spec={**REMOTE, "approved": False})
        assert told(api, CONNECTED) == {"north": 0}
        objects.store.gone("FederatedSite", objects.all.pop(("FederatedSite", "north")))
        assert told(api, CONNECTED) == told(api, LAST) == told(api, WAITING) == {}
        hub.member("north")
        assert (told(api, CONNECTED), told(api, LAST)) == ({"north": 0}, {})

    run(scenario())


def test_a_new_leader_goes_by_the_status_until_the_sites_had_time_to_call():
    objects = Objects()
    for name, state in {"there": "True", "away": "False"}.items():
        status = {"connection": {"epoch": 3}, "conditions": [condition("Connected", state, "R", 7200)]}
        objects.put("FederatedSite", name, spec=REMOTE, status=status)
    api = api_of(objects)
    api.clock = lambda: 5000.0  # on standby until now
    api.begin()
    assert told(api, CONNECTED) == {"there": 1, "away": 0}
    api.clock = lambda: 5040.0
    assert told(api, CONNECTED) == {"there": 0, "away": 0}
    assert told(api, LAST) == {"there": NOW.timestamp() - 40, "away": NOW.timestamp() - 7200}


def test_the_hub_counts_waiting_approvals_of_every_kind_of_site():
    objects = Objects()
    objects.put("FederatedSite", "own", spec={"local": {"namespace": NAMESPACE}})
    objects.put("FederatedSite", "shared", spec={"allowedNamespaces": [NAMESPACE, "idle"]})
    objects.put("FederatedSite", "elsewhere", spec={"local": {"namespace": "ward"}})
    objects.put("FederatedSite", "far", spec=REMOTE)
    for site, name, ago in (("own", "a", 90), ("own", "b", 30), ("own", "ended", 999), ("shared", "a", 5)):
        assign(objects, site, name, ago)
    end(objects, "ended")
    assign(objects, "own", "denied", 999, "Denied")
    assign(objects, "elsewhere", "outside-its-namespace", 999)
    assign(objects, "far", "clock-ahead", -600, **{names.REMOTE_LABEL: "true"})
    api, own, shared = api_of(objects), f"own {NAMESPACE}", f"shared {NAMESPACE}"
    assert told(api, WAITING) == {own: 2, shared: 1, "shared idle": 0, "elsewhere ward": 0, "far": 1}
    assert told(api, AGE) == {own: 90, shared: 5, "shared idle": 0, "elsewhere ward": 0, "far": 0}
    objects.store.forbidden["ward"] = "no access"
    assert "elsewhere ward" not in told(api, WAITING)


def test_a_site_stops_asking_for_the_approval_of_a_job_that_has_ended():
    async def scenario():
        hub = await Hub().start()
        credentials = hub.member("north")
        hub.assign("north", "u")
        [given] = (await hub.sync(credentials))[1]["assign"]
        status = {"observedGeneration": 1, "conditions": [condition("Accepted", "Unknown", "NeedsApproval", 0)]}
        hub.objects.put("SiteJob", "north-u", status=status)
        held = [{"job": "u", "digest": given["digest"]}]
        assert not (await hub.sync(credentials, held=held))[1].get("remove")
        end(hub.objects, "job")
        assert (await hub.sync(credentials, held=held))[1]["remove"] == ["u"]

    run(scenario())


def test_a_site_knows_its_expiries_after_a_restart_without_its_hub():
    async def scenario():
        hub = await Hub().start()
        site = await hub.site("north", WEEK / 2)
        assert site.ends == {
            "site-operator": pytest.approx((datetime.now(UTC) + WEEK / 2).timestamp(), abs=60),
            "authority": hub.authority.current.certificate.not_valid_after_utc.timestamp(),
        }

    run(scenario())


@pytest.mark.parametrize(("reason", "shown"), [("TlsIntercepted", "TlsIntercepted"), ("MadeUp123", "Other")])
def test_a_hub_cannot_add_label_values_to_a_sites_series(reason, shown):
    assert values(hub_connection(connected=False, reason=reason), "fedjob_hub_connection_info") == {shown: 1}


@pytest.mark.parametrize(("leading", "found"), [(True, {"": 1}), (False, {})])
def test_only_the_leader_serves_them(leading, found):
    collector = LeaderCollector(lambda: leading, lambda _: hub_connection(connected=True, reason="Connected"))
    assert values(collector.collect(), "fedjob_hub_connected") == found
