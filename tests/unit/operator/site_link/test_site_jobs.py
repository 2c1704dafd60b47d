"""What a site remembers of the assignments that it has refused or denied."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from fedjob_operator.kube.cache import Store
from fedjob_operator.resources import link
from fedjob_operator.resources.trust import Trust
from fedjob_operator.settings import Settings
from fedjob_operator.site_link.registration import Registration
from fedjob_operator.site_link.site_jobs import SiteJobs
from harness.hub_link import NAMESPACE, Objects, lower

SPEC = {
    "trustDomain": "hub.example",
    "job": {"name": "digits", "namespace": "team-a", "uid": "u", "attempt": 1},
    "site": "a",
    "sites": ["a"],
    "server": {"address": "hub.example:8443", "name": "server"},
    "restarts": {"allowed": 3},
    "workflow": {"rounds": 1},
    "trainer": {"image": "digits", "command": ["train"]},
}
NO_CLUSTER: Any = None  # a refusal writes nothing


def test_after_a_new_join_code_the_site_no_longer_reports_a_job_that_it_refused_for_its_port() -> None:
    """The hub sends the jobs again that a site does not report."""

    async def scenario() -> None:
        jobs = SiteJobs(NO_CLUSTER, Store(), Settings("fedjob", "runtime:1", "hub.example"), lambda _: None)
        empty = jobs.report()
        reply = link.Synced(epoch=1, assign=(link.Assignment(name="digits", digest="0" * 64, spec=SPEC),))
        await jobs.follow(reply, Registration("a", "hub.example:443", "hub.example", "", Trust("", "")))
        assert "another port needs a new join code" in str(jobs.report())
        await jobs.leave_others("a", "hub.example")
        assert jobs.report() == empty

    asyncio.run(scenario())


def test_a_denied_site_job_stays_unreported_until_its_job_returns(monkeypatch: pytest.MonkeyPatch) -> None:
    objects, denials = Objects(), {"u": {"decision": "Denied", "digest": "0" * 8}}
    known = Registration("a", "hub.example:8443", "hub.example", "", Trust("", ""))
    jobs = SiteJobs(objects, objects.store, Settings(NAMESPACE, "runtime:1", "hub.example"), lambda _: None)

    def with_denial(manifest: Any) -> None:
        """An apply keeps the fields that a person has set."""
        manifest["spec"] = {**manifest["spec"], "approval": denials.get(manifest["spec"]["job"]["uid"])}

    async def follow(assign: str = "", remove: str = "") -> tuple[str, str]:
        """Return the jobs that the site has, and those that it reports."""
        specs = ({**SPEC, "job": {"name": "j", "namespace": "n", "uid": uid, "attempt": 1}} for uid in assign)
        given = tuple(link.Assignment(name="j", digest="0" * 64, spec=spec) for spec in specs)
        await jobs.follow(link.Synced(epoch=1, assign=given, remove=tuple(remove)), known)
        return "".join(sorted(objects.jobs())), "".join(sorted(each.job for each in jobs.report().held))

    async def scenario() -> None:
        assert await follow(assign="uv") == ("uv", "uv")
        assert await follow(remove="uv") == ("u", "")
        assert objects.jobs()["u"]["spec"]["suspend"]
        assert await follow(assign="u") == ("u", "u")
        lower(monkeypatch, KEPT_DENIALS=0)
        assert await follow(remove="u") == ("", "")

    objects.judge = with_denial
    monkeypatch.setattr("fedjob_operator.site_link.site_jobs._PAUSE_SECONDS", 0)
    asyncio.run(scenario())
